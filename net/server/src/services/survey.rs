//! Surveys the cluster: collects the status of all members for the console's cluster view.
//!
//! Members fetch each other's reports from the peer port, because peer URLs are always reachable from a member and no user
//! credentials have to be forwarded.

use super::clients::Relay;
use super::cluster::Cluster;
use super::{maintenance, readings};
use crate::config::{Config, Url, is_unset};
use crate::metrics;
use crate::protocols::grpc::Status;
use crate::protocols::survey::{RelayFuture, RelayedCall, Survey, SurveyFuture};
use crate::replica::peer::http::{CLUSTER_ID, PeerClient, REPORT};
use crate::runtime::reactor;
use crate::runtime::thread_reply::ThreadReply;
use crate::runtime::tls::Credentials;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message as _;
use reeve_api::etcdserverpb::StatusResponse;
use reeve_doctor::certificates::{self, Certificate};
use reeve_doctor::{ClusterState, Member};
use reeve_node::MemberRecord;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The timeout of a request to one peer URL.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The clock offset is not estimated from a slower request, so that it is accurate to half a second.
const MAX_CLOCK_ROUND_TRIP: Duration = Duration::from_secs(1);

/// A survey is reused for this long, so that the load does not grow with the number of open consoles.
const MAX_AGE: Duration = Duration::from_millis(500);

/// How often a request checks for the result of a survey that is already running.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A CA bundle may be large; only the certificates that expire first are reported.
const MAX_CERTIFICATES: usize = 16;

/// Surveys the cluster for one reactor, one survey at a time.
pub(crate) struct Surveyor {
    cluster: Rc<Cluster>,
    client: PeerClient,
    relay: Relay,
    certificate_files: Vec<PathBuf>,
    state: RefCell<State>,
}

enum State {
    Idle,
    Running,
    Done(Instant, Result<ClusterState, Status>),
}

impl Surveyor {
    pub(crate) fn new(
        cluster: &Rc<Cluster>,
        config: &Config,
        credentials: &Arc<Credentials>,
    ) -> Rc<Self> {
        let mut certificate_files = Vec::new();
        for (side, security) in [
            ("client", &config.client_transport_security),
            ("peer", &config.peer_transport_security),
        ] {
            let files = [
                &security.cert_file,
                &security.client_cert_file,
                &security.trusted_ca_file,
            ];
            certificate_files.extend(files.into_iter().filter(|path| !is_unset(path)).cloned());
            if security.auto_tls && security.is_empty() {
                let fixtures = config.data_directory().join("fixtures");
                certificate_files.push(fixtures.join(side).join("cert.pem"));
            }
        }
        Rc::new(Surveyor {
            cluster: Rc::clone(cluster),
            client: PeerClient {
                timeout: PEER_TIMEOUT,
                credentials: Arc::clone(credentials),
            },
            relay: Relay::new(credentials),
            certificate_files,
            state: RefCell::new(State::Idle),
        })
    }

    /// This member's report, as JSON.
    pub(super) async fn report(&self) -> Result<String, Status> {
        let handle = self.cluster.handle();
        let readings = readings::collect(handle, self.cluster.options()).await;
        let status = maintenance::own_status(handle).await?;
        let files = self.certificate_files.clone();
        let encode = move || {
            let files = files.iter();
            let mut found: Vec<_> = files.flat_map(|path| certificates::in_file(path)).collect();
            found.sort_by(|a, b| (a.not_after, &a.subject).cmp(&(b.not_after, &b.subject)));
            found.dedup();
            let found = found.iter().take(MAX_CERTIFICATES);
            let found =
                found.map(|each| json!({ "subject": each.subject, "expires": each.not_after }));
            let report = json!({
                "status": STANDARD.encode(status.encode_to_vec()),
                "metrics": reeve_doctor::reported::needed_metrics(&metrics::expose(readings)),
                "certificates": Vec::from_iter(found),
                "time": unix_time(),
            });
            report.to_string()
        };
        Ok(reactor::spawn_blocking(encode).await)
    }

    async fn survey(&self) -> Result<ClusterState, Status> {
        let identity = self.cluster.handle().identity;
        let records = self.cluster.records().await?;
        let own_report = self.report().await?;
        let client = self.client.clone();
        let query_all = move || {
            let query = |record: &MemberRecord| {
                let mut member = Member::new(record.id, &record.name, record.learner);
                member.endpoint = record.client_urls.first().cloned().unwrap_or_default();
                if record.id == identity.member {
                    // Offsets are relative to this member's clock.
                    read_report(own_report.as_bytes(), &mut member, |_| Some(0.0));
                } else {
                    query_peer(&client, identity.cluster, &record.peer_urls, &mut member);
                }
                member
            };
            in_parallel(&records, query)
        };
        // Use a new thread instead of the reactor's single blocking thread, where a peer that times out would delay `/metrics`.
        let reply = Arc::new(ThreadReply::default());
        let sender = Arc::clone(&reply);
        let thread = std::thread::Builder::new().name("survey".to_owned());
        let spawned = thread.spawn(move || sender.send(query_all()));
        spawned.map_err(|error| Status::unavailable(format!("cannot start a thread: {error}")))?;
        let mut cluster_state = ClusterState {
            members: reply.wait().await,
            ..ClusterState::default()
        };
        cluster_state.alarms = cluster_state.alarms_in_statuses();
        Ok(cluster_state)
    }
}

impl Survey for Surveyor {
    fn call_peers(self: Rc<Self>, call: RelayedCall) -> RelayFuture {
        Box::pin(async move { self.relay.call_peers(&self.cluster, call).await })
    }

    fn cluster_state(self: Rc<Self>) -> SurveyFuture {
        Box::pin(async move {
            let is_stale = match &*self.state.borrow() {
                State::Idle => true,
                State::Running => false,
                State::Done(at, _) => at.elapsed() > MAX_AGE,
            };
            if is_stale {
                self.state.replace(State::Running);
                // The task is detached, because other requests wait for its result even if this request is canceled.
                let surveyor = Rc::clone(&self);
                let task = async move {
                    let cluster_state = surveyor.survey().await;
                    surveyor
                        .state
                        .replace(State::Done(Instant::now(), cluster_state));
                };
                reactor::spawn(task).detach();
            }
            loop {
                if let State::Done(_, cluster_state) = &*self.state.borrow() {
                    return cluster_state.clone();
                }
                reactor::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

/// Queries each member on its own thread, so that timeouts do not add up.
fn in_parallel(
    records: &[MemberRecord],
    query: impl Fn(&MemberRecord) -> Member + Sync,
) -> Vec<Member> {
    std::thread::scope(|scope| {
        let query = &query;
        let spawn = |record| std::thread::Builder::new().spawn_scoped(scope, move || query(record));
        let threads: Vec<_> = records.iter().map(spawn).collect();
        let results = threads.into_iter().map(|thread| thread.ok()?.join().ok());
        let results = results.zip(records);
        results
            .map(|(member, record)| member.unwrap_or_else(|| query(record)))
            .collect()
    })
}

fn query_peer(client: &PeerClient, cluster: u64, urls: &[String], member: &mut Member) {
    let cluster = format!("{cluster:x}");
    for url in urls.iter().filter_map(|url| Url::parse(url).ok()) {
        let (sent, started) = (unix_time(), Instant::now());
        let offset = |reported| clock_offset(reported, sent, started.elapsed());
        let error = match client.get(&url, REPORT) {
            Ok(response) if response.status != 200 => {
                format!("{url}: HTTP status {}", response.status)
            }
            Ok(response) if response.header(CLUSTER_ID) != Some(&cluster) => {
                format!("{url} belongs to another cluster")
            }
            Ok(response) if read_report(&response.body, member, offset).is_some() => return,
            Ok(_) => format!("{url}: invalid report"),
            Err(error) => error.to_string().replace(REPORT, ""),
        };
        member.status = Err(error);
    }
}

/// Fills in a member from its report. Returns `None` if the report is malformed or from another member.
/// `offset` converts the Unix time in the report to a clock offset.
fn read_report(
    json: &[u8],
    member: &mut Member,
    offset: impl Fn(f64) -> Option<f64>,
) -> Option<()> {
    let report: Value = serde_json::from_slice(json).ok()?;
    let status = STANDARD.decode(report.get("status")?.as_str()?).ok()?;
    let status = StatusResponse::decode(status.as_slice()).ok()?;
    status
        .header
        .filter(|header| header.member_id == member.id)?;
    let certificate = |json: &Value| {
        Some(Certificate {
            subject: json.get("subject")?.as_str()?.to_owned(),
            common_name: None,
            not_after: json.get("expires")?.as_i64()?,
        })
    };
    let certificates = report.get("certificates")?.as_array()?;
    member.certificates = certificates.iter().filter_map(certificate).collect();
    member.http_responses = vec![("metrics", Ok(report.get("metrics")?.as_str()?.to_owned()))];
    member.clock_offset_seconds = offset(report.get("time")?.as_f64()?);
    member.status = Ok(status);
    Some(())
}

/// Estimates the offset of a member's clock. The member read the Unix time `reported` during a request that was sent at `sent`
/// and lasted `took`. Returns `None` for a slow request, whose delay would look like an offset.
fn clock_offset(reported: f64, sent: f64, took: Duration) -> Option<f64> {
    let middle = sent + took.as_secs_f64() / 2.0;
    (took <= MAX_CLOCK_ROUND_TRIP).then_some(reported - middle)
}

fn unix_time() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delayed_report_is_not_a_clock_offset() {
        let second = Duration::from_secs(1);
        assert_eq!(clock_offset(100.5, 100.0, second), Some(0.0));
        assert_eq!(clock_offset(95.5, 100.0, second), Some(-5.0));
        assert_eq!(clock_offset(100.0, 100.0, 3 * second), None);
    }
}
