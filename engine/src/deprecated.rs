//! Deprecated public items, mostly former names. Each module re-exports its own under the old path.
#![allow(deprecated)]

pub(crate) mod disk {
    use crate::disk::simulated::{CrashOutcome, FaultInjector, IoOutcome};
    use crate::disk::{MINIMUM_LINUX_VERSION, SimulatedDevice, SimulatedDisk, UringUnavailable};
    use std::path::Path;

    /// Former name of [`FaultInjector`].
    #[deprecated(note = "renamed to `FaultInjector`")]
    pub use crate::disk::simulated::FaultInjector as Host;

    /// Former name of [`SimulatedDevice`].
    #[deprecated(note = "renamed to `SimulatedDevice`")]
    pub type SimulatedMedium = SimulatedDevice;

    /// Former name of [`CrashOutcome`].
    #[deprecated(note = "renamed to `CrashOutcome`")]
    pub type Fate = CrashOutcome;

    /// Former name of [`IoOutcome`].
    #[deprecated(note = "renamed to `IoOutcome`")]
    pub type Verdict = IoOutcome;

    impl IoOutcome {
        /// Former name of [`IoOutcome::IMMEDIATE_SUCCESS`].
        #[deprecated(note = "renamed to `IMMEDIATE_SUCCESS`")]
        pub const PROMPT: Self = Self::IMMEDIATE_SUCCESS;
    }

    impl SimulatedDisk {
        /// Former name of [`SimulatedDisk::device`].
        #[deprecated(note = "renamed to `device`")]
        #[must_use]
        pub fn medium(&self) -> SimulatedDevice {
            self.device()
        }
    }

    /// Former name of [`MINIMUM_LINUX_VERSION`].
    #[deprecated(note = "renamed to `MINIMUM_LINUX_VERSION`")]
    pub const LEAST_LINUX: &str = MINIMUM_LINUX_VERSION;

    impl UringUnavailable {
        /// Former name of [`UringUnavailable::is_permanent`].
        #[deprecated(note = "renamed to `is_permanent`")]
        #[must_use]
        pub fn is_lasting(&self) -> bool {
            self.is_permanent()
        }
    }

    impl SimulatedDevice {
        /// Former name of [`SimulatedDevice::set_fault_injector`].
        #[deprecated(note = "renamed to `set_fault_injector`")]
        pub fn set_host(&self, injector: impl FaultInjector + 'static) {
            self.set_fault_injector(injector);
        }

        /// Former name of [`SimulatedDevice::corrupt`].
        #[deprecated(note = "renamed to `corrupt`")]
        pub fn damage(&self, path: &Path, offset: u64, change: impl FnMut(&mut [u8])) -> bool {
            self.corrupt(path, offset, change)
        }

        /// Former name of [`SimulatedDevice::lose_power_randomly`].
        #[deprecated(note = "renamed to `lose_power_randomly`")]
        pub fn lose_power_by_chance(&self, seed: u64) {
            self.lose_power_randomly(seed);
        }
    }
}

pub(crate) mod pages {
    use crate::pages::{Corruption, CorruptionKind, PageFault, PageSpace, TreeId};

    /// Former name of [`PageAccessError`](crate::pages::PageAccessError).
    #[deprecated(note = "renamed to `PageAccessError`")]
    pub type Stop = crate::pages::PageAccessError;

    /// Former name of [`Corruption`].
    #[deprecated(note = "renamed to `Corruption`")]
    pub type Damage = Corruption;

    /// Former name of [`CorruptionKind`].
    #[deprecated(note = "renamed to `CorruptionKind`")]
    pub type DamageKind = CorruptionKind;

    /// Former name of [`crate::pages::blocking`].
    #[deprecated(note = "renamed to `blocking`")]
    pub mod drive {
        pub use crate::pages::blocking::{perform, read, run_job};
    }

    impl PageSpace {
        /// Former name of [`PageSpace::load_pages`].
        #[deprecated(note = "renamed to `load_pages`")]
        #[allow(clippy::missing_errors_doc)]
        pub fn bring_in(&self, faults: &[PageFault]) -> Result<(), Corruption> {
            self.load_pages(faults)
        }

        /// Former name of [`PageSpace::detect_external_writes`].
        #[deprecated(note = "renamed to `detect_external_writes`")]
        pub fn look_for_writes(&self) {
            self.detect_external_writes();
        }

        /// The former name of [`Self::load_cached_pages`].
        #[deprecated(note = "use `load_cached_pages`")]
        #[allow(clippy::missing_errors_doc)]
        pub fn bring_in_cached(&self, faults: &[PageFault]) -> Result<bool, Corruption> {
            self.load_cached_pages(faults)
        }

        /// The former name of [`Self::worst_case_cache_pages`].
        #[deprecated(note = "use `worst_case_cache_pages`")]
        #[must_use]
        pub fn scattered_pages(&self) -> usize {
            self.worst_case_cache_pages()
        }

        /// The former name of [`Self::expire_verifications`].
        #[deprecated(note = "use `expire_verifications`")]
        pub fn expire_checks(&self) {
            self.expire_verifications();
        }
    }

    impl TreeId {
        /// Former name of [`TreeId::SNAPSHOT_COUNT`].
        #[deprecated(note = "renamed to `SNAPSHOT_COUNT`")]
        pub const TRAVELLING: usize = TreeId::SNAPSHOT_COUNT;
    }
}

pub(crate) mod wal {
    use crate::wal::{Corruption, SegmentSpace, Wal};

    /// Former name of [`Corruption`].
    #[deprecated(note = "renamed to `Corruption`")]
    pub type Damage = Corruption;

    /// Former name of [`SegmentSpace`].
    #[deprecated(note = "renamed to `SegmentSpace`")]
    pub type SegmentRoom = SegmentSpace;

    impl Wal {
        /// Former name of [`Wal::segment_space`].
        #[deprecated(note = "renamed to `segment_space`")]
        #[must_use]
        pub fn segment_room(&self) -> SegmentSpace {
            self.segment_space()
        }
    }
}

/// Re-exported by [`crate::auth`].
pub(crate) mod auth {
    use crate::auth::{AuthState, RoleRecord, UserRecord};
    use crate::pages::Outcome;
    use crate::rows::Writer;

    /// The former name of [`PermissionCheck`](crate::auth::PermissionCheck).
    #[deprecated(note = "use `PermissionCheck`")]
    pub type Judgement = crate::auth::PermissionCheck;

    /// The former name of [`PermissionCache`](crate::auth::PermissionCache).
    #[deprecated(note = "use `PermissionCache`")]
    pub type Permits = crate::auth::PermissionCache;

    /// The former name of [`import_user`](crate::auth::import_user).
    #[deprecated(note = "use `import_user`")]
    #[allow(clippy::missing_errors_doc)]
    pub fn take_over_user(store: &mut impl Writer, name: &[u8], user: &UserRecord) -> Outcome<()> {
        crate::auth::import_user(store, name, user)
    }

    /// The former name of [`import_role`](crate::auth::import_role).
    #[deprecated(note = "use `import_role`")]
    #[allow(clippy::missing_errors_doc)]
    pub fn take_over_role(store: &mut impl Writer, name: &[u8], role: &RoleRecord) -> Outcome<()> {
        crate::auth::import_role(store, name, role)
    }

    /// The former name of [`import_state`](crate::auth::import_state).
    #[deprecated(note = "use `import_state`")]
    #[allow(clippy::missing_errors_doc)]
    pub fn take_over_state(store: &mut impl Writer, state: AuthState) -> Outcome<()> {
        crate::auth::import_state(store, state)
    }
}

/// Re-exported by [`crate::btree`].
pub(crate) mod btree {
    use crate::btree::Store;
    use crate::pages::{CheckpointJob, Corruption, Outcome, PageSpace, WritePlan};

    /// The former name of [`TreeStats`](crate::btree::TreeStats).
    #[deprecated(note = "use `TreeStats`")]
    pub type Census = crate::btree::TreeStats;

    /// The former name of [`blocking_read`](crate::btree::blocking_read).
    #[deprecated(note = "use `blocking_read`")]
    #[allow(clippy::missing_errors_doc)]
    pub fn patiently<T>(space: &PageSpace, look: impl Fn() -> Outcome<T>) -> Result<T, Corruption> {
        crate::btree::blocking_read(space, look)
    }

    impl Store {
        /// The former name of [`Store::unpin`].
        #[deprecated(note = "use `unpin`")]
        pub fn rest(&mut self) {
            self.unpin();
        }

        /// The former name of [`Store::release_written`].
        #[deprecated(note = "use `release_written`")]
        pub fn take_back(&mut self, job: &mut CheckpointJob, images: usize) -> bool {
            self.release_written(job, images)
        }

        /// The former name of [`Self::begin_write_back`].
        #[deprecated(note = "use `begin_write_back`")]
        #[must_use]
        pub fn begin_advance(&mut self, plan: WritePlan) -> Option<CheckpointJob> {
            self.begin_write_back(plan)
        }

        /// The former name of [`Self::shrink_file`].
        #[deprecated(note = "use `shrink_file`")]
        #[must_use]
        pub fn cut_file(&mut self) -> Option<u64> {
            self.shrink_file()
        }

        /// The former name of [`Self::is_fragmented`].
        #[deprecated(note = "use `is_fragmented`")]
        #[must_use]
        pub fn is_scattered(&self) -> bool {
            self.is_fragmented()
        }
    }
}

/// Re-exported by [`crate::mvcc`].
pub(crate) mod mvcc {
    use crate::btree::View;
    use crate::mvcc::{CompactTask, Demand, Events};
    use crate::pages::Outcome;

    /// The former name of [`SpaceEstimate`](crate::mvcc::SpaceEstimate).
    #[deprecated(note = "use `SpaceEstimate`")]
    pub type Room = crate::mvcc::SpaceEstimate;

    /// The former name of [`SpacePurpose`](crate::mvcc::SpacePurpose).
    #[deprecated(note = "use `SpacePurpose`")]
    pub type RoomFor = crate::mvcc::SpacePurpose;

    /// The former name of [`LayoutMigrationTask`](crate::mvcc::LayoutMigrationTask).
    #[deprecated(note = "use `LayoutMigrationTask`")]
    pub type SeparateTask = crate::mvcc::LayoutMigrationTask;

    /// The former name of [`HistoryImport`](crate::mvcc::HistoryImport).
    #[deprecated(note = "use `HistoryImport`")]
    pub type TakeOver = crate::mvcc::HistoryImport;

    /// The former name of [`ImportedState`](crate::mvcc::ImportedState).
    #[deprecated(note = "use `ImportedState`")]
    pub type TakenOverState = crate::mvcc::ImportedState;

    /// The former name of [`crate::mvcc::MAX_RESPONSE_BYTES`].
    #[deprecated(note = "use `MAX_RESPONSE_BYTES`")]
    pub const ANSWER_BYTES: u64 = crate::mvcc::MAX_RESPONSE_BYTES;

    /// The former name of [`ResponseMode`](crate::mvcc::ResponseMode).
    #[deprecated(note = "use `ResponseMode`")]
    pub type Answer = crate::mvcc::ResponseMode;

    /// The former name of [`SweepMode`](crate::mvcc::SweepMode).
    #[deprecated(note = "use `SweepMode`")]
    pub type Thoroughness = crate::mvcc::SweepMode;

    impl Events {
        /// The former name of [`Events::set_enabled`].
        #[deprecated(note = "use `set_enabled`")]
        pub fn want(&mut self, is_enabled: bool) {
            self.set_enabled(is_enabled);
        }

        /// The former name of [`Events::omitted_revisions`].
        #[deprecated(note = "use `omitted_revisions`")]
        #[must_use]
        pub fn oversized(&self) -> &[i64] {
            self.omitted_revisions()
        }
    }

    impl CompactTask {
        /// The former name of [`CompactTask::has_dead_rows`].
        #[deprecated(note = "use `has_dead_rows`")]
        #[allow(clippy::missing_errors_doc)]
        pub fn has_left_some(view: &impl View) -> Outcome<bool> {
            Self::has_dead_rows(view)
        }

        /// The former name of [`CompactTask::take_compacted_count`].
        #[deprecated(note = "use `take_compacted_count`")]
        pub fn take_let_go(&mut self) -> u64 {
            self.take_compacted_count()
        }
    }

    impl Demand {
        /// The former name of [`Demand::from_lengths`].
        #[deprecated(note = "use `from_lengths`")]
        #[must_use]
        pub fn at_a_glance(command: &[u8]) -> Option<Demand> {
            Self::from_lengths(command)
        }
    }
}

/// Re-exported by [`crate::snapshot`].
pub(crate) mod snapshot {
    /// The former name of [`crate::snapshot::BuildStatus`].
    #[deprecated(note = "use `BuildStatus`")]
    pub type Building = crate::snapshot::BuildStatus;
}

impl crate::lease::Lessor {
    /// The former name of [`Self::retry_later`].
    #[deprecated(note = "use `retry_later`")]
    pub fn put_off(&mut self, id: i64, now_ms: u64) {
        self.retry_later(id, now_ms);
    }
}

impl crate::snapshot::SnapshotBuilder {
    /// The former name of [`Self::needs_input`].
    #[deprecated(note = "use `needs_input`")]
    #[must_use]
    pub fn is_hungry(&self) -> bool {
        self.needs_input()
    }
}

impl crate::pages::CheckpointJob {
    /// The former name of [`Self::restart`].
    #[deprecated(note = "use `restart`")]
    pub fn begin_again(&mut self) {
        self.restart();
    }

    /// The former name of [`Self::raise_queue_depth`].
    #[deprecated(note = "use `raise_queue_depth`")]
    pub fn hurry(&mut self) {
        self.raise_queue_depth();
    }
}

impl crate::apply::ApplyTask {
    /// The former name of [`Self::discard_response`].
    #[deprecated(note = "use `discard_response`")]
    pub fn leave_unanswered(&mut self) {
        self.discard_response();
    }

    /// The former name of [`Self::may_change_many_keys`].
    #[deprecated(note = "use `may_change_many_keys`")]
    #[must_use]
    pub fn may_be_long(&self) -> bool {
        self.may_change_many_keys()
    }
}

impl crate::btree::Cursor<'_> {
    /// The former name of [`Self::for_full_scan`].
    #[deprecated(note = "use `for_full_scan`")]
    #[must_use]
    pub fn for_long_walks(self) -> Self {
        self.for_full_scan()
    }
}

impl crate::btree::DefragmentTask {
    /// The former name of [`Self::run_pages`].
    #[deprecated(note = "use `run_pages`")]
    #[must_use]
    pub fn in_runs(&self) -> u64 {
        self.run_pages()
    }
}

impl crate::disk::BufferPool {
    /// The former name of [`Self::release`].
    #[deprecated(note = "use `release`")]
    pub fn give_back(&mut self, buffer: crate::disk::AlignedBuffer) {
        self.release(buffer);
    }
}

/// What remains of background deletes. Every delete now runs to its end before the next command starts.
pub(crate) mod background_deletes {
    use crate::apply::{Applied, Applier, ApplyTask};
    use crate::btree::{Pinned, Store, View};
    use crate::mvcc::{Digest, Events, WatchScan};
    use crate::pages::Outcome;
    use crate::rows::Budget;
    use std::convert::Infallible;

    /// The remaining work of a delete that ran in the background. No value of this type can be created.
    #[deprecated(note = "call `ApplyTask::step` until the delete is done")]
    #[derive(Debug)]
    pub struct BackgroundDelete(Infallible);

    #[allow(clippy::missing_errors_doc)]
    impl BackgroundDelete {
        /// Returns `None` and leaves the task with the caller.
        pub fn begin(_: &mut Option<ApplyTask>, _: &mut Applier, _: &mut Store) -> Option<Self> {
            None
        }

        /// The task of the command.
        #[must_use]
        pub fn task(&self) -> &ApplyTask {
            match self.0 {}
        }

        /// The index of the command's entry.
        #[must_use]
        pub fn index(&self) -> u64 {
            match self.0 {}
        }

        /// The main revision of the command.
        #[must_use]
        pub fn revision(&self) -> i64 {
            match self.0 {}
        }

        /// Whether a later command may be applied now.
        pub fn admits(&self, _: &Applier, _: &impl View, _command: &[u8]) -> Outcome<bool> {
            match self.0 {}
        }

        /// Runs one slice.
        pub fn step(
            &mut self,
            _: &mut Applier,
            _: &mut Store,
            _: &mut Budget,
            _: &mut Events,
            _on_digest: impl FnMut(u64, Digest),
        ) -> Outcome<Option<Applied>> {
            match self.0 {}
        }
    }

    impl ApplyTask {
        /// Has no effect.
        #[deprecated(note = "only the budget ends a slice")]
        pub fn yield_after_deleting(&mut self, _keys: u32) {}
    }

    impl Pinned {
        /// Always true.
        #[deprecated(note = "every root holds all changes of its revisions")]
        #[must_use]
        pub fn has_complete_history(&self) -> bool {
            true
        }
    }

    impl WatchScan<'_> {
        /// Has no effect.
        #[deprecated(note = "no view has a range tombstone")]
        #[doc(hidden)]
        #[must_use]
        pub fn past_range_tombstone(self) -> Self {
            self
        }
    }
}
