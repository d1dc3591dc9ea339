//! The CPU time of each thread of the local Reeve members. All writes pass through the sequencer, so its cost limits their rate on a
//! host of any size.

use std::time::Instant;

use reeve_client::escape_controls;
use serde::Serialize;

use crate::observed::per_request;
use crate::process::tasks;
use crate::units::cost;

/// The name of Reeve's event loop threads. The first one runs the sequencer.
const REACTOR: &str = "reactor";
const SEQUENCER: &str = "sequencer";

/// The sequencer counts as the limit if it spends at least this share of the time on a CPU.
const SATURATED_CPU_SHARE: f64 = 0.85;

/// The CPU time of the threads at one moment.
pub(crate) struct ThreadSample {
    taken_at: Instant,
    threads: Vec<Thread>,
}

struct Thread {
    pid: u32,
    id: u32,
    name: String,
    cpu_seconds: f64,
}

impl ThreadSample {
    /// Samples those of the `processes` that have reactors.
    pub(crate) fn read(processes: &[(u32, String)]) -> Self {
        let threads = processes.iter().filter_map(|(pid, _)| threads_of(*pid));
        Self {
            taken_at: Instant::now(),
            threads: threads.flatten().collect(),
        }
    }

    /// The cost of `count` operations since `before`. Threads of one name are added up, and threads that have exited are omitted.
    pub(crate) fn since(&self, before: &Self, count: u64, work: Work) -> ThreadCosts {
        let seconds = (self.taken_at - before.taken_at).as_secs_f64();
        let mut threads: Vec<ThreadCost> = Vec::new();
        for thread in &self.threads {
            let earlier = before.threads.iter().find(|other| other.id == thread.id);
            let used = thread.cpu_seconds - earlier.map_or(0.0, |other| other.cpu_seconds);
            if used <= 0.0 || count == 0 {
                continue;
            }
            let cost = ThreadCost {
                pid: thread.pid,
                name: thread.name.clone(),
                cpu_us: per_request(used, count),
                cores: used / seconds,
            };
            let mut known = threads.iter_mut();
            match known.find(|other| other.pid == cost.pid && other.name == cost.name) {
                Some(pool) => {
                    pool.cpu_us += cost.cpu_us;
                    pool.cores += cost.cores;
                }
                None => threads.push(cost),
            }
        }
        ThreadCosts::new(threads, work)
    }
}

fn threads_of(pid: u32) -> Option<Vec<Thread>> {
    let mut reactors = 0;
    let threads = Vec::from_iter(tasks(pid).map(|task| {
        reactors += usize::from(task.name == REACTOR);
        let name = match task.name.as_str() {
            REACTOR if reactors == 1 => SEQUENCER.to_owned(),
            REACTOR => format!("{REACTOR} {reactors}"),
            other if other.starts_with("iou-") => "io_uring".to_owned(),
            other => escape_controls(other),
        };
        Thread {
            pid,
            id: task.id,
            name,
            cpu_seconds: task.cpu_seconds,
        }
    }));
    (reactors > 0).then_some(threads)
}

/// The kind of operations that were counted.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Work {
    Writes,
    Mixed,
    Reads,
}

/// The cost of a run for each thread. It is empty unless a local Reeve was measured.
#[derive(Clone, Default, Serialize)]
pub(crate) struct ThreadCosts {
    /// The counted operation, such as `write` or `request`.
    pub(crate) per: &'static str,
    pub(crate) threads: Vec<ThreadCost>,
    /// A note, set if the sequencer was saturated.
    pub(crate) limit: Option<String>,
}

#[derive(Clone, Serialize)]
pub(crate) struct ThreadCost {
    pub(crate) pid: u32,
    pub(crate) name: String,
    /// Per write or request.
    pub(crate) cpu_us: f64,
    pub(crate) cores: f64,
}

impl ThreadCosts {
    /// Names the counted operation, if it is more specific than a request.
    pub(crate) fn per(mut self, unit: &'static str) -> Self {
        if unit != "request" {
            self.limit = self.limit.map(|note| note.replace("request", unit));
            self.per = unit;
        }
        self
    }

    fn new(threads: Vec<ThreadCost>, work: Work) -> Self {
        let per = match work {
            Work::Writes => "write",
            Work::Mixed | Work::Reads => "request",
        };
        // The sequencer's thread also serves clients, so reads can saturate it too.
        let saturated = busiest_sequencer(&threads)
            .filter(|thread| thread.cores >= SATURATED_CPU_SHARE && work != Work::Reads);
        let limit = saturated.map(|thread| {
            format!(
                "the sequencer was the limit: its thread, which applies all writes, was on a CPU {:.0} % of the time, at {} per {per}",
                thread.cores * 100.0,
                cost(thread.cpu_us)
            )
        });
        Self {
            per,
            threads,
            limit,
        }
    }

    /// The CPU time of the busiest sequencer, in microseconds per write or request.
    pub(crate) fn sequencer_cpu_us(&self) -> Option<f64> {
        busiest_sequencer(&self.threads).map(|thread| thread.cpu_us)
    }
}

fn busiest_sequencer(threads: &[ThreadCost]) -> Option<&ThreadCost> {
    let sequencers = threads.iter().filter(|thread| thread.name == SEQUENCER);
    sequencers.max_by(|a, b| a.cores.total_cmp(&b.cores))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The costs of 1,000 operations in one second.
    fn costs(used: [f64; 4], work: Work) -> ThreadCosts {
        let start = Instant::now();
        let sample = |seconds, used: [f64; 4]| {
            let names = (1..).zip([SEQUENCER, "reactor 2", "disk", "disk"]);
            let threads = names.zip(used).map(|((id, name), used)| Thread {
                pid: 7,
                id,
                name: name.to_owned(),
                cpu_seconds: 5.0 + used,
            });
            ThreadSample {
                taken_at: start + Duration::from_secs(seconds),
                threads: threads.collect(),
            }
        };
        sample(1, used).since(&sample(0, [0.0; 4]), 1_000, work)
    }

    #[test]
    fn a_pool_is_added_up_and_idle_threads_are_omitted() {
        assert_eq!(
            Vec::from_iter(costs([0.5, 0.0, 0.1, 0.2], Work::Writes).lines()),
            [
                "CPU per write by thread of server 7: sequencer 500.00 us (50 %), disk 300.00 us (30 %)"
            ]
        );
    }

    #[test]
    fn only_a_busy_sequencer_with_writes_is_the_limit() {
        let saturated = costs([0.97, 0.3, 0.0, 0.0], Work::Writes);
        assert!(saturated.html().contains("the sequencer was the limit"));
        assert!(costs([0.97, 0.3, 0.0, 0.0], Work::Reads).limit.is_none());
        assert!(costs([0.3, 0.97, 0.0, 0.0], Work::Writes).limit.is_none());
    }
}
