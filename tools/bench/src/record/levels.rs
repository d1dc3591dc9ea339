//! Takes the load that a watch cannot see, which is the reads and the other watchers, from the members' metrics.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::Member;

use crate::metrics;
use crate::target::{Endpoint, Target};

/// A restart resets a member's counters, and loses at most this much of them.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(10);

/// Sums over the reachable members. They include the recorder's own requests.
#[derive(Clone, Copy, Default)]
pub(super) struct Levels {
    pub(super) watchers: f64,
    /// Per second.
    pub(super) reads: f64,
    pub(super) cores: f64,
    /// During the whole recording.
    pub(super) events: f64,
    /// The longest time for which a member was reachable.
    pub(super) seconds: f64,
}

#[derive(Clone, Copy, Default)]
struct Scrape {
    watchers: f64,
    reads: f64,
    events: f64,
    cpu_seconds: f64,
}

impl Scrape {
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
}

/// One member's load. The means cover only the intervals between two successful scrapes, so that an outage does not lower them.
#[derive(Default)]
pub(super) struct History {
    latest: Scrape,
    has_failed: bool,
    /// The increase of the counters, and the watchers multiplied by the time.
    total: Scrape,
    seconds: f64,
}

impl History {
    /// `seconds` have passed since the previous attempt.
    fn add(&mut self, scrape: Option<Scrape>, seconds: f64) {
        let follows_failure = std::mem::replace(&mut self.has_failed, scrape.is_none());
        let Some(after) = scrape else { return };
        let before = std::mem::replace(&mut self.latest, after);
        let increase = |before, after| {
            if after < before {
                after
            } else {
                after - before
            }
        };
        self.total.events += increase(before.events, after.events);
        if !follows_failure {
            self.total.reads += increase(before.reads, after.reads);
            self.total.cpu_seconds += increase(before.cpu_seconds, after.cpu_seconds);
            self.total.watchers += after.watchers * seconds;
            self.seconds += seconds;
        }
    }

    fn add_to(&self, levels: &mut Levels) {
        levels.events += self.total.events;
        if self.seconds > 0.0 {
            levels.watchers += self.total.watchers / self.seconds;
            levels.reads += self.total.reads / self.seconds;
            levels.cores += self.total.cpu_seconds / self.seconds;
            levels.seconds = levels.seconds.max(self.seconds);
        }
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
    /// The reachable members.
    pub(super) members: Vec<(Endpoint, History)>,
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
        let members = found.into_iter().map(|(text, endpoint)| {
            let latest = Scrape::parse(&text);
            (
                endpoint,
                History {
                    latest,
                    ..History::default()
                },
            )
        });
        Self {
            members: members.collect(),
            target,
        }
    }

    /// Scrapes from the recording's start until the sender of `end` is dropped.
    pub(super) fn run(mut self, mut since: Instant, end: &Receiver<()>) -> Levels {
        let mut is_last = false;
        while !is_last {
            is_last = end.recv_timeout(SCRAPE_INTERVAL) != Err(RecvTimeoutError::Timeout);
            let interval = since.elapsed();
            since += interval;
            for (endpoint, history) in &mut self.members {
                let scrape = metrics::text(&self.target, endpoint).map(|text| Scrape::parse(&text));
                history.add(scrape, interval.as_secs_f64());
            }
        }
        let mut levels = Levels::default();
        for (_, history) in &self.members {
            history.add_to(&mut levels);
        }
        levels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ranges_count_as_reads_also_across_a_restart() {
        let scrape = |reads: u32| {
            Scrape::parse(&format!(
                "grpc_server_started_total{{grpc_method=\"Range\"}} {reads}\n\
                 grpc_server_started_total{{grpc_method=\"DeleteRange\"}} {reads}\n"
            ))
        };
        let mut history = History {
            latest: scrape(100),
            ..History::default()
        };
        history.add(Some(scrape(130)), 10.0);
        history.add(Some(scrape(5)), 10.0);
        assert_eq!(history.total.reads, 35.0);
    }

    #[test]
    fn an_outage_does_not_lower_the_load() {
        let up = |count| {
            Some(Scrape {
                watchers: 9.0,
                reads: count,
                events: count,
                cpu_seconds: count,
            })
        };
        let mut levels = Levels::default();
        let members = [
            [up(200.0), None, None, None],
            [up(200.0), None, up(50.0), up(250.0)],
            [None; 4],
        ];
        for scrapes in members {
            let mut history = History::default();
            for scrape in scrapes {
                history.add(scrape, 10.0);
            }
            history.add_to(&mut levels);
        }
        assert_eq!(
            [levels.watchers, levels.reads, levels.cores],
            [18.0, 40.0, 40.0]
        );
        assert_eq!([levels.events, levels.seconds], [650.0, 20.0]);
    }
}
