//! `reeve-bench versus WORKLOAD`: at fixed rates, at each server's limit, or at each server's highest rate within a latency.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use reeve_cli::counted;

use super::load::{Load, find_clients, find_rate};
use super::options::VersusOptions;
use super::testbed::{Contender, Testbed};
use crate::campaign::validate;
use crate::cluster::temporary_directory;
use crate::error::{BenchResult, check_stop};
use crate::files::{check_writable, write};
use crate::mix_warnings::warn_of_ignored_settings;
use crate::options::{RunOptions, Workload};
use crate::report::charts;
use crate::report::comparison::Report;
use crate::rounds::run_rounds;
use crate::summary::{Case, FirstServer, Goal};
use crate::verdict::Verdict;

const DEFAULT_REPORT: &str = "versus.html";

pub(super) fn run(
    options: &VersusOptions,
    workload: &Workload,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Verdict> {
    options.thresholds.validate_for_comparison()?;
    let page = options.html.as_deref().unwrap_or(Path::new(DEFAULT_REPORT));
    check_writable(page)?;
    let name = validate(workload)?.name;
    let notes = warn_of_ignored_settings(workload)?;

    let testbed = Testbed::new(options, stop)?;
    let run = workload.run_options();
    let mut cases = match run.search_p99 {
        Some(limit) => vec![within_latency(&testbed, workload, limit, stop)?],
        None if run.rate.0.is_empty() => vec![at_limits(&testbed, workload, stop)?],
        None => at_rates(&testbed, workload, stop)?,
    };
    check_stop(stop)?;
    for case in &mut cases {
        case.name = case
            .rate
            .map_or(name.clone(), |rate| format!("at {rate}/s"));
        case.command.clone_from(&name);
    }

    let mut report = testbed.report(&name, &cases);
    report.notes = notes;
    report.conditions.push(describe_load(&report, options, run));
    report.judge(&options.thresholds, &options.ratios);
    testbed.publish(&report, Some(page))?;
    if let Some(path) = &options.svg {
        let captions = [
            &report.conditions[..],
            &report.alerts,
            &report.bottlenecks(),
            &report.overloads(),
        ]
        .concat();
        write(
            path,
            &charts::standalone(&report.latency_chart(), &captions),
        )?;
    }
    Ok(report.verdict)
}

fn describe_load(report: &Report<'_>, options: &VersusOptions, run: &RunOptions) -> String {
    let mut text = report.load();

    // Without a delay, it matters little which member gets a request.
    if options.rtt.is_some() {
        let connections = if options.has_conns {
            Some(run.conns)
        } else {
            run.clients
        };
        let members = usize::from(options.members);
        text += &match connections.unwrap_or(members).min(members) {
            used if used == 1 || run.target.target_leader => ", only to the leader".to_owned(),
            used if used == members => ", spread over all members".to_owned(),
            used => format!(", to the leader and {}", counted(used - 1, "follower")),
        };
    }

    text.extend(
        run.compact_every
            .map(|interval| format!(", compaction every {interval:?}")),
    );
    text
}

fn within_latency(
    testbed: &Testbed<'_>,
    workload: &Workload,
    limit: Duration,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Case> {
    // The search starts its own clusters, and an etcd that cannot start must not count as one that lost.
    testbed
        .start(
            0,
            temporary_directory(testbed.directory.path())?.path(),
            &[],
            stop,
        )
        .map(drop)?;

    let search = |side| find_rate(testbed, side, workload, limit, stop);
    Ok(Case {
        goal: Goal::HighestRate {
            limit_p99_us: limit.as_secs_f64() * 1e6,
        },
        ..run_rounds(
            testbed.options.rounds.into(),
            testbed.names(),
            FirstServer::MayFail,
            search,
        )?
    })
}

fn at_limits(
    testbed: &Testbed<'_>,
    workload: &Workload,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Case> {
    let etcd = find_clients(testbed, 0, workload, stop)?;
    let reeve = find_clients(testbed, 1, workload, stop)?;

    let contenders = testbed.prepare([0, 1], workload, stop)?;
    Ok(Case {
        goal: Goal::Limits([etcd.1, reeve.1]),
        ..measure(testbed, &contenders, [etcd.0, reeve.0], stop)?
    })
}

/// Fails only if the first rate cannot start.
fn at_rates(
    testbed: &Testbed<'_>,
    workload: &Workload,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Vec<Case>> {
    let mut cases = Vec::new();
    let mut healthy = None;
    for &rate in &workload.run_options().rate.0 {
        let contenders = healthy
            .take()
            .map_or_else(|| testbed.prepare([0, 1], workload, stop), Ok);
        let outcome = contenders.and_then(|contenders| {
            let case = measure(testbed, &contenders, [Load::Rate(rate); 2], stop)?;
            // A failure can outlast its rate, as a NOSPACE alarm or a crash does, so the next rate gets new clusters.
            healthy = case.failures.is_empty().then_some(contenders);
            Ok(case)
        });
        check_stop(stop)?;

        let case = match outcome {
            Err(error) if cases.is_empty() => return Err(error),
            outcome => outcome.unwrap_or_else(Case::failed),
        };
        cases.push(Case {
            rate: Some(rate),
            ..case
        });
    }
    Ok(cases)
}

fn measure(
    testbed: &Testbed<'_>,
    contenders: &[Contender; 2],
    loads: [Load; 2],
    stop: &Arc<AtomicBool>,
) -> BenchResult<Case> {
    run_rounds(
        testbed.options.rounds.into(),
        testbed.names(),
        FirstServer::MayFail,
        |side| {
            let adjust = |run: &mut RunOptions| loads[side].apply(testbed.options, run);
            testbed.measure(side, || contenders[side].side.run(adjust, stop))
        },
    )
}
