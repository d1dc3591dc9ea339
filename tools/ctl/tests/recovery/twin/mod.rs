//! Twin runs for the tools: every long-running command runs with etcdctl and with `reevectl`, on one cluster and through the same
//! disturbances. `reevectl` must come through all of them. etcdctl must pass each check at least once, which validates the check.

mod bulk;
mod commands;
mod relay;

use crate::cluster::{Store, launch, three_members_from};
use crate::tools::{has_programs, reevectl, succeeds};
use bulk::BulkJobs;
use commands::{Jobs, Tool};
use reeve_api::etcdserverpb::compare::TargetUnion;
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_testing::programs::Oracle;
use reeve_testing::server::Server;
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

const TOKEN_TTL: Duration = Duration::from_secs(3);
const OUTAGE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Compaction,
    ExpiredToken,
    RollingRestart,
    Crash,
    Outage,
}

/// A cluster and a mirror's destination, both with authentication.
struct Site {
    members: Vec<Server>,
    destination: Server,
    /// The prefix of the keys that the commands follow.
    prefix: String,
    /// The keys that were put under it, in order.
    written: Vec<String>,
    revision: i64,
}

impl Site {
    fn start() -> Site {
        let launch = || launch().argument(format!("--auth-token-ttl={}", TOKEN_TTL.as_secs()));
        let members = three_members_from(|| launch().argument("--strict-reconfig-check=false"));
        let destination = launch().start();

        for server in [&members[0], &destination] {
            succeeds(reevectl([server], &["user", "add", "root:secret"]));
            succeeds(reevectl([server], &["auth", "enable"]));
        }
        Site {
            members,
            destination,
            prefix: String::new(),
            written: Vec::new(),
            revision: 0,
        }
    }

    /// Puts the next key exactly once, even if the request is repeated.
    fn write(&mut self, member: usize) {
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
        let response: pb::TxnResponse = reeve_testing::wait::until_ok(commands::TIMEOUT, || {
            store.try_call(kv_methods::TXN, &request)
        });
        self.revision = response.header.unwrap().revision;
        self.written.push(key);
    }

    fn disturb(&mut self, disturbance: Disturbance) {
        match disturbance {
            Disturbance::Compaction => Store::new(&self.members[0]).compact(self.revision),
            Disturbance::ExpiredToken => sleep(TOKEN_TTL * 2),
            Disturbance::RollingRestart => self.restart_each(Server::terminate),
            Disturbance::Crash => self.restart_each(Server::kill),
            Disturbance::Outage => {
                // The mirrors have a write pending throughout.
                self.destination.kill();
                self.write(0);
                self.members.iter_mut().for_each(Server::kill);
                sleep(OUTAGE);

                for member in &mut self.members {
                    *member = member.launch().spawn();
                }
                self.destination.restart();
                assert!(self.members.iter().all(Server::wait_until_ready));
            }
        }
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

#[test]
fn reevectl_loses_no_long_command() {
    let Some(oracle) = Oracle::find("twin runs of the tools").filter(|_| has_programs()) else {
        return;
    };
    let mut site = Site::start();
    let mut losses = Vec::new();
    let mut control_passes = BTreeMap::new();

    for disturbance in [
        Disturbance::Compaction,
        Disturbance::ExpiredToken,
        Disturbance::RollingRestart,
        Disturbance::Crash,
        Disturbance::Outage,
    ] {
        site.prefix = format!("{disturbance:?}/");
        site.written.clear();
        site.write(0);
        let mut control = Jobs::start(&site, Tool::Etcdctl(oracle.etcdctl()));
        let mut subject = Jobs::start(&site, Tool::Reevectl);
        let bulk = BulkJobs::start(&site);

        site.disturb(disturbance);
        site.write(0);
        control.conclude(&site);
        subject.conclude(&site);
        bulk.finish(&site);

        let lost = subject.lost(&site, commands::TIMEOUT);
        // etcdctl has had that time too, and some of its commands stall for good.
        let control_lost = control.lost(&site, Duration::from_millis(500));
        println!(
            "{disturbance:?}: reevectl lost {:?}, etcdctl {:?}",
            lost.keys(),
            control_lost.keys()
        );

        losses.extend(
            lost.iter()
                .map(|(name, output)| format!("{disturbance:?}, {name}: {output}")),
        );
        for name in control.names() {
            *control_passes.entry(name).or_insert(false) |= !control_lost.contains_key(name);
        }
    }

    assert!(losses.is_empty(), "{}", losses.join("\n"));
    assert!(
        control_passes.values().all(|passes| *passes),
        "{control_passes:?}"
    );
}
