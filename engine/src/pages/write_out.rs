#![allow(unsafe_code)]
//! The writer's side of a *write-out*, which is a job that writes dirty pages to the file, with or without a checkpoint.
//!
//! The writer freezes the pages' in-memory buffers (*images*) at the start, and marks the pages clean at the end. A *stamp* is the
//! sequence number of a batch of changes.

use super::bitmap::Bitmap;
use super::checkpoint::{CheckpointJob, CheckpointParts, Coverage, WritePlan};
use super::frozen::{FrozenPage, FrozenPages};
use super::identity::{Generation, PAGE_BYTES, Reference};
use super::image::PageImage;
use super::meta::{CheckpointSummary, Meta};
use super::space::lock;
use super::used_map::{MapLocations, write_maps};
use super::workspace::Workspace;
use crate::disk::DiskError;
use crate::sync::Ordering;
use std::sync::Arc;

/// The state of the checkpoints on disk and of the running write-out.
#[derive(Debug, Default)]
pub(super) struct OnDisk {
    /// The newest checkpoint.
    pub(super) current: CheckpointSummary,
    /// The previous checkpoint, while it may still be needed.
    pub(super) previous: Option<CheckpointSummary>,
    pub(super) current_locations: MapLocations,
    pub(super) previous_locations: MapLocations,
    /// The meta page of the newest checkpoint.
    pub(super) slot: u32,
    /// The highest generation ever seen in the file.
    pub(super) last_generation: Generation,
    /// The pin that protects the running job's images.
    pub(super) job_pin: Option<u64>,
    /// A write-out has failed, so no further one may start.
    pub(super) has_failed: bool,
}

/// The result of a finished write-out.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WriteOutSummary {
    /// The new checkpoint, if the write-out was one.
    pub checkpoint: Option<CheckpointSummary>,
    /// Bytes written.
    pub written_bytes: u64,
}

impl Workspace {
    /// The generation of the next checkpoint.
    fn next_generation(&self) -> Generation {
        Generation(self.on_disk.last_generation.0 + 1)
    }

    /// Whether a write-out may start: the store has a file, and no write-out is running or has failed.
    pub(crate) fn can_write_out(&self) -> bool {
        let has_file = self.space().source.is_some();
        has_file && self.on_disk.job_pin.is_none() && !self.on_disk.has_failed
    }

    /// Starts a checkpoint of the published state. `meta` holds its roots and Raft log position. Nothing may have changed since the
    /// publication.
    pub(crate) fn begin_checkpoint(&mut self, mut meta: Meta, plan: WritePlan) -> CheckpointJob {
        assert!(self.is_published(), "cannot checkpoint unpublished changes");

        let generation = self.next_generation();
        meta.summary.generation = generation;
        meta.summary.identity = self.on_disk.current.identity;
        meta.stamp = self.published();

        // The used-page map is built now, because the allocator keeps changing while the job runs.
        let image = Arc::new(self.allocator.used_image());
        let current = &self.on_disk.current_locations;
        let previous = &self.on_disk.previous_locations;
        let (fixed_pages, locations) = write_maps(
            &image,
            generation,
            (self.allocator.current_image(), current, previous),
        );
        meta.directories.clone_from(&locations.directories);
        meta.pages = image.last().map_or(0, |last| u64::from(last) + 1);
        self.allocator.begin_image(image);

        // Overwrite the older meta page, so that a torn write leaves the newest checkpoint intact.
        let slot = 1 - self.on_disk.slot;
        let parts = CheckpointParts {
            meta,
            slot,
            locations,
            fixed_pages,
        };
        let stamp = self.published();
        let frozen = self.freeze(stamp, Workspace::take_dirty);
        CheckpointJob::new(frozen, generation, Some(parts), Coverage::AllDirty, plan)
    }

    /// Starts writing all dirty pages, including unpublished ones, without a checkpoint. This bounds the memory that a batch of any
    /// size needs.
    pub(crate) fn begin_spill(&mut self, plan: WritePlan) -> CheckpointJob {
        let stamp = self.seal();
        let frozen = self.freeze(stamp, Workspace::take_dirty);
        CheckpointJob::new(
            frozen,
            self.next_generation(),
            None,
            Coverage::AllDirty,
            plan,
        )
    }

    /// Starts writing the settled pages (those that are unlikely to change again) ahead of the next checkpoint, so that history and
    /// values do not accumulate in memory until then.
    pub(crate) fn begin_write_back(&mut self, plan: WritePlan) -> CheckpointJob {
        let stamp = self.seal();
        let frozen = self.freeze(stamp, Workspace::take_settled);
        CheckpointJob::new(
            frozen,
            self.next_generation(),
            None,
            Coverage::Settled,
            plan,
        )
    }

    /// Freezes the images selected by `take`, and pins `stamp` to keep them.
    fn freeze(&mut self, stamp: u64, take: fn(&mut Workspace) -> Bitmap) -> FrozenPages {
        assert!(
            self.can_write_out(),
            "a write-out must not start while another one is running or has failed"
        );
        self.on_disk.job_pin = Some(self.pin_for_job(stamp));
        self.space().is_writing.store(true, Ordering::Release);
        {
            // Under the lock, a loader's staleness check and its update of the residency bits are atomic with respect to this
            // increment.
            let _paging = lock(&self.space().paging);
            self.space().write_outs.fetch_add(1, Ordering::AcqRel);
        }
        let dirty = take(self);
        self.allocator.assert_writable(&dirty);
        // SAFETY: dirty pages have images, images up to the sealed stamp are immutable, and the pin keeps them until the job is
        // returned.
        unsafe { FrozenPages::new(dirty, Arc::clone(self.space())) }
    }

    /// Fills in the checksum of a reference that is being moved out of its page, if the target has been written since that page was
    /// created. Write-outs fill only references that are in a page, so the checksum would otherwise be lost.
    pub(crate) fn with_checksum(&self, reference: &Reference) -> Reference {
        let pages = self.pages();
        if reference.is_filled() || pages.has_image(reference.page) {
            return *reference;
        }
        let expected = pages.load_request_for(reference, 1);
        Reference {
            checksum: expected.checksum,
            generation: expected.generation,
            ..*reference
        }
    }

    /// Marks up to `limit` images of a finished job as clean. Returns true when all are clean.
    pub(crate) fn mark_clean_batch(&mut self, job: &mut CheckpointJob, limit: usize) -> bool {
        if job.failure.is_some() {
            return true;
        }
        assert!(
            job.is_finished(),
            "pages would be marked clean before they are written"
        );

        // The checksums are recorded before any image is dropped, because they verify the page when it is next loaded.
        if !std::mem::replace(&mut job.checksums_recorded, true) {
            // Drop the job's references to the checksum maps of earlier write-outs, so that the new checksums can be merged into
            // those maps.
            job.earlier_checksums.clear();
            let covers_all_dirty = job.coverage == Coverage::AllDirty;
            self.record_written_pages(std::mem::take(&mut job.written), covers_all_dirty);
        }

        // Process the pages in reverse write order, so that inner pages become resident first. They are accessed most often.
        let left = &job.frozen.pages()[..job.frozen.pages().len() - job.cleaned_images];
        let batch = &left[left.len().saturating_sub(limit)..];
        if !batch.is_empty() {
            self.make_clean(batch);
        }
        job.cleaned_images += batch.len();
        job.cleaned_images == job.frozen.pages().len()
    }

    /// Finishes a job and marks all pages that it wrote as clean.
    pub(crate) fn finish_write_out(
        &mut self,
        mut job: CheckpointJob,
    ) -> Result<WriteOutSummary, DiskError> {
        self.space
            .used_bytes
            .store(self.used_bytes(), Ordering::Relaxed);
        while !self.mark_clean_batch(&mut job, usize::MAX) {}

        let Some(pin) = self.on_disk.job_pin.take() else {
            unreachable!("a job must be finished only once")
        };
        self.space().is_writing.store(false, Ordering::Release);
        if let Some(failure) = job.failure {
            self.on_disk.has_failed = true;
            return Err(failure);
        }

        let mut summary = WriteOutSummary {
            checkpoint: None,
            written_bytes: job.written_bytes,
        };
        if let Some(parts) = job.checkpoint {
            let on_disk = &mut self.on_disk;
            assert!(
                parts.slot != on_disk.slot && job.generation > on_disk.last_generation,
                "a checkpoint must replace the older one, with a higher generation"
            );
            on_disk.last_generation = job.generation;
            on_disk.previous = Some(std::mem::replace(&mut on_disk.current, parts.meta.summary));
            on_disk.previous_locations =
                std::mem::replace(&mut on_disk.current_locations, parts.locations);
            on_disk.slot = parts.slot;
            // The new meta page is durable, so the pages that only the overwritten checkpoint referenced may now be reused.
            self.allocator.finish_image();
            summary.checkpoint = Some(parts.meta.summary);
        }

        self.unpin_job(pin);
        self.collect();
        Ok(summary)
    }

    /// Replaces written images with their pages in the file.
    fn make_clean(&mut self, pages: &[FrozenPage]) {
        let mut images: Vec<PageImage> = Vec::with_capacity(pages.len());
        let space = Arc::clone(self.space());
        let sees_writes = space
            .source
            .as_ref()
            .is_some_and(|source| source.sees_writes());
        let budget = space.cache_bytes.load(Ordering::Relaxed);
        for page in pages.iter().rev() {
            if sees_writes && space.residency.bytes() < budget {
                // Pages that were just written are in the page cache.
                space
                    .residency
                    .set_run(page.page, u32::from(page.pages), false);
            } else {
                // Clear any residency bits that were left by an earlier page with this number, or by a page load that finished
                // late.
                space.residency.clear_run(page.page, u32::from(page.pages));
            }
            // SAFETY: all images are retired below.
            images.extend(unsafe { self.take_image(page.page) });
        }
        self.retire_images(images);
    }

    /// The oldest checkpoint at which the file may be opened. The WAL must be kept from there.
    pub(crate) fn oldest_checkpoint(&self) -> CheckpointSummary {
        self.on_disk.previous.unwrap_or(self.on_disk.current)
    }

    /// The newest checkpoint.
    pub(crate) fn newest_checkpoint(&self) -> CheckpointSummary {
        self.on_disk.current
    }

    /// Bytes of used pages, including fixed pages.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.allocator.used() * PAGE_BYTES as u64
    }
}
