//! Tests of trees that are written to a file and read back.
//!
//! Goal: the trees match the model, and a restart restores exactly the state of a checkpoint. This must hold with checkpoints,
//! spills (writes of all dirty pages without a checkpoint), page loads, evictions, pins and restarts at random moments.
//!
//! Method: the simulated disk, a cache far smaller than the store, and seeded random operations.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::btree_support::rig::Rig;
use crate::btree_support::*;
use crate::effort;
use reeve_engine::btree::{Pinned, Reader, Store, TreeId, View};
use reeve_engine::disk::Disk;
use reeve_engine::pages::{CheckpointJob, Progress, blocking};

/// A pinned snapshot of the store and its expected contents.
struct PinnedState {
    pinned: Pinned,
    model: Model,
}

/// One test run: the store and its expected contents.
struct Run {
    rig: Rig,
    random: Random,
    shape: Shape,
    model: Model,
    published: Model,
    /// The applied index and expected contents of each recent checkpoint.
    checkpoints: Vec<(u64, Model)>,
    job: Option<(CheckpointJob, Option<(u64, Model)>)>,
    pins: Vec<PinnedState>,
    applied: u64,
}

const CACHE_BYTES: u64 = 512 << 10;

impl Run {
    fn new(seed: u64, shape: Shape) -> Run {
        let mut rig = Rig::new(CACHE_BYTES);
        if seed % 2 == 1 {
            rig.write(enable_prefix_compression).unwrap();
        }
        Run {
            rig,
            random: Random::new(seed),
            shape,
            model: Model::new(),
            published: Model::new(),
            checkpoints: vec![(0, Model::new())],
            job: None,
            pins: Vec::new(),
            applied: 0,
        }
    }

    fn change(&mut self, removes: u64) {
        let key = key(&mut self.random, self.shape);
        if self.random.below(10) < removes {
            let removed = self.rig.remove(&key).unwrap();
            assert_eq!(removed, self.model.remove(&key[..]).is_some());
        } else {
            let value = value(&mut self.random, self.shape);
            self.rig.insert(&key, &value).unwrap();
            self.model.insert(key.into(), value.into());
        }
    }

    fn check_reads(&mut self) {
        let (key, other) = (
            key(&mut self.random, self.shape),
            key(&mut self.random, self.shape),
        );
        let model = &self.model;
        self.rig
            .write(|store| check_get(store, model, &key))
            .unwrap();
        let published = &self.published;
        self.rig
            .read_with_retry(|reader| check_get(&reader.view(), published, &key))
            .unwrap();
        self.rig
            .read_with_retry(|reader| check_walk(&reader.view(), published, &other, 5))
            .unwrap();
        let (from, to) = (key.as_slice().min(&other), key.as_slice().max(&other));
        self.rig
            .read_with_retry(|reader| check_count(&reader.view(), published, from, Some(to)))
            .unwrap();
        for PinnedState { pinned, model } in &self.pins {
            let lookup = |reader: &Reader| {
                check_get(
                    &reader.view_pinned(pinned).expect("pin aborted"),
                    model,
                    &key,
                )
            };
            self.rig.read_with_retry(lookup).unwrap();
        }
    }

    fn publish(&mut self) {
        self.rig.store.publish();
        self.published.clone_from(&self.model);
        self.applied += 1;
    }

    /// Starts a write-out (a job that writes dirty pages to the file), or continues the one in progress.
    fn write_out(&mut self) {
        if let Some((job, state)) = self.job.take() {
            let bytes = 8192 * self.random.below(40);
            match self.rig.advance(job, bytes) {
                Some(job) => self.job = Some((job, state)),
                None => self.record_checkpoint(state),
            }
            return;
        }
        let plan = self.rig.plan();
        let kind = self.random.below(6);
        if kind == 0 {
            self.job = self.rig.store.begin_spill(plan).map(|job| (job, None));
        } else if kind < 3 {
            self.job = self.rig.store.begin_write_back(plan).map(|job| (job, None));
        } else if let Some(job) = self.rig.store.begin_checkpoint((self.applied, 1), plan) {
            self.job = Some((job, Some((self.applied, self.published.clone()))));
        }
    }

    fn record_checkpoint(&mut self, state: Option<(u64, Model)>) {
        self.checkpoints.extend(state);
        // The file holds two checkpoints. Keep a few more, because one that was interrupted may or may not have completed.
        let old = self.checkpoints.len().saturating_sub(4);
        self.checkpoints.drain(..old);
    }

    fn pin_or_unpin(&mut self) {
        if self.pins.len() < 4 && self.random.below(2) == 0 {
            let (pinned, model) = (self.rig.reader.pin(), self.published.clone());
            self.pins.push(PinnedState { pinned, model });
        } else if !self.pins.is_empty() {
            let which = self.random.below(self.pins.len() as u64) as usize;
            let pin = self.pins.swap_remove(which);
            let view = self
                .rig
                .reader
                .view_pinned(&pin.pinned)
                .expect("pin aborted");
            check_all(&view, &pin.model, &self.rig.space);
        }
    }

    /// Simulates a kill and a restart.
    fn restart(&mut self) {
        self.pins.clear();
        if let Some((_, state)) = self.job.take() {
            // The checkpoint in progress may just have completed.
            self.record_checkpoint(state);
        }
        let device = self.rig.device.clone();
        let newest = self.random.below(4) > 0;
        let (latest, _) = self.checkpoints[self.checkpoints.len() - 1];
        self.rig = Rig::open(&device, CACHE_BYTES, |applied| newest || applied < latest)
            .or_else(|_| Rig::open(&device, CACHE_BYTES, |_| true))
            .unwrap();
        let index = self.rig.opened_at;
        let found = self
            .checkpoints
            .iter()
            .rposition(|(applied, _)| *applied == index);
        let (_, model) = &self.checkpoints[found.expect("opened at an unknown checkpoint")];
        // `self.applied` is not reset, so that each checkpoint gets a unique applied index.
        let model = model.clone();
        self.model.clone_from(&model);
        self.published = model;
        check_all(&self.rig.store, &self.model, &self.rig.space);
        self.verify();
    }

    fn verify(&mut self) {
        self.rig.store.verify().unwrap();
        self.rig.store.unpin();
    }
}

fn run(seed: u64, shape: Shape, operations: u64) -> u64 {
    let mut run = Run::new(seed, shape);
    let mut page_ins = 0;
    for operation in 0..operations {
        let removes = if (operation / (operations / 6 + 1)).is_multiple_of(2) {
            3
        } else {
            6
        };
        run.change(removes);
        match run.random.below(200) {
            0..20 => run.check_reads(),
            20..40 => run.publish(),
            40..80 => run.write_out(),
            80..82 => run.pin_or_unpin(),
            82 if operation % 7 == 0 => {
                page_ins += run.rig.page_ins;
                run.restart();
            }
            83 => run.verify(),
            _ => {}
        }
    }
    run.publish();
    check_all(&run.rig.reader.view(), &run.published, &run.rig.space);
    page_ins + run.rig.page_ins
}

#[test]
fn small_records() {
    let shape = Shape {
        keys: 8000,
        long_keys: false,
        big_blobs: false,
    };
    let seeds = effort::seeds(1, 1, 3);
    let page_ins: u64 = seeds.map(|seed| run(seed, shape, 15_000)).sum();
    assert!(
        page_ins > 200,
        "the cache was too large to matter: {page_ins} page-ins"
    );
}

#[test]
fn long_keys_and_overflow_pages() {
    let shape = Shape {
        keys: 1500,
        long_keys: true,
        big_blobs: false,
    };
    let seeds = effort::seeds(10, 1, 3);
    let page_ins: u64 = seeds.map(|seed| run(seed, shape, 6_000)).sum();
    assert!(
        page_ins > 200,
        "the cache was too large to matter: {page_ins} page-ins"
    );
}

#[test]
fn blobs_up_to_the_request_limit() {
    run(
        99,
        Shape {
            keys: 200,
            long_keys: false,
            big_blobs: true,
        },
        1_500,
    );
}

#[test]
fn an_unchanged_tree_survives_write_outs_of_other_trees() {
    let mut rig = Rig::new(CACHE_BYTES);
    let insert = |store: &mut Store, tree, key: &[u8]| store.insert(tree, key, b"", None, true);
    rig.write(|store| insert(store, TreeId::Leases, b"lease"))
        .unwrap();
    rig.store.publish();
    rig.checkpoint(1);
    for round in 0..6_u8 {
        rig.write(|store| insert(store, TreeId::Keys, &[round]))
            .unwrap();
        rig.store.publish();
        let plan = rig.plan();
        let mut job = rig.store.begin_spill(plan).unwrap();
        blocking::run_job(&mut rig.disk, &mut job);
        rig.store.finish_write_out(job).unwrap();
        let lookup = |reader: &Reader| Ok(reader.view().get(TreeId::Leases, b"lease")?.is_some());
        assert!(rig.read_with_retry(lookup).unwrap());
    }
    rig.checkpoint(2);
    let rig = Rig::open(&rig.device, CACHE_BYTES, |_| true).unwrap();
    assert_eq!(rig.opened_at, 2);
    assert_eq!(rig.store.verify().unwrap().records, 7);
}

/// When a root page is replaced by its only child, the new root is a page that was written long ago and that no newer page refers
/// to. It must stay readable while other trees are written out.
#[test]
fn a_collapsed_root_survives_write_outs_of_other_trees() {
    let mut rig = Rig::new(CACHE_BYTES);
    let insert =
        |store: &mut Store, tree, key: &[u8]| store.insert(tree, key, &[7; 900], None, true);
    for key in 0..16_u8 {
        rig.write(|store| insert(store, TreeId::Keys, &[key]))
            .unwrap();
    }
    // The root page is copied while its children are being written, so the copy lacks the checksum of its right-hand child.
    let plan = rig.plan();
    let mut job = rig.store.begin_spill(plan).unwrap();
    rig.write(|store| insert(store, TreeId::Keys, &[0]))
        .unwrap();
    blocking::run_job(&mut rig.disk, &mut job);
    rig.store.finish_write_out(job).unwrap();
    let mut removed = 0;
    while rig.store.verify().unwrap().leaves > 1 {
        assert!(rig.remove(&[removed]).unwrap());
        removed += 1;
    }
    rig.store.publish();
    for round in 0..4_u8 {
        rig.write(|store| insert(store, TreeId::Leases, &[round]))
            .unwrap();
        rig.store.publish();
        rig.spill();
        let lookup = |reader: &Reader| Ok(reader.view().get(TreeId::Keys, &[15])?.is_some());
        assert!(rig.read_with_retry(lookup).unwrap());
    }
    rig.checkpoint(1);
    let rig = Rig::open(&rig.device, CACHE_BYTES, |_| true).unwrap();
    assert_eq!(
        rig.store.verify().unwrap().records,
        u64::from(16 - removed) + 4
    );
}

/// A batch of changes that does not fit in memory is written out repeatedly before it is published. Some of these write-outs cover
/// only part of the dirty pages. Their checksums must be kept until the next full write-out, even if nothing is published in
/// between.
#[test]
fn a_large_unpublished_batch_survives_partial_write_outs() {
    let mut rig = Rig::new(CACHE_BYTES);
    rig.store.publish();
    let mut inserted = 0_u8;
    let mut insert = |rig: &mut Rig| {
        inserted += 1;
        let (key, blob) = ([inserted], [inserted; 9000]);
        rig.write(|store| store.insert(TreeId::Keys, &key, b"", Some(&blob), true))
            .unwrap();
    };
    for _ in 0..3 {
        for _ in 0..4 {
            insert(&mut rig);
            rig.write_back();
        }
        insert(&mut rig);
        rig.spill();
    }
    rig.store.publish();
    rig.checkpoint(1);
    let rig = Rig::open(&rig.device, CACHE_BYTES, |_| true).unwrap();
    assert_eq!(rig.store.verify().unwrap().records, u64::from(inserted));
}

/// The flag must stay set even if the key metadata tree (`facts`) becomes empty again, because releases without prefix compression
/// must not open the file.
#[test]
fn the_prefix_compression_flag_is_permanent() {
    let features = |rig: &Rig| {
        let file = rig
            .device
            .read_file(&crate::btree_support::rig::path())
            .unwrap();
        [file[48], file[8192 + 48]]
    };
    let mut rig = Rig::new(CACHE_BYTES);
    let mut applied = 0;
    let mut change = |rig: &mut Rig| {
        for _ in 0..2 {
            applied += 1;
            rig.write(|store| store.insert(TreeId::Keys, b"key", b"", None, true))
                .unwrap();
            rig.store.publish();
            rig.checkpoint(applied);
        }
        features(rig)
    };
    assert_eq!(change(&mut rig), [0, 0]);
    rig.write(enable_prefix_compression).unwrap();
    assert_eq!(change(&mut rig), [3, 3]);
    rig.write(|store| store.remove(TreeId::Facts, b"any"))
        .unwrap();
    assert_eq!(change(&mut rig), [2, 2]);
    let mut reopened = Rig::open(&rig.device.copy(), CACHE_BYTES, |_| true).unwrap();
    assert_eq!(change(&mut reopened), [2, 2]);
}

#[test]
fn an_urgent_checkpoint_submits_more_concurrent_writes() {
    // Enough data for more than 24 writes of the maximum size.
    const KEYS: u64 = 10_000;
    let mut rig = Rig::new(CACHE_BYTES);
    let value = Value {
        inline: Vec::new(),
        blob: Some(vec![7; 1000]),
        live: true,
    };
    for number in 0..KEYS {
        rig.insert(&number.to_be_bytes(), &value).unwrap();
    }
    rig.store.publish();
    let plan = rig.plan();
    let mut job = rig.store.begin_checkpoint((1, 1), plan).unwrap();
    // Disable intermediate fsyncs. Otherwise the job would pause for one after four writes.
    job.sync_after(u64::MAX);
    while job.step(&mut rig.disk, u64::MAX) == Progress::Paced {}
    assert_eq!(rig.disk.outstanding(), 4);

    job.raise_queue_depth();
    assert_eq!(job.step(&mut rig.disk, u64::MAX), Progress::Waiting);
    assert_eq!(rig.disk.outstanding(), 24);

    blocking::run_job(&mut rig.disk, &mut job);
    rig.store.finish_write_out(job).unwrap();
    let rig = Rig::open(&rig.device, CACHE_BYTES, |_| true).unwrap();
    assert_eq!(rig.opened_at, 1);
    assert_eq!(rig.store.verify().unwrap().records, KEYS);
}

#[test]
fn leaves_and_the_overflow_pages_between_them_are_written_together() {
    const KEYS: u64 = 600;
    let mut rig = Rig::new(CACHE_BYTES);
    for number in 0..KEYS {
        // Four values of one overflow page each, and then one that takes almost half of a leaf.
        let length = if number % 5 == 4 { 3500 } else { 8000 };
        let value = Value {
            inline: Vec::new(),
            blob: Some(vec![number as u8; length]),
            live: true,
        };
        rig.insert(&number.to_be_bytes(), &value).unwrap();
    }
    rig.store.publish();
    let plan = rig.plan();
    let mut job = rig.store.begin_checkpoint((1, 1), plan).unwrap();
    job.sync_after(u64::MAX);
    let (bytes, operations_before) = (job.total_bytes(), rig.device.operations());
    blocking::run_job(&mut rig.disk, &mut job);
    let bytes_per_operation = bytes / (rig.device.operations() - operations_before);
    assert!(
        bytes_per_operation > 128 << 10,
        "{bytes_per_operation} bytes per write"
    );

    rig.store.finish_write_out(job).unwrap();
    let rig = Rig::open(&rig.device, CACHE_BYTES, |_| true).unwrap();
    assert_eq!(rig.store.verify().unwrap().records, KEYS);
}
