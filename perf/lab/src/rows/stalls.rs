//! Rows 8 and 15: tail latency at a moderate put rate, with and without concurrent maintenance.

use std::time::{Duration, Instant};

use reeve_bench::result::RunResult;

use crate::error::{LabError, LabResult};
use crate::generator::operation;
use crate::maintenance::{compact, defragment, repeat_during, snapshot};
use crate::measure::{Figure, Lab, figure};
use crate::server::{Kind, Server, Setup};

/// Puts per second.
const RATE: u64 = 2_000;
/// Value size for the history that row 8 compacts.
const LARGE_VALUE_BYTES: u64 = 16 << 10;
/// Value size for row 15. Small values produce many revisions, as in a typical store.
pub(super) const SMALL_VALUE_BYTES: u64 = 1 << 10;

fn load(lab: &Lab, server: &Server) -> LabResult<RunResult> {
    let seconds = lab.scale.stall_seconds;
    let workload =
        format!("put --conns 20 --rate {RATE} --duration {seconds}s --key-order zipfian");
    lab.generator.run(server, &workload)
}

fn figures_of(name: &str, result: &RunResult) -> LabResult<Vec<Figure>> {
    let puts = operation(result, "put")?;
    Ok(vec![
        figure(&format!("{name}: p99.9 ms"), puts.latency_us.p999 / 1e3),
        figure(
            &format!("{name}: longest put ms"),
            puts.latency_us.max / 1e3,
        ),
        figure(
            &format!("{name}: longest time without a response ms"),
            result.longest_stall_ms,
        ),
    ])
}

/// A `--snapshot-count` that no run reaches.
const UNREACHABLE_SNAPSHOT_COUNT: &str = "1000000000";

/// Row 8: put latency during maintenance. By default etcd takes a Raft snapshot every 10,000 entries (`--snapshot-count`), which is
/// every 5 s at this rate. The first phase disables those snapshots, and the second uses the default flags. Reeve behaves the same
/// in both phases: under load it starts checkpoints on WAL growth or dirty pages. Unsupported operations are reported after the rest
/// has been measured.
pub(super) fn stalls(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let without_raft_snapshots = Setup {
        flags: vec!["--snapshot-count".into(), UNREACHABLE_SNAPSHOT_COUNT.into()],
        ..Setup::default()
    };
    let (snapshots, defragmentation) = {
        let server = lab.server_with(kind, without_raft_snapshots, None)?;
        figures.extend(figures_of(
            "etcd's Raft snapshots off",
            &load(lab, &server)?,
        )?);
        // Probe for support while the store is small, to avoid a one-minute run for a request that fails.
        (snapshot(&server), defragment(&server))
    };
    let server = lab.server(kind)?;
    figures.extend(figures_of("no maintenance", &load(lab, &server)?)?);
    write_history(lab, &server, LARGE_VALUE_BYTES, 1_000)?;
    let mut unsupported = Vec::new();
    let mut record =
        |outcome: LabResult<()>| unsupported.extend(outcome.err().map(|e| e.to_string()));
    record(snapshots.and_then(|_| during_snapshots(lab, &server, figures)));
    record(once_during_load(
        lab,
        &server,
        "compaction",
        figures,
        || compact(&server),
    ));
    record(defragmentation.and_then(|()| {
        once_during_load(lab, &server, "defragmentation", figures, || {
            defragment(&server)
        })
    }));
    if unsupported.is_empty() {
        Ok(())
    } else {
        Err(LabError::Unsupported(unsupported.join("; ")))
    }
}

fn during_snapshots(lab: &Lab, server: &Server, figures: &mut Vec<Figure>) -> LabResult<()> {
    let (result, times) = repeat_during(|| snapshot(server).map(drop), || load(lab, server))?;
    figures.extend(figures_of("during snapshot save", &result)?);
    figures.push(figure("snapshots saved", times as f64));
    Ok(())
}

/// Measures the workload while `work` runs once.
fn once_during_load(
    lab: &Lab,
    server: &Server,
    name: &str,
    figures: &mut Vec<Figure>,
    mut work: impl FnMut() -> LabResult<()> + Send,
) -> LabResult<()> {
    let mut took = None;
    let once = || {
        if took.is_some() {
            std::thread::sleep(Duration::from_millis(20));
            return Ok(());
        }
        // Let the load become steady first.
        std::thread::sleep(Duration::from_secs(1));
        let started_at = Instant::now();
        work()?;
        took = Some(started_at.elapsed().as_secs_f64());
        Ok(())
    };
    let (result, _) = repeat_during(once, || load(lab, server))?;
    figures.extend(figures_of(&format!("during {name}"), &result)?);
    figures.extend(took.map(|took| figure(&format!("{name} took s"), took)));
    Ok(())
}

/// Row 15: put latency while many small values are compacted.
pub(super) fn during_compaction(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let server = lab.server(kind)?;
    write_history(lab, &server, SMALL_VALUE_BYTES, 100_000)?;
    let baseline = load(lab, &server)?;
    figures.extend(figures_of("no maintenance", &baseline)?);
    once_during_load(lab, &server, "compaction", figures, || compact(&server))
}

/// Overwrites `keys` keys with `value`-byte values until the history reaches the configured size.
fn write_history(lab: &Lab, server: &Server, value: u64, keys: u64) -> LabResult<()> {
    let total = (lab.scale.garbage_bytes / value).max(100);
    let workload = format!(
        "put --conns 10 --clients 100 --total {total} --val-size {value} \
         --key-space-size {keys} --key-prefix garbage/"
    );
    lab.generator.run(server, &workload).map(drop)
}
