//! What keeps a store going: checkpoints, room in the file, pins.

use super::store::Store;
use crate::disk::DiskError;
use crate::pages::{
    CheckpointJob, CheckpointSummary, Meta, PinInfo, SpaceRequest, WriteOutSummary, WritePlan, lock,
};

impl Store {
    /// Begins a checkpoint of the published state. `applied` is index and term of the last log entry in it.
    /// The job runs on any thread, or in steps; give it back to [`Store::finish_write_out`].
    ///
    /// `None` if there is no file, a job is under way, an earlier one has failed, or there are
    /// changes that are not published.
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
            has_stems: self.root.has_stems,
            has_packed_values: self.root.has_packed_values,
            ..Meta::default()
        };
        for (place, tree) in meta.roots.iter_mut().zip(&self.root.trees) {
            *place = (tree.reference, tree.level);
        }
        Some(self.workspace.begin_checkpoint(meta, plan))
    }

    /// Begins to write all changed pages to the file, also unpublished ones, without making a checkpoint:
    /// a batch that changes more than memory holds (one revision that deletes millions of keys) is
    /// written out like this while it grows. `None` as for [`Store::begin_checkpoint`], but for changes.
    #[must_use]
    pub fn begin_spill(&mut self, plan: WritePlan) -> Option<CheckpointJob> {
        self.workspace
            .can_write_out()
            .then(|| self.workspace.begin_spill(plan))
    }

    /// Begins to write pages that will hardly change again in advance of the next checkpoint. `None` as for
    /// [`Store::begin_spill`].
    #[must_use]
    pub fn begin_advance(&mut self, plan: WritePlan) -> Option<CheckpointJob> {
        self.workspace
            .can_write_out()
            .then(|| self.workspace.begin_advance(plan))
    }

    /// Bytes of changed pages that [`Store::begin_advance`] would write.
    #[must_use]
    pub fn settled_bytes(&self) -> u64 {
        self.workspace.settled_bytes()
    }

    /// Bytes of the other changed pages that are not being written: they wait for a checkpoint.
    #[must_use]
    pub fn unsettled_bytes(&self) -> u64 {
        self.workspace.unsettled_bytes()
    }

    /// Takes back up to `images` of the page images that a [`Finished`](crate::pages::Progress::Finished) job has written. True
    /// when all are taken back; then [`Store::finish_write_out`] has little to do. There may be tens of thousands of them, and
    /// clients wait meanwhile.
    pub fn release_written(&mut self, job: &mut CheckpointJob, images: usize) -> bool {
        self.workspace.clean_some(job, images)
    }

    /// Takes back a job that is [`Finished`](crate::pages::Progress::Finished).
    ///
    /// # Errors
    /// What made it fail. The file still holds the checkpoint before, but nothing more will be written to
    /// it: the node must stop.
    pub fn finish_write_out(&mut self, job: CheckpointJob) -> Result<WriteOutSummary, DiskError> {
        let summary = self.workspace.finish_write_out(job)?;
        // Otherwise the root of a tree at rest would have to be looked for among ever older write-outs.
        for tree in &mut self.root.trees {
            tree.reference = self.workspace.completed(&tree.reference);
        }
        self.workspace.rest();
        Ok(summary)
    }

    /// The older of the two checkpoints in the file: the log must be kept from its index on.
    #[must_use]
    pub fn oldest_checkpoint(&self) -> CheckpointSummary {
        self.workspace.oldest_checkpoint()
    }

    /// The newest checkpoint in the file.
    #[must_use]
    pub fn newest_checkpoint(&self) -> CheckpointSummary {
        self.workspace.newest_checkpoint()
    }

    /// What to have allocated in the file now, if room runs low. Ask after each batch, and whenever an
    /// operation stops with [`Stop::NoSpace`](crate::pages::Stop::NoSpace), which is final only if this answers `None` or the disk refuses.
    #[must_use]
    pub fn space_wanted(&self) -> Option<SpaceRequest> {
        self.workspace.space_wanted()
    }

    /// What to have allocated to have room for so many pages more at the end of the file, side by side. `None` if the file is as
    /// long as it can become.
    #[must_use]
    pub fn space_for(&self, pages: u64) -> Option<SpaceRequest> {
        self.workspace.space_for(pages)
    }

    /// The disk has refused a request: from now on it is asked for little at a time, and free pages that lie side by side are
    /// looked for everywhere. Answers whether it had refused before.
    pub fn space_refused(&mut self) -> bool {
        self.workspace.space_refused()
    }

    /// Whether the disk has ever refused a request.
    #[must_use]
    pub fn was_refused_space(&self) -> bool {
        self.workspace.was_refused_space()
    }

    /// Pages that can be taken without making the file longer.
    #[must_use]
    pub fn free_pages(&self) -> u64 {
        self.workspace.free_pages()
    }

    /// Those of them that lie side by side at the end of the file.
    #[must_use]
    pub fn free_pages_at_end(&self) -> u64 {
        self.workspace.free_pages_at_end()
    }

    /// Pages that are kept for what frees space.
    #[must_use]
    pub fn reserve_pages(&self) -> u64 {
        self.workspace.reserve_pages()
    }

    /// Whether values of so many pages each find adjacent ones now, all of them.
    pub fn has_runs(&mut self, lengths: &[u32]) -> bool {
        self.workspace.has_runs(lengths)
    }

    /// The request has been met.
    pub fn space_granted(&mut self, request: SpaceRequest) {
        self.workspace.space_granted(request);
    }

    /// Whether the lowest free pages are taken first, so that the end of the file becomes free.
    pub fn prefer_low_pages(&mut self, prefer: bool) {
        self.workspace.prefer_low_pages(prefer);
    }

    /// Whether the file is clearly longer than what is in use needs.
    #[must_use]
    pub fn is_scattered(&self) -> bool {
        self.workspace.is_scattered()
    }

    /// Gives up the free end of the file, but for the room that is kept. Answers the length that the file is to be given, if
    /// it becomes shorter; whoever had space allocated must have been answered.
    #[must_use]
    pub fn cut_file(&mut self) -> Option<u64> {
        self.workspace.cut_file()
    }

    /// Whether insertions are refused because only the reserve is left.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.workspace.is_short_of_space()
    }

    /// Bytes of the file as far as it is allocated.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.workspace.file_bytes()
    }

    /// Bytes of the file up to the last page that was ever given out: pages that are in use, and free ones between them.
    #[must_use]
    pub fn occupied_bytes(&self) -> u64 {
        self.workspace.occupied_bytes()
    }

    /// Bytes of the file that the working root uses.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.workspace.used_bytes()
    }

    /// All pins, oldest first, with the bytes that each alone keeps.
    #[must_use]
    pub fn pins(&self) -> Vec<PinInfo> {
        let limbo = self.workspace.limbo();
        lock(self.workspace.pins()).list(|stamp| limbo.bytes_of_pin(stamp))
    }

    /// Takes back more of the pages that nobody can see any more: a long read lets go of any number of them at once. True if
    /// there are still more; they are of no use until this, or [`Store::publish`], is called again.
    pub fn collect(&mut self) -> bool {
        if self.workspace.is_collecting() {
            self.workspace.collect();
        }
        self.workspace.is_collecting()
    }

    /// Takes back also what was freed moments ago, as far as no reader is at it: for who waits for free pages.
    pub fn catch_up(&mut self) {
        self.workspace.catch_up();
    }

    /// Bytes of pages that are no longer part of the working root but are kept for readers and pins.
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        self.workspace.limbo().bytes()
    }

    /// Ends a pin: no view of it is given out any more, and what it keeps is reused once the views
    /// that exist are gone. False if there is no such pin.
    pub fn abort_pin(&mut self, id: u64) -> bool {
        self.workspace.abort_pin(id)
    }
}
