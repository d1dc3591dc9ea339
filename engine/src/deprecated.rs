//! Deprecated aliases for renamed public items. Each module re-exports its own under the old path.
#![allow(deprecated)]

pub(crate) mod disk {
    use crate::disk::{MINIMUM_LINUX_VERSION, SimulatedMedium, UringUnavailable};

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

    impl SimulatedMedium {
        /// Former name of [`SimulatedMedium::lose_power_randomly`].
        #[deprecated(note = "renamed to `lose_power_randomly`")]
        pub fn lose_power_by_chance(&self, seed: u64) {
            self.lose_power_randomly(seed);
        }
    }
}

pub(crate) mod pages {
    use crate::pages::{Corruption, CorruptionKind, PageSpace, TreeId};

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
        /// Former name of [`PageSpace::detect_external_writes`].
        #[deprecated(note = "renamed to `detect_external_writes`")]
        pub fn look_for_writes(&self) {
            self.detect_external_writes();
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
