//! Schedules the range delete that runs in the background.

use super::{Node, Turn};
use crate::apply::Pause;
use crate::{BackgroundDeleteOptions, NodeError};
use reeve_engine::disk::Disk;

/// The memory for the watch events that wait for a background delete. Beyond it, watchers read them from the store.
const MAX_DELAYED_EVENT_BYTES: usize = 4 << 20;

impl<D: Disk> Node<D> {
    /// Sets whether large range deletes that start from now on run in the background, so that requests for other keys need not wait
    /// for them. The default is `None`, which disables this.
    ///
    /// During such a delete, published roots have a [`RangeTombstone`](reeve_engine::btree::RangeTombstone), and are not reported in
    /// [`Turn::published`]. The results of later commands can be returned before that of the delete.
    pub fn delete_in_background(&mut self, options: Option<BackgroundDeleteOptions>) {
        self.background_deletes = options;
    }

    /// The first revision whose watch events wait for a background delete, if any.
    #[must_use]
    pub fn first_delayed_revision(&self) -> Option<i64> {
        self.pipeline
            .delays_events()
            .then_some(self.published_revision + 1)
    }

    /// The options for a delete that starts now. The replay at startup stays sequential, because no client waits for its entries.
    pub(super) fn background_delete_options(&self) -> Option<BackgroundDeleteOptions> {
        self.background_deletes
            .filter(|_| self.state().applied_index >= self.recovered_index)
    }

    /// The dirty bytes at which pages are written out although no checkpoint is possible. A background delete must stay well below
    /// the limit at which all applying pauses.
    pub(super) fn spill_threshold(&self) -> u64 {
        let options = &self.options.checkpoints;
        if self.pipeline.has_background_delete() {
            options.dirty_bytes.min(options.dirty_limit)
        } else {
            options.dirty_limit
        }
    }

    /// Runs one slice of the background delete, if there is one and memory allows.
    pub(super) fn continue_background_delete(
        &mut self,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        if !self.pipeline.has_background_delete() {
            return Ok(());
        }
        self.events.discard_above(MAX_DELAYED_EVENT_BYTES);
        // Overtaking stops at the reserve, so the file grows a little earlier.
        match self.pipeline.estimate_background(&self.store) {
            Ok(()) => self.request_free_pages(
                self.pipeline.background_pages() + self.store.reserve_pages() * 9 / 8,
            ),
            Err(error) => self.wait(Pause::from_page_error(error)?, turn),
        }
        if self.is_over_background_dirty_limit() {
            self.admission.lacks_space |= self.checkpoints.is_out_of_space();
            // The end of the spill triggers another turn.
            return Ok(());
        }
        match self.pipeline.continue_background(&mut self.store, now_ms)? {
            Some(pause) => self.wait(pause, turn),
            None => turn.work_later = true,
        }
        Ok(())
    }
}
