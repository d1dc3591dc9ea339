//! Runs blocking requests to several peers at once.

/// Calls `work` for each item on a thread of its own, and returns the results in order. Blocks. A simulated process has no threads,
/// and takes the items in turn.
pub(crate) fn map<I: Sync, T: Send>(items: &[I], work: impl Fn(&I) -> T + Sync) -> Vec<T> {
    if super::simulation::host().is_some() {
        return items.iter().map(work).collect();
    }

    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| work(item))));
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
