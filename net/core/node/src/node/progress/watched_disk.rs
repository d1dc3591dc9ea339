//! Tracks how long disk operations have been outstanding, whichever component has submitted them.

use reeve_engine::disk::{Completion, Disk, Namespace, Operation};

/// The outstanding operations with one token.
#[derive(Debug)]
struct Outstanding {
    token: u64,
    count: usize,
    /// Ticks since the first of them was submitted or one has completed. A queue that moves is therefore never overdue.
    ticks: u64,
}

#[derive(Debug)]
pub(in crate::node) struct WatchedDisk<D> {
    pub(in crate::node) inner: D,
    /// Only a few tokens are in use at a time.
    outstanding: Vec<Outstanding>,
}

impl<D> WatchedDisk<D> {
    pub(in crate::node) fn new(inner: D) -> Self {
        let outstanding = Vec::new();
        WatchedDisk { inner, outstanding }
    }

    /// Counts a tick. Returns the token that has waited longest, and for how many ticks.
    pub(in crate::node) fn tick(&mut self) -> Option<(u64, u64)> {
        (self.outstanding.iter_mut()).for_each(|operations| operations.ticks += 1);
        let oldest = (self.outstanding.iter()).max_by_key(|operations| operations.ticks)?;
        Some((oldest.token, oldest.ticks))
    }

    fn find(&mut self, token: u64) -> Option<&mut Outstanding> {
        (self.outstanding.iter_mut()).find(|operations| operations.token == token)
    }

    fn record(&mut self, completions: &[Completion]) {
        for completion in completions {
            if let Some(operations) = self.find(completion.token) {
                operations.count = operations.count.saturating_sub(1);
                operations.ticks = 0;
            }
        }
        self.outstanding.retain(|operations| operations.count > 0);
    }
}

impl<D: Disk> Disk for WatchedDisk<D> {
    fn submit(&mut self, token: u64, operation: Operation) {
        match self.find(token) {
            Some(operations) => operations.count += 1,
            None => self.outstanding.push(Outstanding {
                token,
                count: 1,
                ticks: 0,
            }),
        }
        self.inner.submit(token, operation);
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        let before = into.len();
        self.inner.reap(into);
        self.record(&into[before..]);
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        let before = into.len();
        self.inner.wait(into);
        self.record(&into[before..]);
    }

    fn outstanding(&self) -> usize {
        self.inner.outstanding()
    }

    fn namespace(&self) -> Option<&Namespace> {
        self.inner.namespace()
    }
}
