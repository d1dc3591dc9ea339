//! Follows the keys that the reverted revisions changed, and decides which of them a later write has changed again.

use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::collections::BTreeMap;

/// The last unbroken run of reverted changes of a key. An earlier run ended with another write, which stays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trace {
    /// The key goes back to its state before this revision.
    pub(super) first_revision: i64,
    pub(super) began_with_create: bool,
    last_revision: i64,
    pub(super) ended_with_delete: bool,
    /// The last write that was seen after the run.
    later_revision: Option<i64>,
}

/// A write after the reverted ones, because of which a key is kept as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Later {
    Put(i64),
    Delete,
}

impl Trace {
    /// The current state shows any later put, and any later delete unless the run ended with one.
    pub(super) fn later(&self, current: Option<&KeyValue>) -> Option<Later> {
        let is_unchanged = self.later_revision.is_none()
            && match current {
                Some(kv) => kv.mod_revision == self.last_revision,
                None => self.ended_with_delete,
            };
        let later = current.map_or(Later::Delete, |kv| Later::Put(kv.mod_revision));
        (!is_unchanged).then_some(later)
    }
}

#[derive(Default)]
pub(super) struct Traces(pub(super) BTreeMap<Bytes, Trace>);

impl Traces {
    /// Records a version that is to be reverted. Returns whether it begins a run.
    pub(super) fn add_reverted(&mut self, kv: &KeyValue) -> bool {
        let (last_revision, ended_with_delete) = (kv.mod_revision, kv.version == 0);
        if let Some(trace) = self.0.get_mut(&kv.key)
            && trace.later_revision.is_none()
        {
            (trace.last_revision, trace.ended_with_delete) = (last_revision, ended_with_delete);
            return false;
        }

        let trace = Trace {
            first_revision: kv.mod_revision,
            began_with_create: kv.version == 1,
            last_revision,
            ended_with_delete,
            later_revision: None,
        };
        self.0.insert(Bytes::copy_from_slice(&kv.key), trace);
        true
    }

    /// Records a version that stays.
    pub(super) fn add_other(&mut self, kv: &KeyValue) {
        if let Some(trace) = self.0.get_mut(&kv.key) {
            trace.later_revision = Some(kv.mod_revision);
        }
    }
}
