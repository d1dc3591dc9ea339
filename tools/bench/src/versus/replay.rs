//! `reeve-bench versus replay`: replays a trace on etcd and on Reeve, at the requested speed and then as fast as possible.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::Serialize;

use super::options::VersusOptions;
use super::testbed::Testbed;
use crate::arguments::default_run_options;
use crate::clock::nanos;
use crate::cluster::temporary_directory;
use crate::error::{BenchResult, check_stop};
use crate::files::{check_writable, publish_document};
use crate::replay::{
    Column, Destination, Fidelity, Playback, Repetition, ReplayOptions, Report, Script,
};
use crate::report::printer;
use crate::trace::copy_changes;
use crate::verdict::Verdict;

const DEFAULT_REPORT: &str = "replay.html";

#[derive(Serialize)]
struct Json<'a> {
    replayed_to_recorded_cpu: Fidelity,
    #[serde(flatten)]
    report: &'a Report<'a>,
}

pub(super) fn run(
    options: &VersusOptions,
    replay: &ReplayOptions,
    capacity_duration: Duration,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Verdict> {
    replay.thresholds.validate_for_comparison()?;
    let page = options.html.as_deref().unwrap_or(Path::new(DEFAULT_REPORT));
    check_writable(page)?;
    let script = Script::read(replay, true, options.members.into(), stop)?;
    let testbed = Testbed::new(options, stop)?;
    let repetition = Repetition {
        changes: testbed.directory.path().join("changes"),
        duration: if script.has_writes() {
            nanos(capacity_duration)
        } else {
            0
        },
    };
    copy_changes(&replay.trace, &repetition.changes, stop)?;
    printer::line(script.description());

    let mut report = Report {
        trace: &script,
        servers: Vec::new(),
        tls: options.tls,
    };
    for (side, binary) in testbed.binaries.iter().enumerate() {
        report.servers.push(Column {
            name: binary.name.clone(),
            run: replay_on(&testbed, side, &script, None, stop)?,
            full_speed: None,
        });
    }
    // The first replays keep their results if one of these cannot start.
    let repeated: BenchResult<()> = (0..2).try_for_each(|side| {
        let run = replay_on(&testbed, side, &script, Some(&repetition), stop)?;
        report.servers[side].full_speed = Some(run);
        Ok(())
    });

    let verdict = report.verdict(&options.ratios, repeated.err());
    let mut document = report.document(verdict.clone(), testbed.conditions());
    document
        .warnings
        .extend(options.ratios.unchecked(|measure| report.ratio(measure)));
    document.alerts.extend(testbed.warning.clone());
    publish_document(&document, Some(page))?;
    testbed.write_json(
        &verdict,
        Json {
            replayed_to_recorded_cpu: report.fidelity(),
            report: &report,
        },
    )?;
    Ok(verdict)
}

/// Each replay gets a new cluster, which has the host to itself.
fn replay_on(
    testbed: &Testbed<'_>,
    side: usize,
    script: &Script,
    repetition: Option<&Repetition>,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Playback> {
    check_stop(stop)?;
    let speed = repetition.map_or(script.options.speed, |_| f64::INFINITY);
    let pace = if speed.is_finite() {
        format!("for {:.0} s", script.duration(speed).as_secs_f64())
    } else {
        "at full speed".to_owned()
    };
    let name = &testbed.binaries[side].name;
    printer::line(format!("{name}: loading the keys, then replaying {pace}"));

    let directory = temporary_directory(testbed.directory.path())?;
    let cluster = testbed.start(side, directory.path(), &script.server_flags(), stop)?;
    let mut run = default_run_options()?;
    cluster.set_target(&mut run.target);
    let mut destination = Destination::connect(&run)?;
    destination.repetition = repetition.cloned();

    let replay = || destination.replay(script, speed, &mut (), stop);
    // The reported latencies are those of the first replay.
    match repetition {
        None => testbed.measure(side, replay),
        Some(_) => replay(),
    }
}
