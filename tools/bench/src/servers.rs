//! Connects to a run's servers, validates them, authenticates, and finds their local processes.

use std::sync::Arc;
use std::time::Duration;

use super::client::Client;
use super::error::{BenchError, BenchResult};
use super::http2::{Code, Status};
use super::login::Login;
use super::messages::responses::{ServerStatus, number_of};
use super::messages::{Fields, requests};
use super::method::Method;
use super::metrics::{self, Metrics};
use super::options::TargetOptions;
use super::process::{command, listener_at};
use super::target::{Endpoint, Target, TlsFiles};

/// The validated servers of a run.
pub(crate) struct Servers {
    /// Endpoints, TLS settings and credentials.
    pub(crate) target: Target,
    /// The version that each endpoint reported.
    pub(crate) versions: Vec<String>,
    /// ID and command name of each local server process.
    pub(crate) processes: Vec<(u32, String)>,
}

impl Servers {
    /// Resolves the endpoints in `options`, connects and authenticates.
    ///
    /// # Errors
    /// [`BenchError`] if the endpoints are not etcd v3 servers of a single cluster, or authentication fails.
    pub(crate) fn connect(options: &TargetOptions) -> BenchResult<Self> {
        let mut target = resolve(options)?;
        if let Some((name, password)) = credentials(options)? {
            let login =
                Login::new(&target, name, password).map_err(|error| target.with_advice(error))?;
            target.login = Some(Arc::new(login));
        }
        let mut statuses =
            statuses(&target, options.dial_timeout).map_err(|error| target.with_advice(error))?;
        if options.target_leader
            && !statuses.iter().any(ServerStatus::is_leader)
            && let Some(leader) = advertised_leader(&target, statuses[0].leader)
        {
            let found = status(&target, &leader, options.dial_timeout)?;
            // An advertised URL such as localhost:2379 can lead to an unrelated server on this host.
            if (found.cluster, found.member) != (statuses[0].cluster, statuses[0].leader) {
                return Err(BenchError::Options(format!(
                    "--target-leader: the leader advertises {}, but another server responds there; add the leader's address to the endpoints",
                    leader.authority
                )));
            }
            statuses.push(found);
            target.endpoints.push(leader);
        }
        let mut pids = options.server_pid.clone();
        if pids.is_empty() {
            let local = target
                .endpoints
                .iter()
                .filter(|end| end.address.ip().is_loopback());
            pids = local
                .filter_map(|endpoint| listener_at(endpoint.address))
                .collect();
            pids.sort_unstable();
            pids.dedup();
        }
        if options.target_leader {
            keep_leader(&mut target, &mut statuses)?;
        }
        Ok(Self {
            target,
            versions: statuses.into_iter().map(|status| status.version).collect(),
            processes: pids.into_iter().map(|pid| (pid, command(pid))).collect(),
        })
    }

    /// A client of the first endpoint.
    ///
    /// # Errors
    /// [`BenchError::Unreachable`].
    pub(crate) fn client(&self) -> BenchResult<Client> {
        Client::connect(
            &self.target,
            &self.target.endpoints[0],
            Duration::from_secs(60),
        )
    }

    /// The metrics of every endpoint; empty for one that serves none.
    pub(super) fn scrape(&self, timeout: Duration) -> Vec<Metrics> {
        let endpoints = self.target.endpoints.iter();
        endpoints
            .map(|end| metrics::scrape(&self.target, end, timeout).unwrap_or_default())
            .collect()
    }

    /// Revokes `leases`, so that the locks and keys of one run do not affect the next. If the server does not respond within
    /// `timeout`, they are left to expire.
    pub(super) fn revoke(&self, leases: &[i64], timeout: Duration) {
        let connect = || Client::connect(&self.target, &self.target.endpoints[0], timeout).ok();
        let Some(mut client) = (!leases.is_empty()).then(connect).flatten() else {
            return;
        };
        for &lease in leases {
            let revoked = client.call(Method::LeaseRevoke, |out| requests::lease(out, lease));
            if let Err(BenchError::Unreachable(_)) = revoked {
                return;
            }
        }
    }
}

/// Resolves the endpoints and loads the TLS files, without connecting.
pub(crate) fn resolve(options: &TargetOptions) -> BenchResult<Target> {
    let files = TlsFiles {
        cacert: options.cacert.clone(),
        cert: options.cert.clone(),
        key: options.key.clone(),
        skip_verify: options.insecure_skip_tls_verify,
    };
    Target::new(&options.endpoints, &files, options.dial_timeout)
}

/// The name and password in `--user`.
pub(crate) fn credentials(options: &TargetOptions) -> BenchResult<Option<(&str, &str)>> {
    let invalid = || BenchError::Options("--user must be NAME:PASSWORD".into());
    let user = options.user.as_deref();
    user.map(|user| user.split_once(':').ok_or_else(invalid))
        .transpose()
}

/// The status of every endpoint. Fails unless they all belong to one cluster.
pub(crate) fn statuses(target: &Target, timeout: Duration) -> BenchResult<Vec<ServerStatus>> {
    let mut statuses: Vec<ServerStatus> = Vec::new();
    for endpoint in &target.endpoints {
        let status = status(target, endpoint, timeout)?;
        let first_with_id = statuses.iter().position(|other| other.cluster != 0);
        if let Some(first_with_id) = first_with_id.filter(|_| status.cluster != 0)
            && statuses[first_with_id].cluster != status.cluster
        {
            return Err(BenchError::Options(format!(
                "endpoints {} and {} belong to different clusters",
                target.endpoints[first_with_id].authority, endpoint.authority
            )));
        }
        statuses.push(status);
    }
    Ok(statuses)
}

/// The advertised client URL of the member `leader`. It must use TLS if the first endpoint does, so that credentials stay encrypted.
fn advertised_leader(target: &Target, leader: u64) -> Option<Endpoint> {
    const CLIENT_URLS: u32 = 4;
    let first = &target.endpoints[0];
    let mut client = Client::connect(target, first, target.dial_timeout).ok()?;
    let member = listed_member(&mut client, leader)?;
    repeated(&member, CLIENT_URLS)
        .filter_map(|url| Endpoint::parse(&String::from_utf8_lossy(url), first.secure).ok())
        .find(|endpoint| endpoint.secure == first.secure)
}

/// The encoded entry with this ID in the server's member list.
pub(crate) fn listed_member(client: &mut Client, id: u64) -> Option<Vec<u8>> {
    const MEMBERS: u32 = 2;
    const ID: u32 = 1;
    let response = client.call(Method::MemberList, |_| {}).ok()?;
    let member =
        repeated(&response, MEMBERS).find(|member| number_of(member, ID).cast_unsigned() == id);
    member.map(<[u8]>::to_vec)
}

fn repeated(message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    let fields = Fields(message).filter(move |(number, _)| *number == wanted);
    fields.map(|(_, value)| value.bytes())
}

/// Removes all endpoints and statuses except the leader's.
fn keep_leader(target: &mut Target, statuses: &mut Vec<ServerStatus>) -> BenchResult<()> {
    let Some(leader) = statuses.iter().position(ServerStatus::is_leader) else {
        let text = "--target-leader: none of the endpoints is the leader";
        return Err(BenchError::Options(text.into()));
    };
    target.endpoints = vec![target.endpoints.swap_remove(leader)];
    *statuses = vec![statuses.swap_remove(leader)];
    Ok(())
}

/// The status of one endpoint.
fn status(target: &Target, endpoint: &Endpoint, timeout: Duration) -> BenchResult<ServerStatus> {
    let status = match Client::connect(target, endpoint, timeout)?.status() {
        Ok(status) => return Ok(status),
        Err(BenchError::Refused { status, .. }) => status,
        Err(error) => return Err(error),
    };
    match status.code {
        // A permission error still proves that this is an etcd v3 server.
        Code::PERMISSION_DENIED => Ok(ServerStatus {
            version: format!("unknown ({status})"),
            ..ServerStatus::default()
        }),
        Code::UNAUTHENTICATED => Err(authentication_required(endpoint, status)),
        Code::INVALID_ARGUMENT if status.message.contains("user name is empty") => {
            Err(authentication_required(endpoint, status))
        }
        Code::UNIMPLEMENTED => Err(BenchError::Unreachable(format!(
            "endpoint {}: not an etcd v3 server: {status}",
            endpoint.authority
        ))),
        _ => Err(BenchError::Unreachable(format!(
            "endpoint {}: {status}",
            endpoint.authority
        ))),
    }
}

fn authentication_required(endpoint: &Endpoint, status: Status) -> BenchError {
    let what = format!("{} requires --user NAME:PASSWORD", endpoint.authority);
    BenchError::Refused { what, status }
}
