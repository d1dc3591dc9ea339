//! The commands that end by themselves. Each is in the middle of its reads or writes when the disturbance begins.

use super::commands::{FLAGS, TIMEOUT};
use super::relay::{Direction, Relay};
use super::site::Site;
use crate::cluster::Store;
use crate::tools::reevectl;
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_testing::command::Running;
use std::sync::Arc;

/// More than the first page of a range, and few enough for one transaction.
const KEYS: usize = 120;

struct Job {
    line: String,
    running: Running,
    relay: Arc<Relay>,
    /// For a command that only reads, its stdout without a disturbance.
    undisturbed: Option<String>,
}

fn run(endpoint: &str, line: &str) -> Running {
    let line = format!("--endpoints={endpoint} {FLAGS} {line}");
    Running::start(&mut reevectl([], &Vec::from_iter(line.split(' '))))
}

impl Job {
    fn start(site: &Site, line: String, direction: Direction) -> Job {
        let endpoint = site.endpoints().remove(0);
        let undisturbed = (direction == Direction::Responses)
            .then(|| run(&endpoint, &line).finish(TIMEOUT).stdout);

        let relay = Relay::start(endpoint, direction);
        let running = run(&relay.address, &line);
        reeve_testing::wait_until!(TIMEOUT, relay.has_paused(), "{line}: {}", running.printed());
        Job {
            line,
            running,
            relay,
            undisturbed,
        }
    }
}

fn pairs(prefix: &str) -> impl Iterator<Item = (String, String)> {
    (0..KEYS).map(move |number| (format!("{prefix}{number:03}"), format!("{number:050}")))
}

fn fill(store: &Store, prefix: &str) {
    let puts = pairs(prefix).map(|(key, value)| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        })),
    });
    let request = pb::TxnRequest {
        success: puts.collect(),
        ..Default::default()
    };
    store.call::<()>(kv_methods::TXN, &request);
}

pub struct BulkJobs(Vec<Job>);

impl BulkJobs {
    pub fn start(site: &Site) -> BulkJobs {
        let store = Store::new(&site.members[0]);
        store.delete_prefix("bulk/");
        for prefix in ["bulk/deleted/", "bulk/kept/", "bulk/unmoved/"] {
            fill(&store, prefix);
        }

        let key = format!("versions/{}", site.prefix);
        for letter in ["a", "b", "c"] {
            store.put(&key, &letter.repeat(2000));
        }
        let revision = store.put(&key, "last");
        store.delete_prefix("bulk/deleted/");

        let reads = [
            "export bulk/kept/".to_owned(),
            "du bulk/kept/".to_owned(),
            format!("history {key}"),
        ];
        let writes = [
            "cp --prefix bulk/kept/ bulk/copied/".to_owned(),
            "mv --prefix bulk/unmoved/ bulk/moved/".to_owned(),
            format!("undo bulk/deleted/ --to-revision={revision} --yes"),
        ];
        let mut jobs = Vec::from(reads.map(|line| Job::start(site, line, Direction::Responses)));
        jobs.extend(writes.map(|line| Job::start(site, line, Direction::Requests)));
        BulkJobs(jobs)
    }

    /// Lets the commands finish, and checks their output and their writes.
    pub fn finish(self, site: &Site) {
        // A member that restarts may forget who wrote a revision, and when.
        let author = regex::Regex::new(r" at \S+Z| by \w+").unwrap();
        for mut job in self.0 {
            job.relay.resume();
            let output = job.running.finish(TIMEOUT);
            assert_eq!(
                output.code,
                Some(0),
                "{} {}: {output:?}",
                site.prefix,
                job.line
            );
            if let Some(undisturbed) = job.undisturbed {
                let [found, expected] =
                    [&output.stdout, &undisturbed].map(|text| author.replace_all(text, ""));
                assert_eq!(found, expected, "{} {}", site.prefix, job.line);
            }
        }

        let kvs = Store::new(&site.members[0]).range(0).kvs.into_iter();
        let found = kvs
            .filter(|kv| kv.key.starts_with(b"bulk/"))
            .map(|kv| (kv.key, kv.value, kv.version));
        let expected: Vec<_> = ["bulk/copied/", "bulk/deleted/", "bulk/kept/", "bulk/moved/"]
            .into_iter()
            .flat_map(pairs)
            .map(|(key, value)| (key.into(), value.into(), 1))
            .collect();
        assert_eq!(Vec::from_iter(found), expected, "{}", site.prefix);
    }
}
