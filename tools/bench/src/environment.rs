//! Describes the host of a run.

use std::fs::{self, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use procfs_core::{CpuInfo, FromRead as _, Meminfo};
use serde::{Deserialize, Serialize};

use super::clock::{micros, nanos};
use super::error::{BenchError, BenchResult};
use super::meter::{histogram, record};

/// The host properties needed to interpret a result.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Environment {
    /// Processor model.
    pub processor: String,
    /// Processors online.
    pub processors: usize,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Kernel release.
    pub kernel: String,
    /// Version of the generator.
    pub generator: String,
    /// The disk's fsync latency, if it was measured.
    pub flush: Option<FlushProbe>,
}

/// Latency of a 4 KiB write plus fdatasync, in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FlushProbe {
    /// Median on a growing file.
    pub growing_p50_us: f64,
    /// 99th percentile on a growing file.
    pub growing_p99_us: f64,
    /// Median when overwriting written blocks.
    pub overwrite_p50_us: f64,
    /// 99th percentile when overwriting written blocks.
    pub overwrite_p99_us: f64,
}

impl Environment {
    /// Reads the host's properties and, if `probe_directory` is set, measures the fsync latency there.
    ///
    /// # Errors
    /// [`BenchError::Local`] if the probe cannot write to that directory.
    pub fn read(probe_directory: Option<&Path>) -> BenchResult<Self> {
        let processors = CpuInfo::from_file("/proc/cpuinfo").ok();
        let model = processors.as_ref().and_then(|all| all.model_name(0));
        let flush = probe_directory.map(probe_fsync).transpose();
        Ok(Self {
            processor: model.unwrap_or("unknown").to_owned(),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: Meminfo::from_file("/proc/meminfo").map_or(0, |memory| memory.mem_total),
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease")
                .unwrap_or_default()
                .trim()
                .to_owned(),
            generator: env!("CARGO_PKG_VERSION").to_owned(),
            flush: flush.map_err(BenchError::local("disk probe"))?,
        })
    }
}

/// Writes and fsyncs 4 KiB blocks, first appending and then overwriting. Each phase ends after 400 writes or 500 ms.
fn probe_fsync(directory: &Path) -> io::Result<FlushProbe> {
    let path = directory.join(format!("reeve-bench-probe-{}", std::process::id()));
    let result = probe_file(&path);
    fs::remove_file(&path)?;
    let (growing, overwrite) = result?;
    let at = |histogram: &Histogram<u64>, quantile| micros(histogram.value_at_quantile(quantile));
    Ok(FlushProbe {
        growing_p50_us: at(&growing, 0.5),
        growing_p99_us: at(&growing, 0.99),
        overwrite_p50_us: at(&overwrite, 0.5),
        overwrite_p99_us: at(&overwrite, 0.99),
    })
}

fn probe_file(path: &Path) -> io::Result<(Histogram<u64>, Histogram<u64>)> {
    let mut file = OpenOptions::new().create_new(true).write(true).open(path)?;
    let growing = probe_writes(&mut file, u64::MAX)?;
    file.seek(SeekFrom::Start(0))?;
    let overwrite = probe_writes(&mut file, growing.len())?;
    Ok((growing, overwrite))
}

fn probe_writes(file: &mut fs::File, limit: u64) -> io::Result<Histogram<u64>> {
    let block = [7; 4096];
    let mut times = histogram();
    let started_at = Instant::now();
    while times.len() < limit.min(400) && started_at.elapsed() < Duration::from_millis(500) {
        let before = Instant::now();
        file.write_all(&block)?;
        file.sync_data()?;
        record(&mut times, nanos(before.elapsed()));
    }
    Ok(times)
}
