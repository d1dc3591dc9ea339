//! Cluster membership as of the applied index.
//!
//! Voters, learners and member records are rows in the store, written when their entries are applied. Every checkpoint therefore
//! holds the membership at its own index, and a replay repeats the later changes. A cluster starts with one entry per founding
//! member, identical on all of them. A member that joins later receives these entries, or a snapshot, by normal replication.

mod alone;
mod change;
mod rules;

pub use alone::last_known_others;
pub use change::{MemberAction, MemberChange};

pub(crate) use alone::changes_to_be_alone;
pub(crate) use change::is_readable;
pub(crate) use rules::{ChangeOutcome, validate};

use crate::{NodeError, NodeOptions};
use reeve_engine::btree::{Store, TreeId, View};
use reeve_engine::command::{Refusal, RequestId};
use reeve_engine::members::MemberRecord;
use reeve_engine::pages;
use reeve_engine::wal::{Entry as LogEntry, HardState, Record, Wal};
use reeve_raft::{ConfigurationChange, ConfigurationState, Entry, EntryKind};

/// The key, in the members tree, of the row that lists voters and learners.
pub(crate) const CONFIGURATION_KEY: &[u8] = b"configuration";

/// The term of a cluster's first entries, as in etcd.
pub const FOUNDING_TERM: u64 = 1;

/// The result of an applied membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersChanged {
    /// Index of the entry.
    pub index: u64,
    /// The change; `None` if it could not be decoded.
    pub change: Option<ConfigurationChange>,
    /// The new configuration, or why the change was rejected. A rejected change has no effect on any member.
    pub outcome: Result<ConfigurationState, Refusal>,
}

/// The configuration in the store, if one was ever applied.
pub(crate) fn load(store: &Store) -> pages::Outcome<Option<Vec<u8>>> {
    let Some(record) = store.get(TreeId::Members, CONFIGURATION_KEY)? else {
        return Ok(None);
    };
    Ok(record.blob()?.map(<[u8]>::to_vec))
}

/// Appends a cluster's first entries to a new WAL and returns them: one per founding member, in ID order. They are marked
/// committed, because all founding members write the same entries.
///
/// # Errors
/// [`NodeError`].
pub(crate) fn bootstrap(options: &NodeOptions, wal: &mut Wal) -> Result<Vec<Entry>, NodeError> {
    let mut founders: Vec<&MemberRecord> = options.founders.iter().collect();
    founders.sort_by_key(|founder| founder.id);
    let entry = |(position, founder): (usize, &&MemberRecord)| Entry {
        index: position as u64 + 1,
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
