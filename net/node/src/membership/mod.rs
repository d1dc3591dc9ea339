//! Who belongs to the cluster, as of the applied entries.
//!
//! Voters, learners and the records of all members are rows of the store, written with the entries that change them: so
//! every checkpoint holds those that belong to its own index, and what is applied again after a restart changes them
//! again. A cluster begins with one entry for each founder, alike on all of them; a member that joins later gets these
//! entries, or a snapshot, like all others.

mod alone;
mod change;
mod rules;

pub use alone::last_known_others;
pub use change::{MemberAction, MemberChange};

pub(crate) use alone::force_new_cluster;
pub(crate) use change::is_readable;
pub(crate) use rules::{ChangeOutcome, validate};

use crate::{NodeError, NodeOptions};
use reeve_engine::btree::{Store, TreeId, View};
use reeve_engine::command::{Refusal, RequestId};
use reeve_engine::members::MemberRecord;
use reeve_engine::pages;
use reeve_engine::wal::{Entry as LogEntry, HardState, Record, Wal};
use reeve_raft::{ConfigurationChange, ConfigurationState, Entry, EntryKind};

/// The key of the row that holds voters and learners, in the tree of members.
pub(crate) const CONFIGURATION_KEY: &[u8] = b"configuration";

/// The term of the entries that a cluster begins with, as with etcd.
const FOUNDING_TERM: u64 = 1;

/// What became of a change of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersChanged {
    /// Index of the entry.
    pub index: u64,
    /// The change; `None` if its bytes made no sense.
    pub change: Option<ConfigurationChange>,
    /// The members from now on; or why the change did not fit, in which case it had no effect on any member.
    pub outcome: Result<ConfigurationState, Refusal>,
}

/// The configuration in the store, if one was ever applied.
pub(crate) fn load(store: &Store) -> pages::Outcome<Option<Vec<u8>>> {
    let Some(record) = store.get(TreeId::Members, CONFIGURATION_KEY)? else {
        return Ok(None);
    };
    Ok(record.blob()?.map(<[u8]>::to_vec))
}

/// Writes the entries with which a cluster begins to a log that was never written to: one for each founder, in the order
/// of their ids. They count as committed, because every founder has the same. Gives them.
///
/// # Errors
/// [`NodeError`].
pub(crate) fn found(options: &NodeOptions, wal: &mut Wal) -> Result<Vec<Entry>, NodeError> {
    let mut founders: Vec<&MemberRecord> = options.founders.iter().collect();
    founders.sort_by_key(|founder| founder.id);
    let entry = |(place, founder): (usize, &&MemberRecord)| Entry {
        index: place as u64 + 1,
        term: FOUNDING_TERM,
        kind: EntryKind::Configuration,
        data: MemberChange {
            member: founder.id,
            request: RequestId::default(),
            action: MemberAction::Add {
                record: (*founder).clone(),
                max_learners: u32::MAX,
            },
        }
        .to_configuration_change()
        .to_bytes(),
    };
    let entries: Vec<Entry> = founders.iter().enumerate().map(entry).collect();
    if entries.is_empty() {
        return Ok(entries);
    }
    wal.append(Record::HardState(HardState {
        term: FOUNDING_TERM,
        vote: 0,
        commit: entries.len() as u64,
    }))?;
    for entry in &entries {
        wal.append(Record::Entry(LogEntry {
            index: entry.index,
            term: entry.term,
            kind: entry.kind.to_byte(),
            data: entry.data.clone(),
        }))?;
    }
    Ok(entries)
}
