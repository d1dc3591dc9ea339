//! Tests of a comparison's first table and warnings.

use std::collections::BTreeMap;

use super::comparison::Report;
use super::document::Document;
use crate::environment::Environment;
use crate::result::{
    Comparison, FORMAT, GeneratorCost, Latency, OperationResult, RunResult, Shape, UNANSWERED,
};
use crate::sessions::mix::{LOST_RACES, SWAPS};
use crate::summary::{Case, Goal, Limit};

/// A run of one second. Each operation has a name and a count.
fn run(workload: &str, operations: &[(&str, u64)]) -> RunResult {
    let operations = operations.iter().map(|&(name, count)| OperationResult {
        name: name.to_owned(),
        count,
        rate: count as f64,
        failures: 0,
        longest_silence_ms: 0.0,
        latency_us: Latency::default(),
        curve: Vec::new(),
        series: Vec::new(),
    });
    RunResult {
        format: FORMAT,
        workload: workload.to_owned(),
        arguments: Vec::new(),
        started: 0,
        endpoints: Vec::new(),
        server_versions: Vec::new(),
        shape: Shape {
            conns: 1,
            clients: 1,
            threads: 1,
        },
        seconds: 1.0,
        ended_early: None,
        operations: operations.collect(),
        generator: GeneratorCost::default(),
        servers: Vec::new(),
        errors: BTreeMap::new(),
        counters: BTreeMap::new(),
        longest_stall_ms: 0.0,
        lateness_us: None,
        metrics: Vec::new(),
        environment: Environment::read(None).unwrap(),
    }
}

/// The median of all requests together is 1 us on both servers.
fn case([a, b]: [RunResult; 2], rate: Option<f64>) -> Case {
    let comparison = Comparison {
        workload: a.workload.clone(),
        rounds: vec![(a, b)],
        figures: Vec::new(),
        ended_early: None,
    };
    let latency = Latency {
        p50: 1.0,
        ..Latency::default()
    };
    Case {
        rate,
        ..Case::new(comparison, &[[latency; 2]], ["A", "B"])
    }
}

fn document(runs: [RunResult; 2], rate: Option<f64>) -> Document {
    Report::of_endpoints(&[case(runs, rate)], None).document()
}

fn puts(counts: [u64; 2]) -> [RunResult; 2] {
    counts.map(|count| run("put", &[("put", count)]))
}

fn versus(cases: &[Case]) -> Document {
    let names = ["etcd", "Reeve"].map(str::to_owned);
    Report {
        names,
        cases,
        ..Report::default()
    }
    .document()
}

fn verdict<'a>(document: &'a Document, label: &str) -> Option<&'a str> {
    let row = document.answer.rows.iter().find(|row| row[1] == label)?;
    Some(row[4].as_str())
}

#[test]
fn successful_swaps_are_shown_if_comparisons_fail() {
    let swaps = |won: u64, lost: u64| {
        let mut result = run("cas", &[("cas", won + lost)]);
        result.counters.insert(SWAPS.to_owned(), won);
        if lost > 0 {
            result.counters.insert(LOST_RACES.to_owned(), lost);
        }
        result
    };
    let contended = document([swaps(100, 0), swaps(200, 300)], None);
    assert_eq!(verdict(&contended, "requests/s"), Some("B 5.00x"));
    assert_eq!(verdict(&contended, "successful swaps/s"), Some("B 2.00x"));
    assert!(contended.warnings.concat().contains("race: A 0, B 300"));

    let uncontended = document([swaps(100, 0), swaps(200, 0)], None);
    assert_eq!(verdict(&uncontended, "successful swaps/s"), None);
}

#[test]
fn rates_are_equal_if_both_reach_the_target() {
    for (counts, target, expected) in [
        ([520, 500], Some(500.0), "equal"),
        ([500, 250], Some(500.0), "A 2.00x"),
        ([520, 500], None, "A 1.04x"),
    ] {
        let report = document(counts.map(|count| run("put", &[("put", count)])), target);
        assert_eq!(verdict(&report, "requests/s"), Some(expected));
    }
}

#[test]
fn the_percentiles_of_a_contest_are_those_of_its_acquisitions() {
    for (workload, acquire) in [("lock", "lock"), ("election", "campaign")] {
        let runs = [300.0, 100.0].map(|p50| {
            let mut result = run(workload, &[("lease grant", 1), (acquire, 1000)]);
            result.operations[1].latency_us.p50 = p50;
            result
        });
        let report = document(runs, None);
        assert_eq!(verdict(&report, "acquisition p50"), Some("B 3.00x"));
        assert!(!report.warnings.concat().contains("too few"));
    }
}

#[test]
fn a_rare_operation_gets_the_warning_of_small_samples() {
    let operations = [("write", 999), ("read", 1000), ("compaction", 1)];
    let report = document([(); 2].map(|()| run("replay", &operations)), None);
    assert!(report.warnings.concat().contains("samples of write, which"));
}

#[test]
fn the_first_lines_say_which_rates_each_server_held() {
    let steps = [
        case(puts([1_000, 1_000]), Some(1e3)),
        case(puts([6_000, 9_900]), Some(1e4)),
    ];
    assert_eq!(
        versus(&steps).verdicts,
        [
            "etcd held 1,000/s: p50 1.00 us. It did not hold 10,000/s and served 6,000/s: p50 1.00 us.",
            "Reeve held 10,000/s: p50 1.00 us."
        ]
    );
}

#[test]
fn a_round_that_does_not_count_has_figures_but_no_ratio() {
    let mut runs = puts([9_900, 9_900]);
    runs[0].counters.insert(UNANSWERED.to_owned(), 100);
    let report = versus(&[case(runs, Some(1e4))]);

    assert_eq!(
        report.verdicts[0],
        "etcd did not hold 10,000/s and served 9,900/s."
    );
    assert_eq!(report.answer.rows[0][2..], ["9,900", "9,900", "-"]);
    assert!(report.answer.rows.iter().all(|row| row[4] == "-"));
    assert_eq!(report.text_details.trim(), "");
}

#[test]
fn latencies_under_different_loads_have_no_ratio() {
    let mut runs = puts([100, 400]);
    runs[1].shape.clients = 64;
    let limits = Case {
        goal: Goal::Limits([Limit::Found, Limit::StillRising]),
        ..case(runs, None)
    };
    let search = Case {
        goal: Goal::HighestRate { limit_p99_us: 1e4 },
        ..case(puts([100, 400]), None)
    };

    for (case, expected) in [
        (
            limits,
            [
                "reached its limit on this host at 100/s",
                "Its limit was not found",
            ],
        ),
        (
            search,
            ["within 10.0 ms up to 100/s", "within 10.0 ms up to 400/s"],
        ),
    ] {
        let report = versus(&[case]);
        assert!(
            report
                .verdicts
                .iter()
                .zip(expected)
                .all(|(line, text)| line.contains(text))
        );
        assert_eq!(verdict(&report, "requests/s"), Some("Reeve 4.00x"));
        assert_eq!(verdict(&report, "p50"), Some("-"));
    }
}
