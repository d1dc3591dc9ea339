//! Maintenance requests that run concurrently with a workload.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;

use crate::error::LabResult;
use crate::server::Server;

/// Streams a complete snapshot and returns its size in bytes.
pub(crate) fn snapshot(server: &Server) -> LabResult<u64> {
    let mut bytes = 0;
    server.client()?.call_stream(
        Method::Snapshot,
        |_| {},
        |chunk| bytes += chunk.len() as u64,
    )?;
    Ok(bytes)
}

/// Runs a physical compaction at the current revision.
pub(crate) fn compact(server: &Server) -> LabResult<()> {
    let mut client = server.client()?;
    let (_, revision) = client.count(b"x", b"")?;
    client.call(Method::Compact, |out| {
        requests::compact(out, revision, true)
    })?;
    Ok(())
}

/// The first member's database size in use, in bytes.
pub(crate) fn bytes_in_use(server: &Server) -> LabResult<f64> {
    const DB_SIZE_IN_USE: u32 = 9;
    let status = server.client()?.call(Method::Status, |_| {})?;
    Ok(responses::number_of(&status, DB_SIZE_IN_USE) as f64)
}

/// Defragments the first member.
pub(crate) fn defragment(server: &Server) -> LabResult<()> {
    server.client()?.call(Method::Defragment, |_| {})?;
    Ok(())
}

/// Repeats `work` on another thread while `load` runs. Returns the load's result and the number of repetitions.
pub(crate) fn repeat_during<T>(
    mut work: impl FnMut() -> LabResult<()> + Send,
    load: impl FnOnce() -> LabResult<T>,
) -> LabResult<(T, u64)> {
    let is_load_done = AtomicBool::new(false);
    let repetitions = AtomicU64::new(0);
    let (load_result, work_result) = std::thread::scope(|scope| {
        let worker = scope.spawn(|| {
            while !is_load_done.load(Ordering::Relaxed) {
                work()?;
                repetitions.fetch_add(1, Ordering::Relaxed);
            }
            LabResult::Ok(())
        });
        let load_result = load();
        is_load_done.store(true, Ordering::Relaxed);
        (load_result, worker.join())
    });
    if let Ok(work_result) = work_result {
        work_result?;
    }
    Ok((load_result?, repetitions.load(Ordering::Relaxed)))
}
