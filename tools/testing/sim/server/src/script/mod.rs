//! Scripted runs, for ordinary tests. The method is that of TigerBeetle's `replica_test.zig`.
//!
//! A script starts, stops and isolates members, sends requests and lets virtual time pass. The random runs' checks of responses
//! and of the members' state apply to it too, so it asserts only what is particular to its case, and any limit on time.
//!
//! ```text
//! Script::new().run(async |cluster, [m1, m2, m3]| {
//!     m1.lead().await;
//!     m1.isolate();
//!     m2.write("key").await;
//!     cluster.heal();
//!     assert_eq!(m1.count().await, 1);
//! });
//! ```

mod cluster;
mod member;
mod requests;

pub use cluster::Cluster;
pub use member::Member;
pub use requests::Watch;

use crate::options::{LeaseCheckpoints, Options, Workload};
use crate::report::{Check, Finding};
use crate::run::Run;
use crate::scenario::require;
use crate::scheduler::{MILLISECOND, SECOND, now, sleep};
use crate::world::World;
use reeve_engine::command::COMMAND_FORMAT;
use std::rc::Rc;

/// The limits on one wait and on a whole script.
const WAIT_LIMIT: u64 = 60 * SECOND;
const SCRIPT_LIMIT: u64 = 1800 * SECOND;
const POLL_INTERVAL: u64 = 20 * MILLISECOND;

/// The load of [`Cluster::start_workload`].
const WORKLOAD: Workload = Workload {
    writers: 2,
    keys_per_zone: 10,
    max_value_bytes: 100,
    watch_streams: 1,
    leases: 2,
    lockers: 0,
    has_slow_readers: false,
    has_compactions: false,
    has_auth: false,
    abandoned_watchers: 0,
};

/// The settings of a scripted run. The members have the server's default flags, two reactors and 64 MiB of memory.
#[derive(Clone, Debug)]
#[must_use]
pub struct Script {
    run: Run,
    flags: Vec<String>,
    latency: u64,
    starts_members: bool,
}

impl Default for Script {
    fn default() -> Self {
        Self::new()
    }
}

impl Script {
    /// A cluster in which a message and an fsync take up to 1 ms.
    pub fn new() -> Self {
        let run = Run {
            seed: 1,
            is_logged: true,
            ..Run::default()
        };
        Script {
            run,
            flags: Vec::new(),
            latency: MILLISECOND,
            starts_members: true,
        }
    }

    /// Adds a flag of all members.
    pub fn flag(mut self, flag: &str) -> Self {
        self.flags.push(flag.to_owned());
        self
    }

    /// Sets the maximum one-way latency between members.
    pub fn latency(self, latency: u64) -> Self {
        Script { latency, ..self }
    }

    /// Leaves the first start of the members to the script.
    pub fn stopped(mut self) -> Self {
        self.starts_members = false;
        self
    }

    /// Sets the seed of all timing.
    pub fn seed(mut self, seed: u64) -> Self {
        self.run.seed = seed;
        self
    }

    /// Enables a planted bug.
    pub fn plant(mut self, bug: &str) -> Self {
        self.run.planted = Some(bug.to_owned());
        self
    }

    /// Runs `script` on a new cluster of `N` members, once they serve. The members' logs go to the test's output.
    ///
    /// # Panics
    /// A check or an assertion has failed.
    #[track_caller]
    pub fn run<const N: usize>(
        self,
        script: impl AsyncFnOnce(Cluster, [Member; N]) + Send + 'static,
    ) {
        if let Err(finding) = self.try_run(script) {
            panic!("{finding}");
        }
    }

    /// Like [`Script::run`].
    ///
    /// # Errors
    /// The first check that failed. An assertion of the script counts as [`Check::Crash`].
    pub fn try_run<const N: usize>(
        self,
        script: impl AsyncFnOnce(Cluster, [Member; N]) + Send + 'static,
    ) -> Result<(), Finding> {
        let adapt = move |options: Options| Options {
            flags: self.flags,
            is_scripted: true,
            workload: WORKLOAD,
            lease_checkpoints: LeaseCheckpoints::Default,
            ..options.plain(N, self.latency, MILLISECOND)
        };
        let scenario = async move |world: Rc<World>| {
            let founders = world.add_founders(N, COMMAND_FORMAT);
            let members = std::array::from_fn(|index| Member::new(&world, &founders[index]));
            let cluster = Cluster::new(&world);
            if self.starts_members {
                cluster.restart(&members.each_ref()).await;
            }

            let script = script(cluster.clone(), members);
            require(Check::Availability, SCRIPT_LIMIT, "the script", script).await;
            cluster.finish().await;
        };
        self.run.run_scenario(adapt, scenario).map(drop)
    }
}

/// Repeats `attempt` until it has a result.
///
/// # Panics
/// There is none within a minute. The message names `what`.
async fn retry<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = now() + WAIT_LIMIT;
    loop {
        if let Some(result) = attempt().await {
            return result;
        }
        assert!(now() < deadline, "timed out: {what}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until `condition` holds, and fails the test after a minute.
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    retry(what, async || condition().await.then_some(())).await;
}
