//! The membership of a cluster restored from existing data. All members start with the same store and a WAL that continues from it.
//!
//! As in etcd, each member counts as added by one entry in term 1. The WAL marks those entries as covered by a snapshot, so a
//! member that joins later receives a snapshot with the restored data, which the log does not contain.

use crate::membership::CONFIGURATION_KEY;
use bytes::Bytes;
use reeve_engine::btree::{Store, TreeId};
use reeve_engine::members::{MemberRecord, save_member};
use reeve_engine::pages::Outcome;
use reeve_engine::wal::{AppendError, HardState, Record, SnapshotPoint, Wal};
use reeve_raft::{ConfigurationError, ConfigurationState, MAX_TERM_LEAP};

/// The highest term in which a restored member starts. A joining member is in term 0, and rejects messages whose term is more than
/// [`MAX_TERM_LEAP`] ahead. The difference is left for later elections.
const MAX_INITIAL_TERM: u64 = MAX_TERM_LEAP - (1 << 28);

/// The initial members of a restored cluster.
#[derive(Clone, Debug)]
pub struct RestoredMembers {
    records: Vec<MemberRecord>,
    configuration: ConfigurationState,
    applied: (u64, u64),
}

impl RestoredMembers {
    /// A new cluster in which all of these members are voters.
    ///
    /// # Errors
    /// [`ConfigurationError`]: there is no member, or two have the same ID.
    pub fn new(records: Vec<MemberRecord>) -> Result<Self, ConfigurationError> {
        let configuration = ConfigurationState::new(records.iter().map(|record| record.id), [])?;
        Ok(RestoredMembers {
            applied: (records.len() as u64, 1),
            records,
            configuration,
        })
    }

    /// The voters and learners of a cluster whose Raft log continues after the index and term in `applied`.
    ///
    /// # Errors
    /// [`ConfigurationError`]: there is no voter, or two members have the same ID.
    pub fn with_applied(
        records: Vec<MemberRecord>,
        applied: (u64, u64),
    ) -> Result<Self, ConfigurationError> {
        let ids = |learner| {
            let matching = records
                .iter()
                .filter(move |record| record.learner == learner);
            matching.map(|record| record.id)
        };
        let configuration = ConfigurationState::new(ids(false), ids(true))?;
        Ok(RestoredMembers {
            records,
            configuration,
            applied,
        })
    }

    /// Index and term of the last entry that counts as applied.
    #[must_use]
    pub fn applied(&self) -> (u64, u64) {
        self.applied
    }

    /// Writes the members to a store.
    ///
    /// # Errors
    /// [`PageAccessError`](reeve_engine::pages::PageAccessError); resolve it and call this again.
    pub fn write(&self, store: &mut Store) -> Outcome<()> {
        for record in &self.records {
            save_member(store, record)?;
        }
        let row = self.configuration.to_bytes();
        store.insert(TreeId::Members, CONFIGURATION_KEY, &[], Some(&row), true)
    }

    /// Writes the first records of a WAL that continues from the restored store.
    ///
    /// # Errors
    /// [`AppendError`].
    pub fn initialize_wal(&self, wal: &mut Wal) -> Result<(), AppendError> {
        self.initialize_wal_in_term(wal, 0)
    }

    /// Like [`Self::initialize_wal`], but the member's term is at least `min_term`, up to a limit of about 4 billion. It may differ
    /// between the members.
    ///
    /// # Errors
    /// [`AppendError`].
    pub fn initialize_wal_in_term(&self, wal: &mut Wal, min_term: u64) -> Result<(), AppendError> {
        let (index, term) = self.applied();
        wal.append(Record::HardState(HardState {
            term: term.max(min_term.min(MAX_INITIAL_TERM)),
            vote: 0,
            commit: index,
        }))?;
        wal.append(Record::SnapshotPoint(SnapshotPoint {
            index,
            term,
            data: Bytes::new(),
        }))?;
        let configuration = Record::Configuration(self.configuration.to_bytes());
        wal.append(configuration)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::wal::{Identity, WalOptions};
    use reeve_simulated_disk::SimulatedDevice;
    use std::path::Path;

    #[test]
    fn a_joining_member_accepts_the_term_of_a_restored_cluster() {
        let initial_term = |min_term| {
            let options = WalOptions {
                segment_bytes: 1 << 20,
                ..WalOptions::new(Identity {
                    cluster_id: 1,
                    member_id: 1,
                })
            };
            let mut disk = SimulatedDevice::new().attach();
            let mut wal = Wal::open(&mut disk, Path::new("/wal"), options)
                .unwrap()
                .wal;
            let members = RestoredMembers::new(vec![MemberRecord::bare(1)]).unwrap();
            members.initialize_wal_in_term(&mut wal, min_term).unwrap();
            wal.hard_state().term
        };
        assert_eq!([0, 1 << 31].map(initial_term), [1, 1 << 31]);
        for min_term in [MAX_TERM_LEAP, u64::MAX] {
            assert!(initial_term(min_term) + 100_000_000 < MAX_TERM_LEAP);
        }
    }
}
