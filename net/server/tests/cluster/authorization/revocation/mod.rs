//! Each kind of revocation on each kind of stream: on the leader, on a follower and through the gRPC proxy. The harmless twin of
//! each revocation comes first, and a bystander has the same streams.

mod admin;
mod cases;
mod gaps;
mod streams;
mod tls;

use std::process::Command;
use std::time::Duration;

use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_testing::command::Running;
use reeve_testing::grpc::Client;
use reeve_testing::{ports, programs, run, scheduler};
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};

use super::{PASSWORD, call};
use crate::members::Plan;
use admin::{ALL_KEYS, Admin};
use streams::{Kind, SECRET, Stream};
use tls::Pki;

const TIMEOUT: Duration = Duration::from_secs(60);

const MEMBER_STREAMS: &[Kind] = &[
    Kind::Watch,
    Kind::JsonWatch,
    Kind::WebSocketWatch,
    Kind::V2Watch,
    Kind::Observe,
    Kind::Lock,
    Kind::Campaign,
];
const PROXY_STREAMS: &[Kind] = &[Kind::Watch, Kind::Observe, Kind::Lock, Kind::Campaign];

/// The serial numbers of the client certificates.
const VICTIM: u64 = 21;
const BYSTANDER: u64 = 22;
const UNUSED: u64 = 23;

/// A range that no stream needs.
const OTHER_KEYS: (&str, &str) = ("x", "y");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revocation {
    AuthEnabled,
    PermissionRevoked,
    RoleRevoked,
    RoleDeleted,
    UserDeleted,
    PasswordChanged,
    CertificateRevoked,
}

impl Revocation {
    /// The first one needs authentication disabled, and the last one ends the victim's certificate.
    const ALL: [Revocation; 7] = [
        Self::AuthEnabled,
        Self::PermissionRevoked,
        Self::RoleRevoked,
        Self::RoleDeleted,
        Self::UserDeleted,
        Self::PasswordChanged,
        Self::CertificateRevoked,
    ];

    /// Applies this to the user `victim`, whose role has the same name.
    async fn apply(self, admin: &mut Admin, pki: &Pki, victim: &str) {
        match self {
            Self::AuthEnabled => admin.enable_auth().await,
            Self::PermissionRevoked => admin.revoke(victim, ALL_KEYS).await,
            Self::RoleRevoked => admin.revoke_role(victim, victim).await,
            Self::RoleDeleted => admin.delete_role(victim).await,
            Self::UserDeleted => admin.delete_user(victim).await,
            Self::PasswordChanged => admin.change_password(victim).await,
            Self::CertificateRevoked => pki.revoke(&[UNUSED, VICTIM]),
        }
    }

    /// The same change to a permission, role, user or certificate that the victim's streams do not depend on.
    async fn apply_twin(self, admin: &mut Admin, pki: &Pki, victim: &str) {
        let spare = &format!("spare-{victim}");
        admin.add_user(spare, OTHER_KEYS).await;
        admin.grant_role(victim, spare).await;
        match self {
            Self::AuthEnabled => admin.revoke_role(victim, victim).await,
            Self::PermissionRevoked => admin.revoke(spare, OTHER_KEYS).await,
            Self::RoleRevoked => admin.revoke_role(victim, spare).await,
            Self::RoleDeleted => admin.delete_role(spare).await,
            Self::UserDeleted => admin.delete_user(spare).await,
            Self::PasswordChanged => {
                admin.change_password(spare).await;
                admin.set_password(victim, PASSWORD).await;
            }
            Self::CertificateRevoked => {
                pki.revoke(&[UNUSED]);
                // One interval for the reload, and one for the check of the connections.
                sleep(2 * reeve_tls::RevocationCheck::INTERVAL).await;
            }
        }
    }
}

/// A member or a proxy.
struct Route {
    name: &'static str,
    tls_port: u16,
    kinds: &'static [Kind],
}

struct Table {
    pki: Pki,
    admin: Admin,
    /// The leader's plaintext endpoint.
    endpoint: String,
    routes: Vec<Route>,
    /// The keys behind which the waiters queue.
    holders: Vec<String>,
}

impl Table {
    async fn open_streams(&mut self, row: Revocation, user: &str, serial: u64) -> Vec<Stream> {
        let token = match self.admin.token {
            Some(_) => Some(self.admin.token_of(user).await),
            None => None,
        };
        let mut streams = Vec::new();
        for route in &self.routes {
            let endpoint = self.pki.tunnel(route.tls_port, user, serial).await;
            for &kind in route.kinds {
                let name = format!("{row:?} {user} {} {kind:?}", route.name);
                if kind.is_waiter() {
                    self.admin.put(&format!("{name}/0"), "").await;
                    self.holders.push(format!("{name}/0"));
                }
                streams.push(Stream::open(kind, &name, &endpoint, token.as_deref()).await);
                if kind.is_waiter() {
                    await_waiter(&mut self.admin.client, &name).await;
                }
            }
        }
        streams
    }

    async fn write(&mut self, value: &str) {
        self.admin.write(&self.endpoint, value).await;
    }

    async fn release_locks(&mut self) {
        for key in std::mem::take(&mut self.holders) {
            let request = pb::DeleteRangeRequest {
                key: key.into(),
                ..Default::default()
            };
            let _: pb::DeleteRangeResponse =
                call(&mut self.admin.client, kv_methods::DELETE_RANGE, request).await;
        }
    }

    async fn try_row(&mut self, revocation: Revocation) {
        let victim = &format!("victim{}", revocation as u8);
        self.admin.add_user(victim, ALL_KEYS).await;
        self.write("initial").await;
        // The bystander's watch is the older one, which the proxy would share.
        let mut bystanders = match revocation {
            Revocation::AuthEnabled => Vec::new(),
            _ => self.open_streams(revocation, "bystander", BYSTANDER).await,
        };
        let mut victims = self.open_streams(revocation, victim, VICTIM).await;

        revocation
            .apply_twin(&mut self.admin, &self.pki, victim)
            .await;
        self.write("harmless").await;
        for stream in victims.iter_mut().chain(&mut bystanders) {
            if !stream.kind.is_waiter() {
                stream.expect_value("harmless").await;
            }
        }
        victims.iter().for_each(Stream::expect_no_failure);

        revocation.apply(&mut self.admin, &self.pki, victim).await;
        // Only a CRL may take effect with a delay.
        if revocation == Revocation::CertificateRevoked {
            for stream in &mut victims {
                stream.expect_failure_without_secret().await;
            }
        }
        self.write(SECRET).await;
        for stream in &mut victims {
            stream.expect_failure_without_secret().await;
        }
        self.release_locks().await;
        for stream in &mut bystanders {
            stream.expect_value(SECRET).await;
        }
    }
}

/// Waits until a second key is in the queue `name`.
async fn await_waiter(root: &mut Client, name: &str) {
    let (start, end) = (format!("{name}/"), format!("{name}0"));
    let queued = async {
        while root
            .count(start.as_bytes(), end.as_bytes())
            .await
            .expect("read failed")
            < 2
        {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, queued).await.expect(name);
}

fn start_proxy(pki: &Pki, member: &str, tls_port: u16) -> Running {
    let mut command = Command::new(programs::under_test());
    command.args(["grpc-proxy", "start", "--endpoints", member]);
    command.arg(format!("--listen-addr=127.0.0.1:{tls_port}"));
    let proxy = Running::start(command.args(&pki.flags));
    proxy.wait_for_log("started gRPC proxy");
    proxy
}

/// A signing key, and the flag that selects JWTs with this lifetime.
fn jwt_flag(ttl: &str) -> (NamedTempFile, String) {
    let key = NamedTempFile::new().expect("no temporary file");
    std::fs::write(&key, [b'k'; 64]).expect("failed to write the key");
    let flag = format!(
        "--auth-token=jwt,sign-method=HS256,ttl={ttl},priv-key={}",
        key.path().display()
    );
    (key, flag)
}

fn try_table(test: &str, token_flag: &str) {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let (pki, tls_ports) = (Pki::new(), [(); 4].map(|()| ports::free()));
    let mut cluster =
        Plan::new(3)
            .without_proxies()
            .stable_leader()
            .start_with(|member, launch| {
                let launch = launch.arguments(&[token_flag, "--bcrypt-cost=4", "--enable-v2"]);
                pki.listening(launch, tls_ports[member])
            });
    cluster.make_leader(0);
    let endpoints = cluster.endpoints();
    let _proxy = start_proxy(&pki, &endpoints[2], tls_ports[3]);
    let routes = [
        ("leader", 0, MEMBER_STREAMS),
        ("follower", 1, MEMBER_STREAMS),
        ("proxy", 3, PROXY_STREAMS),
    ];
    let routes = routes.map(|(name, index, kinds)| Route {
        name,
        tls_port: tls_ports[index],
        kinds,
    });

    run(async {
        let mut admin = Admin::new(&endpoints[0]).await;
        admin.add_user("bystander", ALL_KEYS).await;
        let mut table = Table {
            pki,
            admin,
            endpoint: endpoints[0].clone(),
            routes: routes.into(),
            holders: Vec::new(),
        };
        for revocation in Revocation::ALL {
            table.try_row(revocation).await;
        }
    });
}

#[test]
fn each_revocation_ends_each_stream_with_simple_tokens() {
    try_table(
        "each_revocation_ends_each_stream_with_simple_tokens",
        "--auth-token=simple",
    );
}

#[test]
fn each_revocation_ends_each_stream_with_jwts() {
    let (_key, flag) = jwt_flag("1h");
    try_table("each_revocation_ends_each_stream_with_jwts", &flag);
}
