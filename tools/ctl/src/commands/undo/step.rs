//! The write that puts one key back, and the reasons not to make it.

use super::object::{Address, Object};
use crate::go_text::readable;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Create,
    Change,
    Delete,
}

impl Action {
    pub(super) fn name(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::Change => "change",
            Action::Delete => "delete",
        }
    }
}

/// A plan can have millions of steps, so their large fields are boxed.
#[derive(Default)]
pub(super) struct Step {
    pub(super) key: Bytes,
    /// The key's mod revision in the preview; 0 if it did not exist.
    pub(super) previewed_revision: i64,
    /// The first revision whose change of the key is reverted; 0 in a rewind.
    pub(super) reverted_revision: i64,
    /// What the preview shows of the value that the step overwrites or deletes.
    pub(super) replaced: String,
    /// `None` deletes the key.
    pub(super) earlier: Option<Box<KeyValue>>,
    /// The step deletes the key or shortens its value.
    pub(super) frees_space: bool,
    /// The key is restored without its lease, which has ended.
    pub(super) is_detached: bool,
    /// A Kubernetes watch resumes after a revision, so it would miss the other keys of a shared one.
    pub(super) needs_own_revision: bool,
    /// The Kubernetes object that the step writes.
    pub(super) restored: Option<Box<Object>>,
    /// The Kubernetes object that the step overwrites or deletes.
    pub(super) current: Option<Box<Object>>,
    /// The step is safe only if the steps for these keys have succeeded.
    pub(super) needs: Vec<Bytes>,
}

impl Step {
    pub(super) fn action(&self) -> Action {
        match (&self.earlier, self.previewed_revision) {
            (None, _) => Action::Delete,
            (Some(_), 0) => Action::Create,
            (Some(_), _) => Action::Change,
        }
    }

    /// Whether a key in this state needs no write.
    pub(super) fn is_done(&self, current: Option<&KeyValue>) -> bool {
        self.earlier.as_ref().map(|kv| (&kv.value, kv.lease))
            == current.map(|kv| (&kv.value, kv.lease))
    }

    /// The ID of the object that the step brings back into existence.
    pub(super) fn added_id(&self) -> Option<&str> {
        id(self.restored.as_deref()).filter(|added| Some(*added) != id(self.current.as_deref()))
    }

    /// The ID of the object that no longer exists after the step.
    pub(super) fn removed_id(&self) -> Option<&str> {
        id(self.current.as_deref()).filter(|removed| Some(*removed) != id(self.restored.as_deref()))
    }
}

fn id(object: Option<&Object>) -> Option<&str> {
    object.map(|object| object.id.as_str())
}

/// Why a key that differs is not restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Skip {
    #[error("it has a live lease")]
    LiveLease,
    #[error("its lease has ended")]
    EndedLease,
    #[error("Kubernetes would delete it, because its owner {} is missing", readable(.0.as_bytes()))]
    MissingOwner(String),
    #[error("Kubernetes would delete its dependent {}", readable(.0))]
    HasDependent(Bytes),
    #[error("kube-apiserver may no longer have its encryption key {}", readable(.0.as_bytes()))]
    UnknownKey(String),
    #[error("its {} now belongs to {}", .0, readable(.1))]
    AddressTaken(Address, Bytes),
    #[error("its earlier value is neither in the backup nor in the cluster's history")]
    UnknownValue,
    #[error("it changed after the preview")]
    Changed,
    #[error("it depends on {}, which was skipped", readable(.0))]
    Needs(Bytes),
    #[error("{0}")]
    Rejected(String),
}
