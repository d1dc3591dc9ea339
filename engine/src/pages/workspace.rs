#![allow(unsafe_code)]
//! The writer's workspace: creates, copies and frees pages.
//!
//! An *image* is the in-memory buffer of a dirty page, and a *run* is a sequence of contiguous pages. A *root* is one state of all
//! trees. A *write-out* is a job that writes dirty pages to the file. A *grace period* ends once all readers that were active at
//! its start have finished.

use super::allocator::Allocator;
use super::bitmap::Bitmap;
use super::cell::SLOT_BYTES;
use super::epoch::Participant;
use super::fault::{NoSpace, Outcome};
use super::header;
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
use super::image::{ImagePool, PageImage};
use super::limbo::{FreedRun, HeldBytes, Limbo};
use super::lines::{Lines, TrackedPage};
use super::node::Node;
use super::pin_budget::{PinBudget, pins_above};
use super::pins::Pins;
use super::recycle::{BufferRecycler, ChainVersion};
use super::residency::Presence;
use super::space::{PageSpace, Pages, lock};
use super::staging::Staged;
use super::write_out::OnDisk;
use super::written::WrittenPages;
use crate::planted::{PlantedBug, is_planted};
use crate::sync::{Mutex, Ordering};
use std::collections::VecDeque;
use std::sync::Arc;

/// Single-page images kept for reuse (4 MiB).
const POOL_IMAGES: usize = 512;

/// Pages and runs reclaimed per call. This takes about a millisecond.
const RELEASE_LIMIT: usize = 8192;
/// Batches of written images freed per call. A batch has at most about a thousand images if the caller released its checkpoint's
/// pages in steps.
const BATCH_LIMIT: usize = 8;

/// The number of calls of [`Participant::start_grace_period`] that end a grace period if no reader is active.
const EPOCHS_TO_PASS: usize = 4;

/// The single writer's side of a [`PageSpace`].
///
/// Logical time is counted in *stamps*. Pages created at the current stamp are private to the writer and are modified in place;
/// older pages are copied first. Publishing a root, or writing out unpublished pages, ends a stamp.
#[derive(Debug)]
pub(crate) struct Workspace {
    // Must be dropped before `space`, which owns its collector.
    pub(super) participant: Participant,
    pub(super) space: Arc<PageSpace>,
    pins: Arc<Mutex<Pins>>,
    pub(super) allocator: Allocator,
    limbo: Limbo,
    pin_budget: PinBudget,
    pub(super) pool: ImagePool,
    recycler: BufferRecycler,
    /// Verified copies of the clean pages that the current operation may modify.
    pub(super) staged: Staged,
    /// Pages of the working trees that no write-out has written.
    dirty: Bitmap,
    /// The dirty pages that are unlikely to change again; see [`header::is_settled`].
    settled: Bitmap,
    pub(super) stamp: u64,
    /// The stamp of the last published root.
    published: u64,
    /// Pages freed since the last publication. Published roots can still see them.
    freed: Vec<FreedRun>,
    /// Images of written pages, kept until their grace period ends.
    written: VecDeque<(u64, Vec<PageImage>)>,
    ticket: u64,
    /// The upper limit of [`Workspace::reserve_pages`].
    pub(super) max_reserve: u64,
    /// Runs allocated in advance for the current operation.
    runs: Vec<(PageNumber, u32)>,
    /// Free pages needed at the end of the file after an operation found no contiguous run. Reset to 0 when an operation succeeds.
    wanted_at_end: u32,
    images: u64,
    /// Number of pages in the running write-out.
    write_out_pages: u64,
    /// Pages have been created or freed since the last publication.
    has_changed: bool,
    pub(super) on_disk: OnDisk,
}

impl Workspace {
    /// Creates the writer for `space`.
    pub(crate) fn new(space: Arc<PageSpace>, allocator: Allocator, reserve: u64) -> Workspace {
        let published = space.published.load(Ordering::Acquire);
        space
            .used_bytes
            .store(allocator.used() * PAGE_BYTES as u64, Ordering::Relaxed);
        Workspace {
            participant: space.epochs.participant(),
            space,
            pins: Arc::default(),
            allocator,
            limbo: Limbo::default(),
            pin_budget: PinBudget::default(),
            pool: ImagePool::new(POOL_IMAGES),
            recycler: BufferRecycler::new(u64::MAX),
            staged: Staged::new(),
            dirty: Bitmap::default(),
            settled: Bitmap::default(),
            stamp: published + 1,
            published,
            freed: Vec::new(),
            written: VecDeque::new(),
            ticket: 0,
            max_reserve: reserve,
            runs: Vec::new(),
            wanted_at_end: 0,
            images: 0,
            write_out_pages: 0,
            has_changed: false,
            on_disk: OnDisk::default(),
        }
    }

    /// Sets the approximate memory limit for clean pages. Must be called before any modification.
    pub(crate) fn set_cache_bytes(&mut self, bytes: u64) {
        assert!(
            self.images == 0,
            "the cache size must be set before any page is modified"
        );
        self.space.set_cache_bytes(bytes);
        self.recycler = BufferRecycler::new(bytes);
    }

    pub(crate) fn space(&self) -> &Arc<PageSpace> {
        &self.space
    }

    pub(crate) fn pins(&self) -> &Arc<Mutex<Pins>> {
        &self.pins
    }

    /// The current stamp, which new pages get.
    pub(crate) fn stamp(&self) -> u64 {
        self.stamp
    }

    /// The stamp of the last published root.
    pub(crate) fn published(&self) -> u64 {
        self.published
    }

    /// Bytes of images that no finished write-out has written.
    pub(crate) fn dirty_bytes(&self) -> u64 {
        (self.dirty.count() + self.write_out_pages) * PAGE_BYTES as u64
    }

    /// Whether an image starts at this page and the next write-out must write it.
    pub(crate) fn is_dirty(&self, page: PageNumber) -> bool {
        self.dirty.contains(page.0) && self.pages().has_image(page)
    }

    /// Bytes of settled dirty pages that are not being written.
    pub(crate) fn settled_bytes(&self) -> u64 {
        self.settled.count() * PAGE_BYTES as u64
    }

    /// Bytes of unsettled dirty pages that are not being written. Only a checkpoint writes them.
    pub(crate) fn unsettled_bytes(&self) -> u64 {
        self.dirty.count().saturating_sub(self.settled.count()) * PAGE_BYTES as u64
    }

    /// Bytes of all images, including those waiting for readers to finish.
    #[cfg(test)]
    pub(crate) fn image_bytes(&self) -> u64 {
        self.images * PAGE_BYTES as u64
    }

    /// Used pages, excluding fixed pages.
    pub(crate) fn used_tree_pages(&self) -> u64 {
        self.allocator.used() - self.allocator.fixed()
    }

    pub(crate) fn limbo(&self) -> &Limbo {
        &self.limbo
    }

    /// Unpins the epoch that was pinned by reading pages.
    pub(crate) fn unpin(&mut self) {
        self.participant.release();
    }

    /// Read access to the working state.
    #[inline]
    pub(crate) fn pages(&self) -> Pages<'_> {
        // SAFETY: this is the writer, and the borrow of `self` prevents it from modifying a page.
        unsafe { Pages::new(&self.space, self.participant.hold(), self.stamp) }
    }

    /// Frees the page buffers that are kept for reuse.
    pub(crate) fn release_buffers(&mut self) {
        self.pool = ImagePool::new(POOL_IMAGES);
    }

    /// Checks that `pages` pages can be allocated. `from_reserve` allows using the reserve.
    pub(crate) fn check_space(&self, pages: u64, from_reserve: bool) -> Outcome<()> {
        let reserve = if from_reserve {
            0
        } else {
            self.reserve_pages()
        };
        if self.allocator.available() >= pages + reserve {
            return Ok(());
        }
        Err(self.no_space().into())
    }

    fn no_space(&self) -> NoSpace {
        let bytes = |pages: u64| pages * PAGE_BYTES as u64;
        NoSpace {
            free_bytes: bytes(self.allocator.available()),
            reserve_bytes: bytes(self.reserve_pages()),
        }
    }

    /// Like [`Workspace::check_space`], for an operation that also creates runs of these lengths (0 for none). It must create all
    /// of them. They are allocated here, because enough free pages do not guarantee a contiguous run.
    pub(crate) fn check_space_with_runs(
        &mut self,
        pages: u64,
        runs: [u32; 3],
        from_reserve: bool,
    ) -> Outcome<()> {
        let in_runs: u32 = runs.iter().sum();
        if let Err(error) = self.check_space(pages + u64::from(in_runs), from_reserve) {
            // A value can be larger than all the free space that a small store keeps.
            if from_reserve && in_runs > 0 && self.space_wanted().is_none() {
                self.wanted_at_end = self.allocator.available_at_end().saturating_add(in_runs);
            }
            return Err(error);
        }
        assert!(
            self.runs.is_empty(),
            "the previous operation left preallocated runs unused"
        );
        for count in runs.into_iter().filter(|count| *count > 1) {
            let Some(first) = self.allocator.take_run(count) else {
                for (first, count) in std::mem::take(&mut self.runs) {
                    self.allocator.retire(first, count);
                    self.allocator.release(first, count);
                }
                // Request the full size of the runs in addition to the free pages at the end of the file. Those free pages may be
                // unusable, because a run cannot span a zone's fixed pages.
                self.wanted_at_end = self.allocator.available_at_end().saturating_add(in_runs);
                return Err(self.no_space().into());
            };
            self.runs.push((first, count));
        }
        self.wanted_at_end = 0;
        Ok(())
    }

    /// Free pages still needed at the end of the file.
    pub(super) fn shortfall_at_end(&self) -> u64 {
        u64::from(
            self.wanted_at_end
                .saturating_sub(self.allocator.available_at_end()),
        )
    }

    fn take(&mut self, is_settled: bool) -> PageNumber {
        let page = if is_settled {
            self.allocator.take()
        } else {
            self.allocator.take_unsettled()
        };
        let Some(page) = page else {
            unreachable!("out of free pages after the space check passed")
        };
        page
    }

    fn take_run(&mut self, count: u32) -> PageNumber {
        if count == 1 {
            return self.take(true);
        }
        let index = self.runs.iter().position(|(_, taken)| *taken == count);
        let Some(index) = index else {
            unreachable!("runs must be allocated before the operation begins")
        };
        self.runs.swap_remove(index).0
    }

    fn install(&mut self, page: PageNumber, image: PageImage) {
        self.has_changed = true;
        self.images += u64::from(image.pages());
        let is_settled = header::is_settled(image.page());
        for number in page.0..page.0 + u32::from(image.pages()) {
            self.dirty.insert(number);
            if is_settled {
                self.settled.insert(number);
            }
        }
        // SAFETY: this is the only writer.
        unsafe { self.space.table.insert(page, self.stamp, image) }
    }

    /// Creates a zeroed page with its number and creation stamp set, for `level` of the tree with the ID `tree`.
    pub(crate) fn create(&mut self, tree: u8, level: u8) -> PageNumber {
        let is_settled = header::is_settled_level(tree, level);
        let page = self.take(is_settled);
        let mut image = self.pool.zeroed();
        header::set_number_raw(image.page_mut(), page.0);
        header::set_born(image.page_mut(), self.stamp);
        self.install(page, image);
        if is_settled {
            self.settled.insert(page.0);
        }
        page
    }

    /// Creates a run of `count` pages from `parts`, which start with its header and are padded with zeros. Sets the header's page
    /// number and creation stamp, and clears its generation.
    pub(crate) fn create_run(&mut self, count: u16, parts: &[&[u8]]) -> PageNumber {
        let page = self.take_run(u32::from(count));
        let mut image = self.pool.with_parts(count, parts);
        header::set_number_raw(image.page_mut(), page.0);
        header::set_generation_raw(image.page_mut(), Generation::NONE.0);
        header::set_born(image.page_mut(), self.stamp);
        self.install(page, image);
        page
    }

    /// Whether the page was created at the current stamp, so that it can be modified in place.
    #[inline]
    pub(crate) fn is_writable(&self, page: PageNumber) -> bool {
        let found = self.space.table.get(page, self.participant.hold());
        found.is_some_and(|found| found.created_stamp() == self.stamp)
    }

    /// Copy-on-write: returns `page` if it was created at the current stamp, and otherwise the number of a new copy. The page must
    /// have an image or be staged.
    pub(crate) fn writable(&mut self, page: PageNumber) -> PageNumber {
        if self.is_writable(page) {
            return page;
        }
        let copy = self.take(self.staged(page).is_some_and(header::is_settled));
        let (mut image, chain_version) = self.image_for(page, copy);
        let created_stamp = header::created_stamp(image.page());
        header::set_number_raw(image.page_mut(), copy.0);
        header::set_generation_raw(image.page_mut(), Generation::NONE.0);
        header::set_born(image.page_mut(), self.stamp);
        self.install(copy, image);
        self.retire(page, 1, created_stamp, chain_version);
        copy
    }

    /// Prefetches the cache lines that the next copy of `leaf` needs, and those that replacing its cell `index` then modifies.
    pub(crate) fn prefetch_copy(&self, leaf: &Node<'_>, index: usize) {
        let (page, bytes) = (header::number(leaf.page()), leaf.page());
        if !self.is_writable(page) {
            let slot = header::HEADER_BYTES + index * SLOT_BYTES;
            let cell = leaf.slot(index).map_or(0, |slot| slot.offset());
            let gap_end = usize::from(header::cells_start(bytes)).saturating_sub(1);
            self.recycler.prefetch((page, bytes), [slot, cell, gap_end]);
        }
    }

    /// Builds the image for `copy`, the successor of `page`.
    fn image_for(
        &mut self,
        page: PageNumber,
        copy: PageNumber,
    ) -> (PageImage, Option<ChainVersion>) {
        let Some(found) = self.space.table.get(page, self.participant.hold()) else {
            let Some(image) = self
                .take_staged(page)
                .filter(|_| !self.injects_eviction_bug(page))
            else {
                unreachable!("page {page} must be staged before it is copied")
            };
            return (image, None);
        };
        // SAFETY: this is the writer, and it modifies nothing during the copy.
        let bytes = unsafe { found.page() };
        if header::is_settled(bytes) {
            (self.pool.copy_of(bytes), None)
        } else {
            self.recycler.copy((page, bytes), copy, &mut self.pool)
        }
    }

    /// Simulates the deliberate bug `SweptPageMissed`, which the interleaving tests must detect.
    fn injects_eviction_bug(&self, page: PageNumber) -> bool {
        is_planted(PlantedBug::SweptPageMissed)
            && self.space.residency.touch(page) == Presence::Absent
    }

    /// Mutable access to a whole page created at the current stamp.
    pub(crate) fn edit(&mut self, page: PageNumber) -> &mut PageBytes {
        let (bytes, changed) = self.bytes_and_changes(page);
        if let Some(changed) = changed {
            *changed = Lines::ALL;
        }
        bytes
    }

    /// Like [`Workspace::edit`], but tracks the modified cache lines, which makes the next copy cheap.
    #[inline]
    pub(crate) fn edit_tracked(&mut self, page: PageNumber) -> TrackedPage<'_> {
        let (bytes, changed) = self.bytes_and_changes(page);
        TrackedPage::new(bytes, changed)
    }

    #[inline]
    fn bytes_and_changes(&mut self, page: PageNumber) -> (&mut PageBytes, Option<&mut Lines>) {
        let guard = self.participant.hold();
        // SAFETY: this is an exclusive borrow of the only writer. The current stamp is neither published nor sealed, so readers
        // reject its pages.
        let bytes = unsafe { self.space.table.edit(page, self.stamp, guard) };
        let Some(bytes) = bytes else {
            unreachable!("page {page} may not be changed in place")
        };
        (bytes, self.recycler.changes_of(page))
    }

    /// A lower bound on the creation stamp of `page`, found without disk I/O.
    pub(crate) fn min_created_stamp(&self, page: PageNumber) -> u64 {
        if let Some(found) = self.space.table.get(page, self.participant.hold()) {
            return found.created_stamp();
        }
        let reference = Reference {
            page,
            ..Reference::default()
        };
        self.pages()
            .page(&reference)
            .map_or(0, header::created_stamp)
    }

    /// Frees the run of `count` pages at `page`. `created_stamp` is a lower bound on the stamp at which it was created.
    pub(crate) fn free(&mut self, page: PageNumber, count: u32, created_stamp: u64) {
        self.recycler.end(page, &mut self.pool);
        self.retire(page, count, created_stamp, None);
    }

    fn retire(
        &mut self,
        page: PageNumber,
        count: u32,
        created_stamp: u64,
        chain_version: Option<ChainVersion>,
    ) {
        self.has_changed = true;
        self.allocator.retire(page, count);
        let is_dirty = self.dirty.contains(page.0);
        for number in page.0..page.0 + count {
            self.dirty.remove(number);
            self.settled.remove(number);
        }
        let freed = FreedRun {
            page,
            count,
            created_stamp,
            freed: self.stamp,
            is_dirty,
            chain_version,
        };
        if created_stamp <= self.published {
            self.freed.push(freed);
            return;
        }
        let held = self.limbo.wait_for_pin(freed, &lock(&self.pins));
        if !held {
            self.release(freed);
        }
    }

    /// Reclaims pages that are no longer reachable.
    fn release(&mut self, freed: FreedRun) {
        // SAFETY: this is the only writer. No reader can hold the image: its grace period has ended, or it was never published.
        let image = unsafe { self.space.table.take(freed.page, self.participant.hold()) };
        match image {
            Some(image) => {
                self.images -= u64::from(image.pages());
                match freed.chain_version {
                    Some(chain_version) => self.recycler.keep(image, chain_version, &mut self.pool),
                    None => self.pool.release(image),
                }
            }
            None => self.space.residency.clear_run(freed.page, freed.count),
        }
        self.allocator.release(freed.page, freed.count);
    }

    /// Publishes the working root and ends the current stamp. `swap` replaces the published root; it receives the stamp and the
    /// number of finished write-outs.
    pub(crate) fn publish(&mut self, swap: impl FnOnce(u64, u64, &crossbeam_epoch::Guard)) {
        self.participant.release();
        self.space.published.store(self.stamp, Ordering::Release);
        let write_outs = lock(&self.pins).record_publication();
        swap(self.stamp, write_outs, self.participant.pin().guard());
        self.published = self.stamp;
        self.stamp += 1;
        self.has_changed = false;
        self.ticket += 1;
        let freed = std::mem::take(&mut self.freed);
        if !freed.is_empty() {
            self.limbo.wait_for_epoch(self.ticket, freed);
        }
        // Unless a reader is active, the second call ends the grace period. The next batch can then recycle the replaced buffers,
        // instead of copying whole pages.
        self.participant.start_grace_period(self.ticket);
        self.participant.start_grace_period(self.ticket);
        self.collect();
    }

    /// Aborts a pin. It is removed once all its views are dropped.
    fn abort_pin(&mut self, id: u64) {
        if !lock(&self.pins).abort(id) {
            return;
        }

        let pins = Arc::clone(&self.pins);
        self.participant.release();
        self.participant.after_epoch(move || lock(&pins).remove(id));
    }

    /// Aborts the oldest revocable pins until the others hold no more than `limit`.
    pub(crate) fn revoke_pins(&mut self, limit: HeldBytes) {
        let revoked = pins_above(limit, &lock(&self.pins), &self.limbo);
        for id in revoked {
            self.abort_pin(id);
        }
    }

    /// Whether nothing has changed since the last publication.
    pub(crate) fn is_published(&self) -> bool {
        !self.has_changed
    }

    /// Ends the current stamp without publishing, which makes its pages immutable.
    pub(super) fn seal(&mut self) -> u64 {
        self.stamp += 1;
        self.stamp - 1
    }

    /// Pins `stamp` until the write-out is finished.
    pub(super) fn pin_for_job(&mut self, stamp: u64) -> u64 {
        lock(&self.pins).add_job(stamp)
    }

    pub(super) fn unpin_job(&mut self, pin: u64) {
        lock(&self.pins).remove(pin);
        self.write_out_pages = 0;
    }

    /// Takes all dirty pages for a write-out.
    pub(super) fn take_dirty(&mut self) -> Bitmap {
        self.write_out_pages = self.dirty.count();
        self.settled = Bitmap::default();
        std::mem::take(&mut self.dirty)
    }

    /// Takes the settled dirty pages for a write-out.
    pub(super) fn take_settled(&mut self) -> Bitmap {
        self.write_out_pages = self.settled.count();
        self.dirty.remove_all(&self.settled);
        std::mem::take(&mut self.settled)
    }

    /// Makes the checksums of a finished write-out available to page loaders.
    pub(super) fn record_written_pages(&mut self, written: WrittenPages, covers_all_dirty: bool) {
        let mut pins = lock(&self.pins);
        let index = pins.finish_write_out(covers_all_dirty);
        let wanted = |index| pins.needs_checksums_of(index);
        lock(&self.space.written).add(index, written, covers_all_dirty, wanted);
    }

    /// The writer's epoch participant.
    pub(crate) fn participant(&self) -> &Participant {
        &self.participant
    }

    /// Removes an image from the table.
    ///
    /// # Safety
    /// Readers may still hold the image, so the caller must pass it to [`Workspace::retire_images`] without changing it.
    pub(super) unsafe fn take_image(&mut self, page: PageNumber) -> Option<PageImage> {
        self.recycler.end(page, &mut self.pool);
        // SAFETY: this is the only writer, and the caller keeps the image for a grace period.
        unsafe { self.space.table.take(page, self.participant.hold()) }
    }

    /// Frees images after a grace period.
    pub(super) fn retire_images(&mut self, images: Vec<PageImage>) {
        self.participant.release();
        self.ticket += 1;
        self.written.push_back((self.ticket, images));
        self.participant.start_grace_period(self.ticket);
    }

    /// Like [`Workspace::collect`], but also reclaims pages that were freed just now, unless a reader holds them. Without this
    /// call, they may be reclaimed only after further publications.
    pub(crate) fn catch_up(&mut self) {
        self.participant.release();
        for _ in 0..EPOCHS_TO_PASS {
            self.participant.start_grace_period(self.ticket);
        }
        self.collect();
    }

    /// Reclaims a bounded number of pages that no reader or pin can see.
    pub(crate) fn collect(&mut self) {
        let expired_ticket = self.participant.expired_ticket();
        let mut released = Vec::new();
        self.limbo
            .collect(expired_ticket, &lock(&self.pins), RELEASE_LIMIT, |freed| {
                released.push(freed);
            });
        for freed in released {
            self.release(freed);
        }
        let cache_bytes = self.space.cache_bytes.load(Ordering::Relaxed);
        let store_bytes = self.used_bytes();
        if let Some(limit) = self.pin_budget.poll(&self.limbo, store_bytes, cache_bytes) {
            self.revoke_pins(limit);
        }
        for _ in 0..BATCH_LIMIT {
            let first = self.written.front();
            if first.is_none_or(|(ticket, _)| *ticket > expired_ticket) {
                break;
            }
            let Some((_, images)) = self.written.pop_front() else {
                unreachable!("the queue must not be empty")
            };
            for image in images {
                self.images -= u64::from(image.pages());
                self.pool.release(image);
            }
        }
        // Releasing pages pinned the epoch. Unpin it, because the next call may be a long time away.
        self.participant.release();
    }

    /// Whether [`Workspace::collect`] has work left.
    pub(crate) fn is_collecting(&self) -> bool {
        let expired_ticket = self.participant.expired_ticket();
        let images = self.written.front();
        self.limbo.has_reclaimable() || images.is_some_and(|(ticket, _)| *ticket <= expired_ticket)
    }
}

impl Drop for Workspace {
    /// Defers freeing the images that have left the table, because a reader on another thread may still hold them.
    fn drop(&mut self) {
        self.participant.release();
        let images = std::mem::take(&mut self.written);
        self.participant.after_epoch(move || drop(images));
    }
}
