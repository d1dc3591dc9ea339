//! etcdctl on a simulated host.

use std::time::Duration;

use super::host::Host;
use reeve_testing::programs::Oracle;
use reeve_testing::{command, wait};

/// Time limit for a command to succeed, which includes the start of the cluster.
const TIMEOUT: Duration = Duration::from_secs(120);

pub struct Client<'a> {
    pub oracle: &'a Oracle,
    pub host: &'a Host,
    /// The endpoint and the credentials.
    pub flags: Vec<String>,
}

impl Client<'_> {
    /// Repeats a command until it succeeds, and returns its output. Spaces separate the arguments.
    #[track_caller]
    pub fn run(&self, arguments: &str) -> String {
        wait::until_ok(TIMEOUT, || {
            let mut etcdctl = self.host.command(&self.oracle.etcdctl());
            etcdctl.args(&self.flags).args(arguments.split(' '));
            let output = command::run(etcdctl.arg("--command-timeout=20s"), b"", TIMEOUT);
            match output.code {
                Some(0) => Ok(output.stdout),
                _ => Err(format!(
                    "etcdctl {:?} {arguments}: {}",
                    self.flags, output.stderr
                )),
            }
        })
    }

    /// The member list with IDs, names and URLs, once it has `count` voters that have started.
    #[track_caller]
    pub fn members(&self, count: usize) -> String {
        wait::until_ok(TIMEOUT, || {
            let list = self.run("member list");
            // A founding member has its name, and so counts as started, before it has published its client URLs.
            let is_voter = |line: &&str| {
                line.contains(", started, ") && line.ends_with("false") && !line.contains(", , ")
            };
            let is_complete = list.lines().filter(is_voter).count() == count;
            if is_complete { Ok(list) } else { Err(list) }
        })
    }

    #[track_caller]
    pub fn value(&self, key: &str) -> String {
        let output = self.run(&format!("get {key} --print-value-only"));
        output.trim().to_owned()
    }
}
