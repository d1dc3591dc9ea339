//! The charts and tables of the performance page, and the benchmark rows that they come from.

use reeve_bench::compare::median;

use crate::charts::Bars;
use crate::measure::FigureComparison;
use crate::results::Table;

/// Whether higher or lower values are better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Better {
    /// Higher is better.
    Higher,
    /// Lower is better.
    Lower,
}

impl Better {
    /// The phrase used in chart titles.
    pub(crate) fn phrase(self) -> &'static str {
        match self {
            Self::Higher => "higher is better",
            Self::Lower => "lower is better",
        }
    }
}

/// A chart and its section of the table.
pub(crate) struct Picture {
    /// File name without the extension.
    pub(crate) file: &'static str,
    /// Title, including the unit.
    pub(crate) title: &'static str,
    /// Whether higher or lower values are better.
    pub(crate) better: Better,
    /// For each figure: its row, its name in that row, and its label in the chart.
    figures: &'static [(usize, &'static str, &'static str)],
}

const MIXED_RATE: &str = "with compactions: puts/s, and as many gets";

/// All charts, in the order of the performance page.
pub(crate) const PICTURES: [Picture; 12] = [
    Picture {
        file: "rate",
        title: "Requests per second",
        better: Better::Higher,
        figures: &[
            (1, "puts/s, 1,000 clients", "durable puts, 1,000 clients"),
            (2, "linearizable gets/s", "linearizable gets"),
            (2, "serializable gets/s", "serializable gets"),
            (2, "one core: puts/s", "puts, server on one core"),
            (
                2,
                "one core: linearizable gets/s",
                "gets, server on one core",
            ),
            (4, "puts/s, 1,020 clients", "puts, three members"),
        ],
    },
    Picture {
        file: "cpu",
        title: "Server CPU per request, µs",
        better: Better::Lower,
        figures: &[
            (
                1,
                "server CPU us per put, 1,000 clients",
                "put, 1,000 clients",
            ),
            (1, "server CPU us per put, one client", "put, one client"),
            (
                4,
                "CPU us per put, three servers",
                "put, sum of three members",
            ),
            (2, "linearizable server CPU us per get", "linearizable get"),
            (2, "serializable server CPU us per get", "serializable get"),
            (
                6,
                "10 connections x 10 streams x 10: server CPU us per event",
                "watch event, 1,000 watchers",
            ),
        ],
    },
    Picture {
        file: "latency",
        title: "Put latency under load, ms",
        better: Better::Lower,
        figures: &[
            (1, "p50 ms, 1,000 clients", "1,000 clients, p50"),
            (1, "p99 ms, 1,000 clients", "1,000 clients, p99"),
            (3, "p50 ms", "at 70 % of etcd's rate, p50"),
            (3, "p99 ms", "at 70 % of etcd's rate, p99"),
            (3, "p99.9 ms", "at 70 % of etcd's rate, p99.9"),
        ],
    },
    Picture {
        file: "one-client",
        title: "Put latency with a single client, µs",
        better: Better::Lower,
        figures: &[
            (1, "p50 us, one client", "one member, p50"),
            (1, "p99 us, one client", "one member, p99"),
            (
                4,
                "p50 us, one client at the leader",
                "three members, leader, p50",
            ),
            (
                4,
                "p99 us, one client at the leader",
                "three members, leader, p99",
            ),
            (
                4,
                "p50 us, one client at a follower",
                "three members, follower, p50",
            ),
            (
                4,
                "p99 us, one client at a follower",
                "three members, follower, p99",
            ),
        ],
    },
    Picture {
        file: "watch",
        title: "Latency from a put to its event with 1,000 watchers, ms",
        better: Better::Lower,
        figures: &[
            (
                6,
                "10 connections x 10 streams x 10: lag p50 ms",
                "10 connections, p50",
            ),
            (
                6,
                "10 connections x 10 streams x 10: lag p99 ms",
                "10 connections, p99",
            ),
            (6, "1,000 connections: lag p50 ms", "1,000 connections, p50"),
            (6, "1,000 connections: lag p99 ms", "1,000 connections, p99"),
        ],
    },
    Picture {
        file: "ranges",
        title: "Server CPU per range over 1 million keys, µs",
        better: Better::Lower,
        figures: &[
            (5, "count: server CPU us", "count of all keys"),
            (5, "page of 500: server CPU us", "page of 500"),
            (
                5,
                "page of 500, 10000 writes old: server CPU us",
                "page of 500, 10,000 writes old",
            ),
        ],
    },
    Picture {
        file: "memory",
        title: "Footprint of 1 million keys (64-byte keys, 256-byte values), MB",
        better: Better::Lower,
        figures: &[
            (7, "RSS MB, loaded", "RSS after loading"),
            (7, "cgroup MB, loaded", "cgroup memory after loading"),
            (7, "RSS MB, after a full range", "RSS after a full range"),
            (
                7,
                "cgroup MB, after a full range",
                "cgroup memory after a full range",
            ),
            (7, "MB on disk", "on disk"),
        ],
    },
    Picture {
        file: "restart",
        title: "Time from restart to the first read with 1 million keys, ms",
        better: Better::Lower,
        figures: &[
            (
                7,
                "ms to the first read after clean stop",
                "after a clean stop",
            ),
            (7, "ms to the first read after kill -9", "after kill -9"),
        ],
    },
    Picture {
        file: "stalls",
        title: "Maximum put latency at 2,000 puts/s, ms",
        better: Better::Lower,
        figures: &[
            (
                8,
                "etcd's Raft snapshots off: longest put ms",
                "etcd's Raft snapshots off",
            ),
            (8, "no maintenance: longest put ms", "no maintenance"),
            (
                8,
                "during snapshot save: longest put ms",
                "during snapshot save",
            ),
            (8, "during compaction: longest put ms", "during compaction"),
            (
                8,
                "during defragmentation: longest put ms",
                "during defragmentation",
            ),
        ],
    },
    Picture {
        file: "written",
        title: "Bytes written to disk per user byte",
        better: Better::Lower,
        figures: &[
            (
                9,
                "1,000 clients: bytes written to the device per user byte",
                "1,000 clients",
            ),
            (
                9,
                "one client: bytes written to the device per user byte",
                "one client",
            ),
        ],
    },
    Picture {
        file: "large",
        title: "p99 latency at 2,000 requests/s with 512 MiB of memory, ms",
        better: Better::Lower,
        figures: &[
            (10, "small store: put p99 ms", "put, 64 MB of values"),
            (10, "large store: put p99 ms", "put, 4 GB of values"),
            (10, "small store: get p99 ms", "get, 64 MB of values"),
            (10, "large store: get p99 ms", "get, 4 GB of values"),
        ],
    },
    Picture {
        file: "stores",
        title: "Puts per second, plus as many gets, during compaction",
        better: Better::Higher,
        figures: &[
            (11, MIXED_RATE, "100,000 keys"),
            (12, MIXED_RATE, "1 million keys"),
            (13, MIXED_RATE, "3 million keys"),
            (14, MIXED_RATE, "10 million keys"),
        ],
    },
];

impl Picture {
    /// The title, followed by which direction is better.
    pub(crate) fn full_title(&self) -> String {
        format!("{} ({})", self.title, self.better.phrase())
    }

    /// This chart's figures that are present in `table`, each with its label and number of rounds.
    pub(crate) fn compared<'a>(
        &self,
        table: &'a Table,
    ) -> Vec<(&'static str, &'a FigureComparison, usize)> {
        let find = |row: usize, name: &str| {
            let row = table.rows.iter().find(|one| one.number == row)?;
            let figure = row.measured.figures.iter().find(|one| one.name == name)?;
            Some((figure, row.measured.rounds))
        };
        let measured_figures = self.figures.iter().filter_map(|&(row, name, label)| {
            let (figure, rounds) = find(row, name)?;
            Some((label, figure, rounds))
        });
        measured_figures.collect()
    }

    /// The chart's bars.
    pub(crate) fn bars(&self, table: &Table) -> Vec<Bars> {
        let compared = self.compared(table).into_iter();
        compared
            .map(|(label, compared, _)| Bars {
                label: label.to_owned(),
                etcd: median(compared.etcd.clone()),
                reeve: median(compared.reeve.clone()),
                ratio: compared.ratio().map(|(middle, _, _)| middle),
            })
            .collect()
    }
}
