//! The servers of a twin run, and what happens to them.

use super::commands::TIMEOUT;
use crate::cluster::{Store, launch, three_members_from};
use crate::tools::{directory, reevectl, succeeds};
use reeve_api::etcdserverpb::compare::TargetUnion;
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_testing::command::{Running, Signal, isolated};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, wait};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

pub const SHORT_TOKEN_TTL: Duration = Duration::from_secs(3);
const OUTAGE: Duration = Duration::from_secs(10);

/// Longer than the time between the renewals of the lease with the shortest TTL.
const STALL: Duration = Duration::from_secs(9);

/// What the tools talk to.
pub enum Product {
    Reeve,
    Etcd(PathBuf),
    /// Without authentication, because the proxy cannot resume its own watches with an expired token.
    EtcdProxy(PathBuf),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disturbance {
    Compaction,
    ExpiredToken,
    RollingRestart,
    Crash,
    Outage,
    StalledLeader,
}

/// A cluster and a mirror's destination, both with authentication.
pub struct Site {
    pub product: Product,
    pub members: Vec<Server>,
    /// etcd's gRPC proxy and its endpoint.
    pub proxy: Option<(Running, String)>,
    pub destination: Server,
    /// The prefix of the keys that the commands follow.
    pub prefix: String,
    /// The keys that were put under it, in order.
    pub written: Vec<String>,
    pub revision: i64,
}

impl Site {
    pub fn start(product: Product, token_ttl: Duration) -> Site {
        let launch = || {
            let launch = match &product {
                Product::Reeve => launch(),
                Product::Etcd(etcd) | Product::EtcdProxy(etcd) => {
                    Launch::program(etcd.clone()).argument("--bcrypt-cost=4")
                }
            };
            launch.argument(format!("--auth-token-ttl={}", token_ttl.as_secs()))
        };
        let members = three_members_from(|| launch().argument("--strict-reconfig-check=false"));
        let destination = launch().start();

        let proxy = match &product {
            Product::EtcdProxy(etcd) => Some(start_proxy(etcd, &members)),
            _ => None,
        };
        let protected = [&destination].into_iter();
        for server in protected.chain(proxy.is_none().then_some(&members[0])) {
            succeeds(reevectl([server], &["user", "add", "root:secret"]));
            succeeds(reevectl([server], &["auth", "enable"]));
        }

        Site {
            product,
            members,
            proxy,
            destination,
            prefix: String::new(),
            written: Vec::new(),
            revision: 0,
        }
    }

    /// The endpoints that the tools are given.
    pub fn endpoints(&self) -> Vec<String> {
        match &self.proxy {
            Some((_, endpoint)) => vec![endpoint.clone()],
            None => self.members.iter().map(Server::endpoint).collect(),
        }
    }

    /// The endpoints for etcdctl. It spreads its requests, and fails if one reaches an etcd member before its token does.
    pub fn control_endpoints(&self) -> Vec<String> {
        match self.product {
            Product::Etcd(_) => vec![self.members[0].endpoint()],
            _ => self.endpoints(),
        }
    }

    /// Moves on to a new prefix, and puts its first key.
    pub fn begin(&mut self, name: &str) {
        self.prefix = format!("{name}/");
        self.written.clear();
        self.write(0);
    }

    /// Puts the next key exactly once, even if the request is repeated.
    pub fn write(&mut self, member: usize) {
        let key = format!("{}{}", self.prefix, self.written.len());
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: "value".into(),
            ..Default::default()
        };
        let request = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: put.key.clone(),
                target_union: Some(TargetUnion::Version(0)),
                ..Default::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(Request::RequestPut(put)),
            }],
            failure: Vec::new(),
        };

        // A first login is not retried, and can meet an election.
        let store = Store::new(&self.members[member % 3]);
        let response: pb::TxnResponse =
            wait::until_ok(TIMEOUT, || store.try_call(kv_methods::TXN, &request));
        self.revision = response.header.unwrap().revision;
        self.written.push(key);
    }

    pub fn disturb(&mut self, disturbance: Disturbance) {
        match disturbance {
            Disturbance::Compaction => Store::new(&self.members[0]).compact(self.revision),
            Disturbance::ExpiredToken => sleep(SHORT_TOKEN_TTL * 2),
            Disturbance::RollingRestart => self.restart_each(Server::terminate),
            Disturbance::Crash => self.restart_each(Server::kill),
            Disturbance::Outage => {
                // The mirrors have a write pending throughout.
                self.destination.kill();
                self.write(0);
                self.members.iter_mut().for_each(Server::kill);
                sleep(OUTAGE);
                self.start_again();
            }
            Disturbance::StalledLeader => self.stall_leader(),
        }
    }

    /// Starts the members and the destination, which must all be stopped.
    pub fn start_again(&mut self) {
        for member in &mut self.members {
            *member = member.launch().spawn();
        }
        self.destination.restart();
        assert!(self.members.iter().all(Server::wait_until_ready));
    }

    pub fn leader(&self) -> &Server {
        wait::until_ok(TIMEOUT, || {
            let leader = self
                .members
                .iter()
                .find(|member| Store::new(member).is_leader());
            leader.ok_or("no leader")
        })
    }

    /// Delays the leader's fsync, while it goes on serving its clients.
    fn stall_leader(&self) {
        let leader = self.leader();
        let trace = directory();
        let mut strace = isolated("strace");
        strace
            .args(["-f", "-e", "trace=fdatasync", "-e"])
            .arg(format!(
                "inject=fdatasync:delay_enter={}",
                STALL.as_micros()
            ))
            .arg(format!("-p{}", leader.pid()))
            .arg("-o")
            .arg(trace.path().join("trace"));
        let mut strace = Running::start(&mut strace);
        strace.wait_for_log("attached");

        let _write = Running::start(&mut reevectl(
            [leader],
            &["--user=root:secret", "put", "stall", ""],
        ));
        sleep(STALL);
        strace.process.signal(Signal::TERM);
        strace.finish(TIMEOUT);
    }

    fn restart_each(&mut self, stop: fn(&mut Server)) {
        stop(&mut self.destination);
        self.destination.restart();

        for member in 0..3 {
            stop(&mut self.members[member]);
            self.write(member + 1);
            self.members[member].restart();
        }
    }
}

fn start_proxy(etcd: &Path, members: &[Server]) -> (Running, String) {
    let endpoint = format!("127.0.0.1:{}", ports::free());
    let members = Vec::from_iter(members.iter().map(Server::endpoint));
    let proxy = Running::start(
        isolated(etcd)
            .args(["grpc-proxy", "start"])
            .arg(format!("--listen-addr={endpoint}"))
            .arg(format!("--endpoints={}", members.join(","))),
    );
    proxy.wait_for_log("listening for gRPC proxy client requests");
    (proxy, endpoint)
}
