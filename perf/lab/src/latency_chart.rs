//! The charts of latency over load, and the host's own pauses, which no server's tail latency can beat.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use reeve_bench::files::to_json;
use reeve_bench::report::number::number;
use serde::{Deserialize, Serialize};

use crate::error::{LabError, LabResult};
use crate::lab::{Lab, Product};
use crate::{command, disk_settle, files, print_line};

const LOAD: &str = "--rate 1000,2000,5000,10000,20000 --compact-every 5s --rounds 3";
const QUICK_LOAD: &str = "--rate 50,100 --compact-every 1s --duration 1s --key-space-size 100";

/// The exit code of `versus` if Reeve missed some rate, which is a result too.
const MISSED_RATE: i32 = 5;

const SVG: &str = "latency.svg";
const FIGURES: &str = "latency.json";
/// Written last, so that it marks a complete measurement.
const CONDITIONS: &str = "chart.json";

#[derive(Serialize, Deserialize)]
struct Conditions {
    command: String,
    /// The p50, p99 and p99.9 of [`synced_writes`].
    synced_write_ms: [f64; 3],
}

pub(crate) struct Chart {
    /// Its directory within a run's.
    name: &'static str,
    /// Its line in the page's template.
    pub(crate) variable: &'static str,
    /// The arguments of `reeve-bench`, without the rates.
    versus: &'static str,
}

pub(crate) const ALL: [Chart; 2] = [
    Chart {
        name: "zones",
        variable: "$zones_chart",
        versus: "versus --rtt 2ms ycsb a --conns 12",
    },
    Chart {
        name: "latency",
        variable: "$latency_chart",
        versus: "versus ycsb a --conns 12",
    },
];

impl Chart {
    /// Measures the chart into the directory of a run, unless it is already there.
    pub(crate) fn measure(&self, lab: &Lab, run: &Path) -> LabResult<()> {
        let directory = &run.join(self.name);
        if directory.join(CONDITIONS).exists() {
            return Ok(());
        }
        let (load, writes) = if lab.is_quick {
            (QUICK_LOAD, 1000)
        } else {
            (LOAD, 10_000)
        };
        let arguments = format!("{} {load}", self.versus);
        print_line(format!(
            "measuring the host's pauses, and then reeve-bench {arguments}"
        ));
        fs::create_dir_all(directory).map_err(LabError::file(directory))?;
        disk_settle::wait(&lab.data)?;

        let synced_write_ms = thread::scope(|scope| {
            let writer = scope.spawn(|| synced_writes(&lab.data, writes));
            // Some hosts pause only while a core and the disk are both busy. A spin hint would yield the core to the hypervisor.
            while !std::hint::black_box(writer.is_finished()) {}
            writer
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
        .map_err(LabError::file(&lab.data))?;

        let scratch = files::temporary_directory(&lab.data)?;
        let status = command::new(&lab.generator, &arguments)
            .args(["--svg", SVG, "--json", FIGURES, "--etcd"])
            .arg(lab.binary(Product::Etcd)?)
            .arg("--reeve")
            .arg(lab.binary(Product::Reeve)?)
            .current_dir(&scratch)
            .status()
            .map_err(LabError::file(&lab.generator))?;
        if !matches!(status.code(), Some(0 | MISSED_RATE)) {
            return Err(LabError::Command(format!("reeve-bench ended ({status})")));
        }

        // The full results have megabytes of time series, and this host's paths.
        let results: serde_json::Value = files::read_json(&scratch.path().join(FIGURES))?;
        let points = results["benchmarks"].as_array().into_iter().flatten().map(|point| {
        serde_json::json!({"rate": point["rate"], "etcd": point["summary"][0], "reeve": point["summary"][1]})
    });
        files::write(&directory.join(FIGURES), &to_json(&Vec::from_iter(points))?)?;
        files::write(
            &directory.join(SVG),
            &files::read(&scratch.path().join(SVG))?,
        )?;

        let conditions = Conditions {
            command: arguments,
            synced_write_ms,
        };
        files::write(&directory.join(CONDITIONS), &to_json(&conditions)?)
    }

    /// The chart of a run and its conditions. `link` is the path from the page to the run's directory.
    pub(crate) fn markdown(&self, run: &Path, link: &str) -> LabResult<String> {
        let (directory, link) = (run.join(self.name), format!("{link}/{}", self.name));
        let Conditions {
            command,
            synced_write_ms,
        } = files::read_json(&directory.join(CONDITIONS))?;
        let [p50, p99, p999] = synced_write_ms.map(number);
        Ok(format!(
            "![Latency over load for etcd and Reeve]({link}/{SVG})\n\n\
         The tails include the host's own pauses. Without any server, 1,000 fsynced writes per second next to one busy core took \
         {p50} ms at p50,\n{p99} ms at p99 and {p999} ms at p99.9.\n\n\
         The [figures]({link}/{FIGURES}) come from `reeve-bench {command}`."
        ))
    }
}

/// A minimal log: each millisecond a write is due, and all due writes share one overwrite of 4 KiB and its fsync.
fn synced_writes(directory: &Path, writes: usize) -> io::Result<[f64; 3]> {
    let file = tempfile::tempfile_in(directory)?;
    let commit = || {
        file.write_all_at(&[1; 4096], 0)
            .and_then(|()| file.sync_data())
    };
    commit()?;

    let start = Instant::now();
    let due = |write: usize| start + Duration::from_millis(write as u64);
    let mut latencies = Vec::new();
    while latencies.len() < writes {
        thread::sleep(due(latencies.len()).saturating_duration_since(Instant::now()));
        let batch = latencies.len()..=start.elapsed().as_millis() as usize;
        commit()?;
        latencies.extend(batch.map(|write| due(write).elapsed()));
    }

    latencies.sort_unstable();
    Ok([500, 990, 999]
        .map(|permille| latencies[latencies.len() * permille / 1000].as_secs_f64() * 1e3))
}
