//! The checkpoint job: writes dirty pages to the page file.
//!
//! A [`CheckpointJob`] writes the pages of one published state. It computes the checksums of children before it writes their
//! parent, which contains them. It then writes the used-page map, fsyncs, and finally writes the meta page durably. A crash before
//! that leaves the previous checkpoint intact, because only free pages have been written.
//!
//! The same job type also performs plain *write-outs*, which write dirty pages without a meta page. An *image* is the in-memory
//! buffer of a dirty page.
//!
//! The job performs no I/O itself. It submits operations to a [`Disk`] and receives their completions, on any thread. The caller
//! paces it by limiting the bytes written per step.

use super::fill::fill_references;
use super::frozen::FrozenPages;
use super::header::{self, HEADER_BYTES};
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
use super::meta::Meta;
use super::used_map::{MapLocations, UsedMapPage};
use super::written::WrittenPages;
use super::zone;
use crate::checksum::{Xxh3, xxh3_64};
use crate::disk::{AlignedBuffer, BufferPool, Completion, Disk, DiskError, FileHandle, Operation};
use std::sync::Arc;

/// Maximum size of a write that combines adjacent pages.
const WRITE_BYTES: usize = 256 << 10;
/// Maximum writes in flight.
const WRITES_IN_FLIGHT: usize = 4;
/// Maximum writes in flight after [`CheckpointJob::raise_queue_depth`]. In a fragmented file each write is small, and the job can
/// submit new writes only once per iteration of its caller's event loop.
const URGENT_WRITES_IN_FLIGHT: usize = 24;
/// Size limit of the job's buffer pool.
const POOL_BYTES: usize = URGENT_WRITES_IN_FLIGHT * WRITE_BYTES;

/// Page images looked up per step. This takes a fraction of a millisecond.
const IMAGES_PER_STEP: usize = 1024;

/// What a job needs next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Progress {
    /// The job is waiting for completions of its operations.
    Waiting,
    /// The job has used its byte allowance. Call [`CheckpointJob::step`] again when it may write more.
    Paced,
    /// The job has succeeded or failed. Return it to the store.
    Finished,
}

/// The phases of a job, in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Gathering,
    Pages,
    UsedMap,
    FinalSync,
    Meta,
    Done,
}

/// What a job does next while it has pages left to write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum NextIo {
    Write,
    Sync,
    AwaitCompletion,
    AwaitAllowance,
}

/// Which of the pages that were dirty at its start a job writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Coverage {
    AllDirty,
    /// Only the pages that are unlikely to change again.
    Settled,
}

/// The state that only a checkpoint needs: its meta page and used-page map.
#[derive(Debug)]
pub(super) struct CheckpointParts {
    pub(super) meta: Meta,
    /// The meta page to overwrite.
    pub(super) slot: u32,
    pub(super) locations: MapLocations,
    pub(super) fixed_pages: Vec<UsedMapPage>,
}

/// A running checkpoint, or a write-out of pages without a checkpoint.
#[derive(Debug)]
pub struct CheckpointJob {
    pub(super) frozen: FrozenPages,
    pub(super) generation: Generation,
    pub(super) checkpoint: Option<Box<CheckpointParts>>,
    pub(super) coverage: Coverage,
    /// Checksums from earlier write-outs, for references to clean pages that do not hold their checksum yet.
    pub(super) earlier_checksums: Vec<Arc<WrittenPages>>,
    /// Checksums of the pages written, and of those looked up in `earlier_checksums`.
    pub(super) written: WrittenPages,
    file: FileHandle,
    token: u64,
    sync_bytes: u64,
    phase: Phase,
    /// Index of the next image or used-page map page to write.
    next: usize,
    in_flight: usize,
    max_in_flight: usize,
    /// An fsync is in flight, and no other operation of this job is.
    is_syncing: bool,
    unsynced: u64,
    /// Bytes that the current step may still write.
    allowance: u64,
    /// See [`CheckpointJob::charge_at_least`].
    min_charge: u64,
    charged_bytes: u64,
    pub(super) written_bytes: u64,
    buffers: BufferPool,
    pub(super) failure: Option<DiskError>,
    /// The store has taken the checksums in `written`.
    pub(super) checksums_recorded: bool,
    /// Number of images marked clean so far. The store marks them in reverse write order.
    pub(super) cleaned_images: usize,
}

/// I/O parameters of a job.
#[derive(Clone, Copy, Debug)]
pub struct WritePlan {
    /// The page file, opened for writing.
    pub file: FileHandle,
    /// The token for all of the job's operations. The caller routes their completions to the job.
    pub token: u64,
    /// The job fsyncs after writing this many bytes, so that a WAL fsync never waits behind a long fsync of the page file.
    pub sync_bytes: u64,
}

impl CheckpointJob {
    pub(super) fn new(
        frozen: FrozenPages,
        generation: Generation,
        checkpoint: Option<CheckpointParts>,
        coverage: Coverage,
        plan: WritePlan,
    ) -> CheckpointJob {
        let earlier_checksums = super::space::lock(&frozen.space().written).snapshot();
        CheckpointJob {
            frozen,
            generation,
            checkpoint: checkpoint.map(Box::new),
            coverage,
            earlier_checksums,
            written: WrittenPages::default(),
            file: plan.file,
            token: plan.token,
            sync_bytes: plan.sync_bytes.max(1),
            phase: Phase::Gathering,
            next: 0,
            in_flight: 0,
            max_in_flight: WRITES_IN_FLIGHT,
            is_syncing: false,
            unsynced: 0,
            allowance: 0,
            min_charge: 0,
            charged_bytes: 0,
            written_bytes: 0,
            buffers: BufferPool::new(POOL_BYTES),
            failure: None,
            checksums_recorded: false,
            cleaned_images: 0,
        }
    }

    /// Total bytes that the job writes.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        let fixed = self
            .checkpoint
            .as_ref()
            .map_or(0, |parts| parts.fixed_pages.len() as u64 + 1);
        (self.frozen.count() + fixed) * PAGE_BYTES as u64
    }

    /// Bytes submitted so far.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Whether this is a checkpoint rather than a plain write-out.
    #[must_use]
    pub fn is_checkpoint(&self) -> bool {
        self.checkpoint.is_some()
    }

    /// Overrides [`WritePlan::sync_bytes`] for the rest of the job.
    pub fn sync_after(&mut self, bytes: u64) {
        self.sync_bytes = bytes.max(1);
    }

    /// Makes each write count as at least `bytes` towards the allowance of a step and towards the next fsync. This is for disks that
    /// limit requests rather than bytes.
    pub fn charge_at_least(&mut self, bytes: u64) {
        self.min_charge = bytes;
    }

    /// The bytes that the writes so far have counted as.
    #[must_use]
    pub fn charged_bytes(&self) -> u64 {
        self.charged_bytes
    }

    /// Allows more writes in flight, at the expense of other users of the disk.
    pub fn raise_queue_depth(&mut self) {
        self.max_in_flight = URGENT_WRITES_IN_FLIGHT;
    }

    /// Advances the job: submits about `bytes` bytes of writes, and any fsync that is due.
    pub fn step(&mut self, disk: &mut impl Disk, bytes: u64) -> Progress {
        self.allowance = bytes;
        loop {
            if self.failure.is_some() {
                self.phase = Phase::Done;
            }

            match self.phase {
                Phase::Done if self.is_finished() => return Progress::Finished,
                Phase::Done => return Progress::Waiting,
                Phase::Gathering if self.frozen.gather(IMAGES_PER_STEP) => self.next_phase(),
                Phase::Gathering => return Progress::Paced,
                Phase::Pages | Phase::UsedMap if self.is_phase_over() => self.next_phase(),
                Phase::Pages | Phase::UsedMap => match self.next_io() {
                    NextIo::Write => self.write_some(disk),
                    NextIo::Sync => self.sync(disk),
                    NextIo::AwaitCompletion => return Progress::Waiting,
                    NextIo::AwaitAllowance => return Progress::Paced,
                },
                // Each of these phases is one operation that runs alone. `on_completion` starts the next phase.
                Phase::FinalSync | Phase::Meta if self.in_flight > 0 => return Progress::Waiting,
                Phase::FinalSync => self.sync(disk),
                Phase::Meta => self.write_meta(disk),
            }
        }
    }

    fn next_io(&self) -> NextIo {
        if self.is_syncing || self.in_flight >= self.max_in_flight {
            return NextIo::AwaitCompletion;
        }

        // An fsync that is due needs no allowance, but it covers only the writes that have completed.
        let needs_sync = self.unsynced >= self.sync_bytes;
        if needs_sync && self.in_flight > 0 {
            NextIo::AwaitCompletion
        } else if needs_sync {
            NextIo::Sync
        } else if self.allowance == 0 {
            NextIo::AwaitAllowance
        } else {
            NextIo::Write
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.phase == Phase::Done && self.in_flight == 0
    }

    fn is_phase_over(&self) -> bool {
        let fixed = self
            .checkpoint
            .as_ref()
            .map_or(0, |parts| parts.fixed_pages.len());
        let end = if self.phase == Phase::Pages {
            self.frozen.pages().len()
        } else {
            fixed
        };
        self.next >= end
    }

    fn next_phase(&mut self) {
        self.next = 0;
        self.phase = match self.phase {
            Phase::Gathering => Phase::Pages,
            Phase::Pages => Phase::UsedMap,
            Phase::UsedMap => Phase::FinalSync,
            Phase::FinalSync if self.checkpoint.is_some() => Phase::Meta,
            Phase::FinalSync | Phase::Meta | Phase::Done => Phase::Done,
        };
    }

    fn write_some(&mut self, disk: &mut impl Disk) {
        let (first, buffer) = match self.phase {
            Phase::Pages => self.gather_pages(),
            _ => self.gather_used_map(),
        };

        let bytes = buffer.len() as u64;
        let charge = bytes.max(self.min_charge);
        self.allowance = self.allowance.saturating_sub(charge);
        self.unsynced += charge;
        self.charged_bytes += charge;
        self.written_bytes += bytes;

        self.in_flight += 1;
        let offset = first.offset();
        disk.submit(
            self.token,
            Operation::Write {
                file: self.file,
                offset,
                buffer,
            },
        );
    }

    fn sync(&mut self, disk: &mut impl Disk) {
        assert!(
            self.in_flight == 0,
            "an fsync does not cover writes that are still in flight"
        );
        self.is_syncing = true;
        self.unsynced = 0;
        self.in_flight += 1;
        disk.submit(self.token, Operation::Sync { file: self.file });
    }

    /// Copies the next images into one write buffer, as long as their pages are adjacent.
    fn gather_pages(&mut self) -> (PageNumber, AlignedBuffer) {
        let first = self.frozen.pages()[self.next];
        let min_bytes = usize::from(first.pages) * PAGE_BYTES;
        let mut buffer = self.buffers.take(min_bytes.max(WRITE_BYTES));
        let max_bytes = self.sync_bytes.min(WRITE_BYTES as u64) as usize;

        let start = self.next;
        let mut end = first.page;
        while let Some(frozen) = self.frozen.pages().get(self.next).copied() {
            let bytes = usize::from(frozen.pages) * PAGE_BYTES;
            let at = buffer.len();
            // An image is never divided, so the first one may exceed `max_bytes`.
            if frozen.page != end || (at > 0 && at + bytes > max_bytes) {
                break;
            }
            buffer.set_length(at + bytes);
            self.copy_image(&mut buffer[at..]);
            end = PageNumber(frozen.page.0 + u32::from(frozen.pages));
            self.next += 1;
        }

        // A leaf usually precedes its runs, so it is finished only now that their checksums are known.
        let (pages, _) = buffer.as_chunks_mut::<PAGE_BYTES>();
        for index in start..self.next {
            let page = &mut pages[(self.frozen.pages()[index].page.0 - first.page.0) as usize];
            if header::is_tree_page(page) {
                self.finish_tree_page(page);
            }
        }
        (first.page, buffer)
    }

    /// Copies the next image into `target` and sets its generation. For a run, this also records the checksum.
    fn copy_image(&mut self, target: &mut [u8]) {
        target.copy_from_slice(self.frozen.bytes(self.next));
        let Some(page) = target.first_chunk_mut::<PAGE_BYTES>() else {
            unreachable!("an image must have at least one page")
        };
        header::set_generation_raw(page, self.generation.0);
        let number = header::number(page);
        assert!(
            number == self.frozen.pages()[self.next].page,
            "the page number in the header does not match the page being written"
        );
        assert!(
            !zone::is_fixed(number.0),
            "page {number} would overwrite a meta page or the used-page map"
        );
        if !header::is_tree_page(page) {
            let checksum = || (xxh3_64(target), self.generation);
            self.written.entry(number).or_insert_with(checksum);
        }
    }

    /// Fills in the references of a copied tree page, and records its checksum.
    fn finish_tree_page(&mut self, page: &mut PageBytes) {
        fill_references(page, |reference| {
            self.checksum_short_run(reference.page);
            fill(reference, &mut self.written, &self.earlier_checksums);
        });
        self.written
            .insert(header::number(page), (xxh3_64(page), self.generation));
    }

    /// If `page` is the first page of a short, unwritten overflow run, precomputes the run's checksum. Its leaf stores that
    /// checksum and is written first.
    fn checksum_short_run(&mut self, page: PageNumber) {
        if self.written.contains_key(&page) {
            return;
        }
        let image = self.frozen.short_run(page);
        let Some((head, rest)) = image.and_then(<[u8]>::split_first_chunk::<HEADER_BYTES>) else {
            return;
        };
        let mut head = *head;
        header::set_generation_raw(&mut head, self.generation.0);
        let mut hasher = Xxh3::default();
        hasher.update(&head);
        hasher.update(rest);
        self.written
            .insert(page, (hasher.digest(), self.generation));
    }

    fn gather_used_map(&mut self) -> (PageNumber, AlignedBuffer) {
        let Some(parts) = &self.checkpoint else {
            unreachable!("only a checkpoint may write the used-page map")
        };
        let (number, page) = &parts.fixed_pages[self.next];
        let mut buffer = self.buffers.take(PAGE_BYTES);
        buffer.set_length(PAGE_BYTES);
        buffer.copy_from_slice(&page[..]);
        self.next += 1;
        (*number, buffer)
    }

    fn write_meta(&mut self, disk: &mut impl Disk) {
        assert!(
            self.unsynced == 0 && self.in_flight == 0 && self.failure.is_none(),
            "the meta page would reference pages that are not durable"
        );
        let Some(parts) = &mut self.checkpoint else {
            unreachable!("only a checkpoint may write a meta page")
        };

        // The meta page is the parent of the roots, whose checksums were not known when the job started.
        for (reference, _) in &mut parts.meta.roots {
            if reference.page != PageNumber::NONE && !reference.is_filled() {
                fill(reference, &mut self.written, &self.earlier_checksums);
            }
        }

        let mut buffer = AlignedBuffer::zeroed(PAGE_BYTES);
        let Some(page) = buffer.first_chunk_mut::<PAGE_BYTES>() else {
            unreachable!("the buffer must be one page long")
        };
        parts.meta.encode(parts.slot, page);

        let offset = PageNumber(parts.slot).offset();
        self.written_bytes += PAGE_BYTES as u64;
        self.in_flight += 1;
        disk.submit(
            self.token,
            Operation::WriteDurable {
                file: self.file,
                offset,
                buffer,
            },
        );
    }

    /// Whether the job stopped because the disk was full. File space is preallocated, but on copy-on-write file systems an
    /// overwrite needs new space too.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        let failure = self.failure.as_ref();
        self.in_flight == 0 && failure.is_some_and(DiskError::is_no_space)
    }

    /// Restarts the job after the disk was full. After a failed fsync it is unknown which writes reached the disk, so all are
    /// repeated. That is harmless, because the bytes are the same.
    pub fn restart(&mut self) {
        assert!(
            self.is_out_of_space(),
            "a job may restart only after a disk-full error"
        );
        assert!(
            !self.checksums_recorded && self.cleaned_images == 0,
            "cannot restart a job after pages were marked clean"
        );
        self.failure = None;
        // The images were gathered before the first write and are still valid.
        self.phase = Phase::Pages;
        self.next = 0;
        self.is_syncing = false;
        self.unsynced = 0;
    }

    /// Stops writing. Once [`CheckpointJob::step`] returns [`Progress::Finished`], nothing is in flight and the job may be dropped
    /// together with the store.
    pub fn abandon(&mut self) {
        self.phase = Phase::Done;
    }

    /// Handles the completion of one of the job's operations.
    pub fn on_completion(&mut self, completion: Completion) {
        assert!(
            completion.token == self.token && self.in_flight > 0,
            "the completion does not belong to this job"
        );
        self.in_flight -= 1;
        if let Some(buffer) = completion.buffer {
            self.buffers.release(buffer);
        }

        if let Err(error) = completion.result {
            // No automatic retry: after a failure the disk's contents are unknown. Any other error takes precedence over a full
            // disk.
            if self.failure.as_ref().is_none_or(DiskError::is_no_space) {
                self.failure = Some(error);
            }
            return;
        }

        // `FinalSync` begins while page writes may still be in flight, so only the completion of an fsync ends it.
        let ends_phase = match self.phase {
            Phase::FinalSync => self.is_syncing,
            Phase::Meta => true,
            Phase::Gathering | Phase::Pages | Phase::UsedMap | Phase::Done => false,
        };
        if ends_phase && self.in_flight == 0 {
            self.next_phase();
        }
        self.is_syncing = false;
    }
}

/// Fills in a reference's checksum and generation, from this job's writes or from earlier write-outs.
fn fill(
    reference: &mut Reference,
    written: &mut WrittenPages,
    earlier_checksums: &[Arc<WrittenPages>],
) {
    let page = reference.page;
    let found = written.get(&page).copied().or_else(|| {
        let found = earlier_checksums
            .iter()
            .find_map(|map| map.get(&page).copied());
        if let Some(found) = found {
            // Keep the checksum for the next job. A copy of the parent page that was made in the meantime may still lack it.
            written.insert(page, found);
        }
        found
    });
    let Some((checksum, generation)) = found else {
        unreachable!("page {page} is neither dirty nor recently written")
    };
    (reference.checksum, reference.generation) = (checksum, generation);
}
