//! A store on a [`Volume`], and the history that ages it.

use super::volume::{Counts, PageCache, Volume};
use crate::btree_support::rig::{new_device, options, path};
use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::{ReadView, Store};
use reeve_engine::command::{
    Body, COMMAND_FORMAT, Compact, Encoder, Header, LeaseGrant, Put, ValueEncoding,
};
use reeve_engine::disk::{FileHandle, Operation};
use reeve_engine::mvcc::{
    Budget, CompactTask, Events, LayoutMigrationTask, ResponseMode, State, Step, SweepMode,
    with_upcoming_pages,
};
use reeve_engine::pages::{Outcome, PAGE_BYTES, PageAccessError, WritePlan, blocking};
use reeve_random::SplitMix64;
use reeve_simulated_disk::{SimulatedDevice, SimulatedDisk, SimulatedSource};
use std::sync::{Arc, Mutex};

/// Memory that holds any store of these tests.
pub(super) const AMPLE_MEMORY: u64 = 1 << 30;

/// One key in [`LEASED_ONE_IN`] is attached to this lease.
pub(super) const LEASE: i64 = 1;
const LEASED_ONE_IN: u64 = 20;

const SLICE_UNITS: u32 = 512;

/// Each round of aging overwrites an eighth of the keys, compacts the earlier rounds and writes a checkpoint.
const ROUNDS: u64 = 12;

#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) keys: u64,
    pub(super) value_bytes: usize,
    pub(super) has_large_store_layout: bool,
}

/// The keys are long, so that the index has many leaves, and they are created in random order.
pub(super) fn key(number: u64) -> Vec<u8> {
    SplitMix64::new(number).draw().to_be_bytes().repeat(24)
}

pub(super) struct Member {
    pub(super) store: Store,
    disk: SimulatedDisk,
    file: FileHandle,
    cache: Arc<Mutex<PageCache>>,
    applier: Option<Applier>,
    encoder: Encoder,
}

impl Member {
    /// Opens the store with an empty page cache of `memory` bytes.
    pub(super) fn reboot(device: &SimulatedDevice, memory: u64) -> Member {
        let cache = Arc::new(Mutex::new(PageCache::with_capacity(
            memory as usize / PAGE_BYTES,
        )));
        let volume = Box::new(Volume {
            file: SimulatedSource::new(device, path(), 256 << 20).unwrap(),
            cache: Arc::clone(&cache),
        });

        let mut disk = device.attach();
        let opened =
            Store::open(&mut disk, &path(), volume, &options(memory / 2), |_| true).unwrap();
        Member {
            store: opened.store,
            disk,
            file: opened.file,
            cache,
            applier: None,
            encoder: Encoder::new(),
        }
    }

    /// The counts since the last call.
    pub(super) fn take_counts(&self) -> Counts {
        std::mem::take(&mut self.cache.lock().unwrap().counts)
    }

    pub(super) fn state(&self) -> State {
        self.read(|view, _| State::load(view).map(Step::Done))
    }

    /// Runs a reading task to its end.
    pub(super) fn read<T>(
        &self,
        mut step: impl FnMut(&ReadView<'_>, &mut Budget) -> Outcome<Step<T>>,
    ) -> T {
        let reader = self.store.reader();
        loop {
            let slice = || step(&reader.view(), &mut Budget::new(SLICE_UNITS));
            match reader.space().with_pages(slice).unwrap() {
                Step::Done(done) => return done,
                Step::Yield => {}
                Step::Refused(refusal) => panic!("{refusal}"),
            }
        }
    }

    /// Runs a writing task to its end.
    pub(super) fn write<T>(
        &mut self,
        mut step: impl FnMut(&mut Store, &mut Budget) -> Outcome<Step<T>>,
    ) -> T {
        loop {
            match step(&mut self.store, &mut Budget::new(SLICE_UNITS)) {
                Ok(Step::Done(done)) => return done,
                Ok(Step::Yield) => {}
                Ok(Step::Refused(refusal)) => panic!("{refusal}"),
                Err(PageAccessError::NeedPages(faults)) => {
                    self.store.unpin();
                    self.store.space().load_pages(&faults).unwrap();
                }
                Err(PageAccessError::NoSpace(_)) => self.grow(),
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn grow(&mut self) {
        let request = self.store.space_wanted().unwrap();
        let allocate = Operation::Allocate {
            file: self.file,
            offset: request.offset,
            length: request.length,
        };
        blocking::perform(&mut self.disk, allocate).unwrap();
        self.store.space_granted(request);
    }

    pub(super) fn apply(&mut self, body: &Body<'_>) {
        let mut applier = self
            .applier
            .take()
            .unwrap_or_else(|| self.write(|store, _| Applier::open(store).map(Step::Done)));
        let command = self
            .encoder
            .encode_as(&Header::default(), body, ValueEncoding::Packed)
            .unwrap();
        let index = applier.state().applied_index + 1;

        let mut task = ApplyTask::new(index, 1, &command, ResponseMode::Wanted).unwrap();
        let mut events = Events::new();
        events.set_enabled(false);
        self.write(|store, budget| task.step(&mut applier, store, budget, &mut events));
        self.applier = Some(applier);
    }

    /// Applies commands that are all committed, as the node does.
    pub(super) fn apply_queue(&mut self, bodies: &[Body<'_>]) {
        let mut applier = self.write(|store, _| Applier::open(store).map(Step::Done));
        let header = Header::default();
        let encode = |body| self.encoder.encode_as(&header, body, ValueEncoding::Packed);
        let commands: Vec<_> = bodies.iter().map(encode).map(Result::unwrap).collect();
        let mut events = Events::new();
        events.set_enabled(false);

        for (position, command) in commands.iter().enumerate() {
            let index = applier.state().applied_index + 1;
            let mut task = ApplyTask::new(index, 1, command, ResponseMode::Wanted).unwrap();
            self.write(
                |store, budget| match task.step(&mut applier, store, budget, &mut events) {
                    Err(PageAccessError::NeedPages(faults)) => {
                        let queue = commands[position..].iter().map(|command| &command[..]);
                        let responder = Some(header.request.member);
                        let faults = with_upcoming_pages(store, faults, queue, responder);
                        Err(PageAccessError::NeedPages(faults))
                    }
                    step => step,
                },
            );
        }
        self.applier = Some(applier);
    }

    fn publish(&mut self) {
        if let Some(mut applier) = self.applier.take() {
            self.write(|store, _| applier.save(store).map(Step::Done));
        }
        self.store.publish();
    }

    pub(super) fn checkpoint(&mut self) {
        self.publish();
        let plan = WritePlan {
            file: self.file,
            token: 1,
            sync_bytes: 1 << 20,
        };
        let applied = (self.state().applied_index, 1);
        let mut job = self.store.begin_checkpoint(applied, plan).unwrap();
        blocking::run_job(&mut self.disk, &mut job);
        self.store.finish_write_out(job).unwrap();
        self.store.catch_up();
    }
}

/// A device with a store of incompressible values, which random overwrites and compactions have scattered over its file.
pub(super) fn aged_store(shape: Shape) -> SimulatedDevice {
    let device = new_device();
    let mut member = Member::reboot(&device, AMPLE_MEMORY);
    member.store.allow_format(COMMAND_FORMAT);
    member.apply(&Body::LeaseGrant(LeaseGrant { id: LEASE, ttl: 60 }));

    let mut random = SplitMix64::new(1);
    let value: Vec<u8> = (0..shape.value_bytes)
        .map(|_| random.draw() as u8)
        .collect();
    let put = |member: &mut Member, number: u64| {
        member.apply(&Body::Put(Put {
            key: &key(number),
            value: &value,
            lease: if number.is_multiple_of(LEASED_ONE_IN) {
                LEASE
            } else {
                0
            },
            ..Put::default()
        }));
    };

    put(&mut member, 0);
    if shape.has_large_store_layout {
        member.publish();
        let mut migration = LayoutMigrationTask::new();
        member.write(|store, budget| migration.step(store, budget));
    }
    (1..shape.keys).for_each(|number| put(&mut member, number));
    member.checkpoint();

    for _ in 0..ROUNDS {
        let revision = member.state().revision;
        for _ in 0..shape.keys / 8 {
            put(&mut member, random.draw() % shape.keys);
        }
        member.apply(&Body::Compact(Compact {
            revision,
            physical: true,
        }));
        member.publish();

        let mut sweep = CompactTask::new();
        member.write(|store, budget| sweep.step(store, revision, SweepMode::Worthwhile, budget));
        member.checkpoint();
    }
    device
}
