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
    pub(super) sent_bytes: f64,
    /// The time that the means cover.
    pub(super) seconds: f64,
    pub(super) has_failed_scrape: bool,
}

impl Levels {
    /// Adds one scrape interval. Its members are summed before the mean is taken, so that clients that move count once.
    fn add(&mut self, members: &[Option<Self>], seconds: f64) {
        let sum = |level: fn(&Self) -> f64| members.iter().flatten().map(level).sum::<f64>();
        self.events += sum(|member| member.events);
        self.sent_bytes += sum(|member| member.sent_bytes);
        self.has_failed_scrape |= members.iter().any(Option::is_none);
        // An outage must not lower the means, so one member must have responded at both ends of the interval.
        if members
            .iter()
            .flatten()
            .all(|member| member.has_failed_scrape)
        {
            return;
        }
        self.seconds += seconds;
        let weight = seconds / self.seconds;
        self.watchers += (sum(|member| member.watchers) - self.watchers) * weight;
        self.reads += (sum(|member| member.reads) - self.reads) * weight;
        self.cores += (sum(|member| member.cores) - self.cores) * weight;
    }
}

#[derive(Clone, Copy, Default)]
struct Scrape {
    watchers: f64,
    reads: f64,
    events: f64,
    sent_bytes: f64,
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
            sent_bytes: sum(text, "etcd_network_client_grpc_sent_bytes_total ", ""),
            cpu_seconds: sum(text, "process_cpu_seconds_total ", ""),
        }
    }
}

/// One member's last successful scrape.
#[derive(Default)]
pub(super) struct History {
    latest: Scrape,
    /// The length of the intervals since then.
    failed_seconds: f64,
}

impl History {
    /// Returns the member's load since its last successful scrape. `seconds` have passed since the previous attempt.
    fn advance(&mut self, scrape: Option<Scrape>, seconds: f64) -> Option<Levels> {
        let Some(after) = scrape else {
            self.failed_seconds += seconds;
            return None;
        };
        let before = std::mem::replace(&mut self.latest, after);
        let failed_seconds = std::mem::take(&mut self.failed_seconds);
        let seconds = seconds + failed_seconds;
        let increase = |before, after| {
            if after < before {
                after
            } else {
                after - before
            }
        };
        Some(Levels {
            watchers: after.watchers,
            reads: increase(before.reads, after.reads) / seconds,
            cores: increase(before.cpu_seconds, after.cpu_seconds) / seconds,
            events: increase(before.events, after.events),
            sent_bytes: increase(before.sent_bytes, after.sent_bytes),
            seconds,
            has_failed_scrape: failed_seconds > 0.0,
        })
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
    /// The product and version of the first one.
    pub(super) server: String,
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
        let server = found
            .first()
            .and_then(|(text, _)| metrics::server_name(text.lines()));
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
            server: server.unwrap_or_default(),
            target,
        }
    }

    /// Scrapes from the recording's start until the sender of `end` is dropped.
    pub(super) fn run(mut self, mut since: Instant, end: &Receiver<()>) -> Levels {
        let mut levels = Levels::default();
        let mut is_last = false;
        while !is_last {
            is_last = end.recv_timeout(SCRAPE_INTERVAL) != Err(RecvTimeoutError::Timeout);
            let interval = since.elapsed();
            since += interval;
            let seconds = interval.as_secs_f64();
            let members = self.members.iter_mut().map(|(endpoint, history)| {
                let scrape = metrics::text(&self.target, endpoint).map(|text| Scrape::parse(&text));
                history.advance(scrape, seconds)
            });
            levels.add(&Vec::from_iter(members), seconds);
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
        let rates = [130, 5].map(|reads| history.advance(Some(scrape(reads)), 10.0).unwrap().reads);
        assert_eq!(rates, [3.0, 0.5]);
    }

    /// Each row is a scrape of two members, with their watchers and the value of their counters.
    fn levels_of(rows: &[[Option<(f64, f64)>; 2]]) -> Levels {
        let mut levels = Levels::default();
        let mut histories = [History::default(), History::default()];
        for row in rows {
            let members = histories.iter_mut().zip(row).map(|(history, member)| {
                let scrape = member.map(|(watchers, count)| Scrape {
                    watchers,
                    reads: count,
                    events: count,
                    sent_bytes: count,
                    cpu_seconds: count,
                });
                history.advance(scrape, 10.0)
            });
            levels.add(&Vec::from_iter(members), 10.0);
        }
        levels
    }

    #[test]
    fn an_outage_does_not_lower_the_load() {
        let levels = levels_of(&[
            [Some((9.0, 200.0)), None],
            [None, None],
            [Some((0.0, 50.0)), None],
            [Some((9.0, 250.0)), None],
        ]);
        assert_eq!(
            [levels.watchers, levels.reads, levels.cores],
            [9.0, 20.0, 20.0]
        );
        assert_eq!([levels.events, levels.seconds], [450.0, 20.0]);
    }

    #[test]
    fn clients_that_move_to_another_member_count_once() {
        let rows = [
            [Some((40.0, 200.0)), Some((0.0, 0.0))],
            [None, Some((40.0, 200.0))],
            [None, Some((40.0, 400.0))],
        ];
        let levels = levels_of(&rows);
        assert_eq!(
            [levels.watchers, levels.reads, levels.cores],
            [40.0, 20.0, 20.0]
        );
        assert!(levels.has_failed_scrape && !levels_of(&rows[..1]).has_failed_scrape);
    }
}
