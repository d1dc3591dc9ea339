//! Store maintenance: checkpoints, space in the page file, and pins.
//!
//! A *write-out* is a job that writes dirty pages to the file, with or without a checkpoint. A *pin* keeps the pages of one
//! published state from being reused during a long read.

use super::store::Store;
use crate::disk::DiskError;
use crate::pages::{
    CheckpointJob, CheckpointSummary, Meta, SpaceRequest, WarmUp, WriteOutSummary, WritePlan,
};

impl Store {
    /// Starts a checkpoint of the published state. `applied` is the index and term of its last Raft entry. The job can run on any
    /// thread or in steps, and must then be passed to [`Store::finish_write_out`].
    ///
    /// Returns `None` if there is no file, a job is in progress, an earlier job has failed, or there are unpublished changes.
    #[must_use]
    pub fn begin_checkpoint(
        &mut self,
        applied: (u64, u64),
        plan: WritePlan,
    ) -> Option<CheckpointJob> {
        if !self.workspace.can_write_out() || !self.workspace.is_published() {
            return None;
        }
        let (applied_index, applied_term) = applied;
        let summary = CheckpointSummary {
            applied_index,
            applied_term,
            ..Default::default()
        };
        let mut meta = Meta {
            summary,
            has_key_prefixes: self.root.has_key_prefixes,
            has_packed_values: self.root.has_packed_values,
            has_dense_layout: self.root.has_dense_layout,
            ..Meta::default()
        };
        for (slot, tree) in meta.roots.iter_mut().zip(&self.root.trees) {
            *slot = (tree.reference, tree.level);
        }
        Some(self.workspace.begin_checkpoint(meta, plan))
    }

    /// Starts writing all dirty pages to the file, including unpublished ones, without creating a checkpoint. This bounds the
    /// memory of a very large batch, such as one revision that deletes millions of keys. Returns `None` in the same cases as
    /// [`Store::begin_checkpoint`], except that unpublished changes are allowed.
    #[must_use]
    pub fn begin_spill(&mut self, plan: WritePlan) -> Option<CheckpointJob> {
        self.workspace
            .can_write_out()
            .then(|| self.workspace.begin_spill(plan))
    }

    /// Starts writing the dirty pages that are unlikely to change again, ahead of the next checkpoint. Returns `None` in the same
    /// cases as [`Store::begin_spill`].
    #[must_use]
    pub fn begin_write_back(&mut self, plan: WritePlan) -> Option<CheckpointJob> {
        self.workspace
            .can_write_out()
            .then(|| self.workspace.begin_write_back(plan))
    }

    /// Bytes of dirty pages that [`Store::begin_write_back`] would write.
    #[must_use]
    pub fn settled_bytes(&self) -> u64 {
        self.workspace.settled_bytes()
    }

    /// Bytes of dirty pages that [`Store::begin_write_back`] would not write and that no job is writing. They wait for the next
    /// checkpoint.
    #[must_use]
    pub fn unsettled_bytes(&self) -> u64 {
        self.workspace.unsettled_bytes()
    }

    /// Releases the memory of up to `images` pages that a [`Finished`](crate::pages::Progress::Finished) job has written. Returns
    /// true once none are left. There may be tens of thousands of such pages, so releasing them all in [`Store::finish_write_out`]
    /// would stall clients.
    pub fn release_written(&mut self, job: &mut CheckpointJob, images: usize) -> bool {
        self.workspace.mark_clean_batch(job, images)
    }

    /// Completes a job that is [`Finished`](crate::pages::Progress::Finished).
    ///
    /// # Errors
    /// The job's I/O error. The file still holds the previous checkpoint, but accepts no more writes, so the node must stop.
    pub fn finish_write_out(&mut self, job: CheckpointJob) -> Result<WriteOutSummary, DiskError> {
        let summary = self.workspace.finish_write_out(job)?;
        // Fill in the checksums of the root pages now. Otherwise the checksum of an unchanged tree's root would have to be looked
        // up in the records of ever older write-outs.
        for tree in &mut self.root.trees {
            tree.reference = self.workspace.with_checksum(&tree.reference);
        }
        self.workspace.unpin();
        Ok(summary)
    }

    /// The older of the two checkpoints in the file. The WAL must be retained from its index on.
    #[must_use]
    pub fn oldest_checkpoint(&self) -> CheckpointSummary {
        self.workspace.oldest_checkpoint()
    }

    /// The newest checkpoint in the file.
    #[must_use]
    pub fn newest_checkpoint(&self) -> CheckpointSummary {
        self.workspace.newest_checkpoint()
    }

    /// The space to allocate in the file now, if free space is low. Call this after each batch, and whenever an operation fails
    /// with [`PageAccessError::NoSpace`](crate::pages::PageAccessError::NoSpace). That error is final only if this returns `None`
    /// or the allocation fails.
    #[must_use]
    pub fn space_wanted(&self) -> Option<SpaceRequest> {
        self.workspace.space_wanted()
    }

    /// The space to allocate for `pages` more contiguous pages at the end of the file. Returns `None` if the file has reached its
    /// maximum size.
    #[must_use]
    pub fn space_for(&self, pages: u64) -> Option<SpaceRequest> {
        self.workspace.space_for(pages)
    }

    /// Records that an allocation failed. From now on the store requests small amounts, and searches the whole file for contiguous
    /// free pages. Returns whether an allocation had failed before.
    pub fn space_refused(&mut self) -> bool {
        self.workspace.space_refused()
    }

    /// Whether an allocation has ever failed.
    #[must_use]
    pub fn was_refused_space(&self) -> bool {
        self.workspace.was_refused_space()
    }

    /// The number of pages available without growing the file.
    #[must_use]
    pub fn free_pages(&self) -> u64 {
        self.workspace.free_pages()
    }

    /// The number of contiguous free pages at the end of the file.
    #[must_use]
    pub fn free_pages_at_end(&self) -> u64 {
        self.workspace.free_pages_at_end()
    }

    /// The number of pages reserved for operations that free space.
    #[must_use]
    pub fn reserve_pages(&self) -> u64 {
        self.workspace.reserve_pages()
    }

    /// Frees the page buffers that are kept for reuse.
    pub fn release_buffers(&mut self) {
        self.workspace.release_buffers();
    }

    /// Whether a run of contiguous pages could be allocated now for each of these lengths.
    pub fn has_runs(&mut self, lengths: &[u32]) -> bool {
        self.workspace.has_runs(lengths)
    }

    /// Records that the requested space has been allocated.
    pub fn space_granted(&mut self, request: SpaceRequest) {
        self.workspace.space_granted(request);
    }

    /// Sets whether the lowest free pages are allocated first, so that the end of the file becomes free.
    pub fn prefer_low_pages(&mut self, prefer: bool) {
        self.workspace.prefer_low_pages(prefer);
    }

    /// Whether the file is significantly longer than its used pages require.
    #[must_use]
    pub fn is_fragmented(&self) -> bool {
        self.workspace.is_fragmented()
    }

    /// Releases the free pages at the end of the file, except for the usual headroom. Returns the length to truncate the file to,
    /// if it shrinks. No allocation may be in flight.
    #[must_use]
    pub fn shrink_file(&mut self) -> Option<u64> {
        self.workspace.shrink_file()
    }

    /// Whether insertions are refused because only the reserve is left.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.workspace.is_short_of_space()
    }

    /// The allocated size of the file.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.workspace.file_bytes()
    }

    /// The size of the file up to the highest page ever used, including the free pages below it.
    #[must_use]
    pub fn occupied_bytes(&self) -> u64 {
        self.workspace.occupied_bytes()
    }

    /// Bytes of the file that the working root uses.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.workspace.used_bytes()
    }

    /// Plans to read the pages of the newest checkpoint into the page cache. Returns `None` if they do not fit.
    #[must_use]
    pub fn warm_up(&self) -> Option<WarmUp> {
        self.workspace.warm_up()
    }

    /// Reclaims another batch of pages that no reader can see any more. The end of a long read can release any number of such
    /// pages. Returns true if more remain, which cannot be reused until this or [`Store::publish`] is called again.
    pub fn collect(&mut self) -> bool {
        if self.workspace.is_collecting() {
            self.workspace.collect();
        }
        self.workspace.is_collecting()
    }

    /// Like [`Store::collect`], but also reclaims pages that were freed just now, unless a reader is using them. It is meant for a
    /// caller that is waiting for free pages.
    pub fn catch_up(&mut self) {
        self.workspace.catch_up();
    }

    /// Bytes of pages that are no longer part of the working root but are kept for readers and pins.
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        self.workspace.limbo().bytes()
    }

    /// Aborts the revocable pins that keep pages from being reused, for a caller whose disk is full.
    pub fn revoke_pins(&mut self) {
        self.workspace.revoke_pins(Default::default());
    }
}
