//! A store on a simulated disk, with helpers that load pages and allocate file space when the store asks for them.

use reeve_engine::btree::{Reader, Store, StoreOptions, TreeId};
use reeve_engine::disk::{FileHandle, Operation};
use reeve_engine::pages::{
    CheckpointJob, CheckpointSummary, Generation, OpenError, Outcome, PageAccessError, PageFault,
    PageSource, PageSpace, WritePlan, blocking, create_page_file,
};
use reeve_simulated_disk::{SimulatedDevice, SimulatedDisk, SimulatedSource};
use std::path::{Path, PathBuf};
use std::ptr::NonNull;
use std::sync::Arc;

/// The path of the page file.
pub fn path() -> PathBuf {
    PathBuf::from("/data/pages")
}

/// The maximum size of a test's page file.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The number of retries after which an operation is considered stuck.
const ATTEMPTS: u64 = 2000;

/// Checks that each page fault carries the page's expected generation, as it must if it comes from a new view.
pub fn assert_generations_known(faults: &[PageFault]) {
    for fault in faults {
        assert!(
            fault.generation != Generation::NONE,
            "{fault:?} has no expected generation"
        );
    }
}

/// A store with its simulated disk and page file.
pub struct Rig {
    pub device: SimulatedDevice,
    pub disk: SimulatedDisk,
    pub store: Store,
    pub reader: Reader,
    pub file: FileHandle,
    pub space: Arc<PageSpace>,
    /// The address at which the file's pages are mapped.
    memory: NonNull<u8>,
    /// The number of times that pages had to be loaded.
    pub page_ins: u64,
    /// The applied index of the checkpoint with which the store was opened.
    pub opened_at: u64,
}

/// Store options with a small reserve, so that tests reach the limits.
pub fn options(cache_bytes: u64) -> StoreOptions {
    StoreOptions {
        reserve_bytes: 1 << 20,
        cache_bytes,
    }
}

/// A simulated storage device with an empty page file.
pub fn new_device() -> SimulatedDevice {
    let device = SimulatedDevice::new();
    device.make_directory(Path::new("/data"));
    create_page_file(&mut device.attach(), &path(), [7, 8]).unwrap();
    device
}

impl Rig {
    /// Opens the page file on `device`, at the newest checkpoint whose applied index `usable` accepts.
    pub fn open(
        device: &SimulatedDevice,
        cache_bytes: u64,
        mut usable: impl FnMut(u64) -> bool,
    ) -> Result<Rig, OpenError> {
        Rig::open_where(device, cache_bytes, |summary| {
            assert_eq!(summary.identity, [7, 8]);
            usable(summary.applied_index)
        })
    }

    /// Opens the page file without checking which member it belongs to.
    pub fn open_any(device: &SimulatedDevice) -> Result<Rig, OpenError> {
        Rig::open_where(device, u64::MAX, |_| true)
    }

    fn open_where(
        device: &SimulatedDevice,
        cache_bytes: u64,
        usable: impl FnMut(&CheckpointSummary) -> bool,
    ) -> Result<Rig, OpenError> {
        let mut disk = device.attach();
        let source = SimulatedSource::new(device, path(), MAX_FILE_BYTES).unwrap();
        let memory = source.base();
        let options = options(cache_bytes);
        let opened = Store::open(&mut disk, &path(), Box::new(source), &options, usable)?;
        Ok(Rig {
            device: device.clone(),
            disk,
            reader: opened.store.reader(),
            space: Arc::clone(opened.store.space()),
            memory,
            store: opened.store,
            file: opened.file,
            page_ins: 0,
            opened_at: opened.checkpoint.applied_index,
        })
    }

    /// A store in a new file.
    pub fn new(cache_bytes: u64) -> Rig {
        Rig::open(&new_device(), cache_bytes, |_| true).unwrap()
    }

    /// Retries a write, loading pages and allocating space as it requests them.
    pub fn write<T>(&mut self, mut act: impl FnMut(&mut Store) -> Outcome<T>) -> Outcome<T> {
        for attempt in 0.. {
            assert!(attempt < ATTEMPTS, "the write is stuck retrying");
            match act(&mut self.store) {
                Err(PageAccessError::NeedPages(faults)) => {
                    assert_generations_known(&faults);
                    self.store.unpin();
                    self.page_ins += 1;
                    self.space.load_pages(&faults)?;
                }
                Err(PageAccessError::NoSpace(no_space)) => {
                    if !self.allocate() {
                        return Err(no_space.into());
                    }
                }
                outcome => return outcome,
            }
        }
        unreachable!("the retry loop must return or panic")
    }

    /// Allocates file space if the store requests any. Returns whether space was allocated.
    pub fn allocate(&mut self) -> bool {
        let Some(request) = self.store.space_wanted() else {
            return false;
        };
        let (file, offset, length) = (self.file, request.offset, request.length);
        let operation = Operation::Allocate {
            file,
            offset,
            length,
        };
        let granted = blocking::perform(&mut self.disk, operation).is_ok();
        if granted {
            self.store.space_granted(request);
        }
        granted
    }

    /// Retries a read of the published state, loading pages as it requests them.
    pub fn read_with_retry<T>(&mut self, mut act: impl FnMut(&Reader) -> Outcome<T>) -> Outcome<T> {
        for attempt in 0.. {
            assert!(attempt < ATTEMPTS, "the read is stuck retrying");
            match act(&self.reader) {
                Err(PageAccessError::NeedPages(faults)) => {
                    assert_generations_known(&faults);
                    self.page_ins += 1;
                    self.space.load_pages(&faults)?;
                }
                outcome => return outcome,
            }
        }
        unreachable!("the retry loop must return or panic")
    }

    pub fn insert(&mut self, key: &[u8], value: &super::Value) -> Outcome<()> {
        self.write(|store| {
            store.insert(
                TreeId::Keys,
                key,
                &value.inline,
                value.blob.as_deref(),
                value.live,
            )
        })
    }

    pub fn remove(&mut self, key: &[u8]) -> Outcome<bool> {
        self.write(|store| store.remove(TreeId::Keys, key))
    }

    pub fn plan(&self) -> WritePlan {
        WritePlan {
            file: self.file,
            token: 99,
            sync_bytes: 1 << 20,
        }
    }

    /// Writes all dirty pages to the file without a checkpoint.
    pub fn spill(&mut self) {
        let plan = self.plan();
        let mut job = self
            .store
            .begin_spill(plan)
            .expect("the write-out should start");
        blocking::run_job(&mut self.disk, &mut job);
        self.store.finish_write_out(job).unwrap();
    }

    /// Writes the dirty pages that are unlikely to change again.
    pub fn write_back(&mut self) {
        let plan = self.plan();
        let mut job = self
            .store
            .begin_write_back(plan)
            .expect("the write-out should start");
        blocking::run_job(&mut self.disk, &mut job);
        self.store.finish_write_out(job).unwrap();
    }

    /// Flips a bit in the file's mapping, as if the operating system had evicted the page and reread it from a disk with bit rot.
    #[allow(unsafe_code)]
    pub fn flip_mapped_bit(&mut self, offset: usize) {
        assert!((offset as u64) < MAX_FILE_BYTES);
        // SAFETY: the offset is within the source's range, which lives as long as the store, and no view is alive.
        unsafe { *self.memory.as_ptr().add(offset) ^= 1 }
    }

    /// Runs a checkpoint to completion.
    pub fn checkpoint(&mut self, applied: u64) {
        let plan = self.plan();
        let mut job = self
            .store
            .begin_checkpoint((applied, 1), plan)
            .expect("the write-out should start");
        blocking::run_job(&mut self.disk, &mut job);
        self.store.finish_write_out(job).unwrap();
    }

    /// Advances a write-out job by one step. If the job has finished, passes it to the store and returns `None`.
    pub fn advance(&mut self, mut job: CheckpointJob, bytes: u64) -> Option<CheckpointJob> {
        use reeve_engine::disk::Disk;
        use reeve_engine::pages::Progress;
        match job.step(&mut self.disk, bytes) {
            Progress::Finished => {
                self.store.finish_write_out(job).unwrap();
                return None;
            }
            Progress::Paced => {}
            Progress::Waiting => {
                let mut completions = Vec::new();
                self.disk.wait(&mut completions);
                for completion in completions {
                    job.on_completion(completion);
                }
            }
        }
        Some(job)
    }
}
