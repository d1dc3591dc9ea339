//! Tests of a comparison's first table and warnings.

use super::comparison::Report;
use super::document::Document;
use crate::environment::Environment;
use crate::options::RatioThresholds;
use crate::result::{Comparison, FORMAT, Latency, OperationResult, RunResult, Shape, UNANSWERED};
use crate::sessions::mix::{LOST_RACES, SWAPS};
use crate::summary::{Case, FirstServer, Goal, Limit};
use crate::thresholds::Thresholds;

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
        shape: Shape {
            conns: 1,
            clients: 1,
            threads: 1,
        },
        seconds: 1.0,
        operations: operations.collect(),
        environment: Environment::read(None).unwrap(),
        ..RunResult::default()
    }
}

/// The median of all requests together is 1 us on both servers.
fn case(runs: [RunResult; 2], rate: Option<f64>) -> Case {
    let [a, b] = runs.map(|run| RunResult {
        target_rate: rate,
        ..run
    });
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
        ..Case::new(
            comparison,
            &[[latency; 2]],
            ["A", "B"],
            FirstServer::MayFail,
        )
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

/// The ratio and the better server.
fn ratio<'a>(document: &'a Document, label: &str) -> Option<[&'a str; 2]> {
    let row = document.answer.rows.iter().find(|row| row[1] == label)?;
    Some([row[4].as_str(), row[5].as_str()])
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
    assert_eq!(ratio(&contended, "requests/s"), Some(["5.00", "B"]));
    assert_eq!(ratio(&contended, "successful swaps/s"), Some(["2.00", "B"]));
    assert!(contended.warnings.concat().contains("race: A 0, B 300"));

    let uncontended = document([swaps(100, 0), swaps(200, 0)], None);
    assert_eq!(ratio(&uncontended, "successful swaps/s"), None);
}

#[test]
fn rates_are_equal_if_both_reach_the_target() {
    for (counts, target, expected) in [
        ([520, 500], Some(500.0), ["0.96", "equal"]),
        ([500, 250], Some(500.0), ["0.50", "A"]),
        ([520, 500], None, ["0.96", "A"]),
    ] {
        let report = document(counts.map(|count| run("put", &[("put", count)])), target);
        assert_eq!(ratio(&report, "requests/s"), Some(expected));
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
        assert_eq!(ratio(&report, "acquisition p50"), Some(["0.33", "B"]));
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
        versus(&steps).sentences,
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
        report.sentences[0],
        "etcd did not hold 10,000/s and served 9,900/s."
    );
    assert_eq!(report.answer.rows[0][2..], ["9,900", "9,900", "-", "-"]);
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
                .sentences
                .iter()
                .zip(expected)
                .all(|(line, text)| line.contains(text))
        );
        assert_eq!(ratio(&report, "requests/s"), Some(["4.00", "Reeve"]));
        assert_eq!(ratio(&report, "p50"), Some(["-", "-"]));
    }
}

#[test]
fn a_latency_that_includes_a_backlog_has_no_ratio() {
    let behind = versus(&[case(puts([6_000, 10_000]), Some(1e4))]);
    assert_eq!(ratio(&behind, "p50"), Some(["-", "-"]));

    let held = versus(&[case(puts([10_000, 10_000]), Some(1e4))]);
    assert_eq!(ratio(&held, "p50"), Some(["1.00", "equal"]));
}

fn exit_code(case: Case, ratios: &RatioThresholds) -> u8 {
    let mut report = Report {
        cases: std::slice::from_ref(&case),
        ..Report::default()
    };
    report.judge(&Thresholds::default(), ratios);
    report.verdict.exit_code
}

#[test]
fn only_a_miss_of_reeve_fails_versus() {
    let failing = |side: usize| {
        let mut runs = puts([100, 100]);
        runs[side].errors.insert("no space".to_owned(), 1);
        runs
    };
    let in_compare = |case| Case {
        first: FirstServer::MustSucceed,
        ..case
    };

    for (number, (case, expected)) in [
        (case(puts([100, 98]), Some(100.0)), 0),
        (case(puts([50, 100]), Some(100.0)), 0),
        (case(failing(0), Some(100.0)), 0),
        (case(failing(0), None), 0),
        (case(puts([100, 97]), Some(100.0)), 5),
        (case(puts([50, 50]), Some(100.0)), 5),
        (case(failing(1), Some(100.0)), 5),
        (case(failing(1), None), 3),
        (in_compare(case(failing(0), Some(100.0))), 3),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(
            exit_code(case, &RatioThresholds::default()),
            expected,
            "row {number}"
        );
    }
}

#[test]
fn a_threshold_on_a_ratio_needs_that_ratio_unless_etcd_has_lost() {
    let none = RatioThresholds::default;
    let p50 = |limit| RatioThresholds {
        max_p50_ratio: Some(limit),
        ..none()
    };
    let rate = |limit| RatioThresholds {
        min_rate_ratio: Some(limit),
        ..none()
    };
    // These runs have no local processes.
    let cpu = RatioThresholds {
        max_cpu_ratio: Some(9.0),
        ..none()
    };

    for (counts, target, ratios, expected) in [
        ([100, 100], Some(100.0), p50(1.0), 0),
        ([100, 100], Some(100.0), p50(0.9), 5),
        ([50, 100], Some(100.0), p50(0.9), 0),
        ([100, 400], None, rate(4.0), 0),
        ([100, 400], None, rate(4.1), 5),
        ([100, 100], None, cpu, 5),
    ] {
        assert_eq!(
            exit_code(case(puts(counts), target), &ratios),
            expected,
            "{counts:?}, {ratios:?}"
        );
    }
}
