//! Concurrency tests of the page layer under many thread interleavings.
//!
//! Goal: one thread writes, publishes and checkpoints. Meanwhile other threads read, pin roots, load and evict pages, and force
//! cached pages to be verified again. Every reader must see one published state at a time, no thread may panic or deadlock, and the
//! store must be consistent at the end.
//!
//! Method: the engine is built with shuttle's atomics and locks (`engine/src/sync.rs`). One thread runs at a time, and a seeded
//! scheduler picks the next thread at each atomic or lock operation. One scheduler switches threads at random. The other switches
//! only at a few points, which finds bugs that need one thread to stall for a long time. Crossbeam's epochs and the simulated disk
//! are not instrumented, so each of their operations is one step.
#![allow(clippy::unwrap_used, clippy::expect_used)]

// `reeve-simulated-disk` implements the traits of the ordinary engine, so its sources are compiled again for this one.
extern crate interleaved_engine as reeve_engine;
#[allow(dead_code, unreachable_pub, unused_imports)]
#[path = "../../disk/src/lib.rs"]
mod simulated_disk;

use interleaved_engine::btree::{Reader, Scrub, Store, StoreOptions, TreeId, View};
use interleaved_engine::disk::Operation;
use interleaved_engine::pages::{Outcome, PageAccessError, WritePlan, blocking, create_page_file};
use interleaved_engine::{PlantedBug, plant};
use shuttle::scheduler::{PctScheduler, RandomScheduler, Scheduler};
use shuttle::{Config, Runner, thread};
use simulated_disk::{SimulatedDevice, SimulatedDisk, SimulatedSource};
use std::path::Path;
use std::sync::Arc;

const KEYS: u32 = 120;
const MAX_FILE_BYTES: u64 = 2 << 20;
/// A cache of eight pages, which is less than the trees need.
const CACHE_BYTES: u64 = 64 << 10;

fn path() -> &'static Path {
    Path::new("/pages")
}

/// A large record: six fill a leaf.
fn record(number: u32, round: u8) -> ([u8; 4], [u8; 1200]) {
    (number.to_be_bytes(), [round; 1200])
}

struct Writer {
    disk: SimulatedDisk,
    store: Store,
    plan: WritePlan,
}

impl Writer {
    fn open(device: &SimulatedDevice) -> Writer {
        let mut disk = device.attach();
        let source = SimulatedSource::new(device, path().to_path_buf(), MAX_FILE_BYTES).unwrap();
        let options = StoreOptions {
            reserve_bytes: 64 << 10,
            cache_bytes: CACHE_BYTES,
        };
        let opened = Store::open(&mut disk, path(), Box::new(source), &options, |_| true).unwrap();
        let plan = WritePlan {
            file: opened.file,
            token: 1,
            sync_bytes: 1 << 20,
        };
        let mut store = opened.store;
        if let Some(request) = store.space_wanted() {
            let (file, offset, length) = (opened.file, request.offset, request.length);
            let operation = Operation::Allocate {
                file,
                offset,
                length,
            };
            blocking::perform(&mut disk, operation).unwrap();
            store.space_granted(request);
        }
        Writer { disk, store, plan }
    }

    fn write<T>(&mut self, mut act: impl FnMut(&mut Store) -> Outcome<T>) -> T {
        loop {
            match act(&mut self.store) {
                Ok(done) => return done,
                Err(PageAccessError::NeedPages(faults)) => {
                    self.store.unpin();
                    self.store.space().load_pages(&faults).unwrap();
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn put(&mut self, number: u32, round: u8) {
        let (key, value) = record(number, round);
        self.write(|store| store.insert(TreeId::Keys, &key, &value, None, true));
    }

    fn checkpoint(&mut self, applied: u64) {
        if let Some(mut job) = self.store.begin_checkpoint((applied, 1), self.plan) {
            blocking::run_job(&mut self.disk, &mut job);
            self.store.finish_write_out(job).unwrap();
        }
    }
}

/// The initial page file for each test run. All its records have the value of round 0.
fn file() -> Vec<u8> {
    let device = SimulatedDevice::new();
    create_page_file(&mut device.attach(), path(), [1, 2]).unwrap();
    let mut writer = Writer::open(&device);
    for number in 0..KEYS {
        writer.put(number, 0);
    }
    writer.store.publish();
    writer.checkpoint(1);
    let length = writer.store.occupied_bytes() as usize;
    drop(writer);
    let mut file = device.read_file(path()).unwrap();
    file.truncate(length);
    file
}

/// For each record in `numbers`, reads from one view the round in which the record was last written.
fn rounds(view: &impl View, numbers: &[u32]) -> Outcome<Vec<u8>> {
    let round = |number: &u32| {
        let found = view.get(TreeId::Keys, &number.to_be_bytes())?;
        let value = found.expect("every record should exist").inline();
        assert!(value.len() == 1200 && value.iter().all(|byte| *byte == value[0]));
        Ok(value[0])
    };
    numbers.iter().map(round).collect()
}

/// Reads pairs of records that always change together, both from the latest published state and from a pinned snapshot.
fn read(reader: &Reader) {
    let space = Arc::clone(reader.space());
    let pin = reader.pin();
    for number in [3, 27, 51] {
        let pair = [number, KEYS - 1 - number];
        let seen = space.with_pages(|| rounds(&reader.view(), &pair)).unwrap();
        assert_eq!(seen[0], seen[1], "a view must not mix two states");
        let pinned = space
            .with_pages(|| rounds(&reader.view_pinned(&pin).expect("pin aborted"), &pair))
            .unwrap();
        assert!(pinned[0] == pinned[1] && pinned[0] <= seen[0]);
    }
}

/// One test run: a writer, two readers, and a thread that invalidates earlier checksum verifications and scrubs the pages.
fn run(file: &[u8]) {
    let device = SimulatedDevice::new();
    device.write_file(path(), file);
    let mut writer = Writer::open(&device);
    let mut others = Vec::new();
    for _ in 0..2 {
        let reader = writer.store.reader();
        others.push(thread::spawn(move || read(&reader)));
    }
    let (mut scrub, space) = (
        Scrub::new(writer.store.reader()),
        Arc::clone(writer.store.space()),
    );
    others.push(thread::spawn(move || {
        for _ in 0..2 {
            space.expire_verifications();
            while !scrub.step(8).unwrap() {}
        }
    }));
    for round in 1..=2 {
        for number in [3, 27, 51] {
            writer.put(number, round);
            writer.put(KEYS - 1 - number, round);
            writer.store.publish();
        }
        writer.checkpoint(1 + u64::from(round));
    }
    for other in others {
        other.join().unwrap();
    }
    writer.store.verify().unwrap();
    writer.store.unpin();
}

fn explore(scheduler: impl Scheduler + 'static, file: &Arc<Vec<u8>>) {
    let mut config = Config::new();
    config.stack_size = 1 << 20;
    config.silence_warnings = true;
    let file = Arc::clone(file);
    Runner::new(scheduler, config).run(move || run(&file));
}

/// Builds the file inside a shuttle run, because the engine's atomics work only there.
fn initial_file() -> Arc<Vec<u8>> {
    let made = Arc::new(std::sync::Mutex::new(Vec::new()));
    let to = Arc::clone(&made);
    let mut config = Config::new();
    config.stack_size = 1 << 20;
    config.silence_warnings = true;
    Runner::new(RandomScheduler::new_from_seed(1, 1), config).run(move || {
        *to.lock().unwrap() = file();
    });
    let file = std::mem::take(&mut *made.lock().unwrap());
    Arc::new(file)
}

#[test]
fn random_schedules() {
    let scheduler =
        RandomScheduler::new_from_seed(reeve_tier::seed(2), reeve_tier::size(25, 100, 400));
    explore(scheduler, &initial_file());
}

#[test]
fn schedules_with_stalled_threads() {
    let scheduler =
        PctScheduler::new_from_seed(reeve_tier::seed(3), 3, reeve_tier::size(50, 200, 800));
    explore(scheduler, &initial_file());
}

/// Checks that these tests find an injected bug: the writer fails if a page is evicted between being staged and being copied.
#[test]
fn a_planted_race_is_found() {
    let file = initial_file();
    plant(Some(PlantedBug::SweptPageMissed));
    let found = std::panic::catch_unwind(|| {
        explore(PctScheduler::new_from_seed(3, 3, 5000), &file);
    });
    plant(None);
    let panic = found.expect_err("the planted bug was not found");
    let message = panic
        .downcast_ref::<String>()
        .expect("the panic payload should be a String");
    assert!(message.contains("must be staged before"), "{message}");
}
