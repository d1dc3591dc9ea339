//! Takes the load that a watch cannot see, which is the reads and the other watchers, from the members' metrics.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use reeve_api::etcdserverpb::Member;

use crate::metrics;
use crate::target::{Endpoint, Target};

/// A restart resets a member's counters, and loses at most this much of them.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(10);

/// Sums over the reachable members. They include the recorder's own requests.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Levels {
    pub(super) watchers: f64,
    pub(super) reads: f64,
    pub(super) events: f64,
    pub(super) cpu_seconds: f64,
}

impl Levels {
    fn parse(text: &str) -> Self {
        let reads = |method| sum(text, "grpc_server_started_total{", method);
        Self {
            watchers: sum(text, "etcd_debugging_mvcc_watcher_total ", ""),
            // etcd_mvcc_range_total would also count comparisons and the previous values of events.
            reads: reads("\"Range\"") + reads("\"RangeStream\""),
            events: sum(text, "etcd_debugging_mvcc_events_total ", ""),
            cpu_seconds: sum(text, "process_cpu_seconds_total ", ""),
        }
    }

    fn add_increase(&mut self, before: Self, after: Self) {
        let increase = |before, after| {
            if after < before {
                after
            } else {
                after - before
            }
        };
        self.reads += increase(before.reads, after.reads);
        self.events += increase(before.events, after.events);
        self.cpu_seconds += increase(before.cpu_seconds, after.cpu_seconds);
    }
}

fn sum(text: &str, name: &str, label: &str) -> f64 {
    let lines = text
        .lines()
        .filter(|line| line.starts_with(name) && line.contains(label));
    lines
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

pub(super) struct Scraper {
    target: Target,
    /// The reachable members, with their latest metrics.
    pub(super) members: Vec<(Endpoint, Levels)>,
}

impl Scraper {
    /// Looks for each member at the endpoints, and then at its advertised URLs.
    pub(super) fn new(target: Target, cluster: &[Member]) -> Self {
        let scrape = |endpoint: Endpoint| Some((metrics::text(&target, &endpoint)?, endpoint));
        let given = Vec::from_iter(target.endpoints.iter().cloned().filter_map(scrape));
        let find = |member: &Member| {
            let urls = member.client_ur_ls.iter();
            let advertised = urls.filter_map(|url| scrape(Endpoint::parse(url, false).ok()?));
            // An advertised URL such as localhost:2379 can lead to an unrelated server.
            let label = format!("server_id=\"{:x}\"", member.id);
            let mut candidates = given.iter().cloned().chain(advertised);
            candidates.find(|(text, _)| text.contains(&label))
        };
        let found = if cluster.is_empty() {
            given.clone()
        } else {
            cluster.iter().filter_map(find).collect()
        };
        let members = found
            .into_iter()
            .map(|(text, endpoint)| (endpoint, Levels::parse(&text)));
        Self {
            members: members.collect(),
            target,
        }
    }

    /// Scrapes until the sender of `end` is dropped. Returns the increase of the counters, and the mean number of watchers.
    pub(super) fn run(mut self, end: &Receiver<()>) -> Levels {
        let mut total = Levels::default();
        let mut rounds = 0.0;
        loop {
            let is_last = end.recv_timeout(SCRAPE_INTERVAL) != Err(RecvTimeoutError::Timeout);
            for (endpoint, latest) in &mut self.members {
                if let Some(text) = metrics::text(&self.target, endpoint) {
                    let before = std::mem::replace(latest, Levels::parse(&text));
                    total.add_increase(before, *latest);
                    total.watchers += latest.watchers;
                }
            }
            rounds += 1.0;
            if is_last {
                total.watchers /= rounds;
                return total;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ranges_count_as_reads_also_across_a_restart() {
        let scrape = |reads: u32| {
            Levels::parse(&format!(
                "grpc_server_started_total{{grpc_method=\"Range\"}} {reads}\n\
                 grpc_server_started_total{{grpc_method=\"DeleteRange\"}} {reads}\n"
            ))
        };
        let mut total = Levels::default();
        total.add_increase(scrape(100), scrape(130));
        total.add_increase(scrape(130), scrape(5));
        assert_eq!(total.reads, 35.0);
    }
}
