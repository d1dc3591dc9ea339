//! Tests of a comparison's first table and warnings.

use std::collections::BTreeMap;

use super::comparison::Report;
use super::document::Document;
use crate::environment::Environment;
use crate::result::{
    Comparison, FORMAT, GeneratorCost, Latency, OperationResult, RunResult, Shape,
};
use crate::sessions::mix::{LOST_RACES, SWAPS};
use crate::summary::Case;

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
fn document([a, b]: [RunResult; 2], rate: Option<f64>) -> Document {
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
    let mut cases = [Case::new(comparison, &[[latency; 2]], ["A", "B"])];
    cases[0].rate = rate;
    Report::of_endpoints(&cases, None).document()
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
