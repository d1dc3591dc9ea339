//! Deprecated public items, mostly former names.

#![allow(deprecated)]

use crate::{
    CommandResult, LeaseRequest, LeaseResponse, Node, NodeMessage, NodeMessageError, StepRefusal,
    TooManyLeaseRequests,
};
use bytes::Bytes;
use reeve_engine::disk::Disk;
use reeve_engine::pages::PageAccessError;
use reeve_engine::wal::{AppendError, Wal};
use reeve_raft::MemberId;

/// The former name of [`CommandResult`].
#[deprecated(note = "renamed to `CommandResult`")]
pub type Answered = CommandResult;

/// The former name of [`LeaseRequest`].
#[deprecated(note = "renamed to `LeaseRequest`")]
pub type LeaseQuestion = LeaseRequest;

/// The former name of [`LeaseResponse`].
#[deprecated(note = "renamed to `LeaseResponse`")]
pub type LeaseAnswer = LeaseResponse;

/// The former name of [`TooManyLeaseRequests`], as a type.
#[deprecated(note = "renamed to `TooManyLeaseRequests`")]
pub type TooManyQuestions = TooManyLeaseRequests;

/// The former name of [`TooManyLeaseRequests`], as a value.
#[deprecated(note = "renamed to `TooManyLeaseRequests`")]
#[allow(non_upper_case_globals)]
pub const TooManyQuestions: TooManyLeaseRequests = TooManyLeaseRequests;

/// The former name of [`NodeMessage`].
#[deprecated(note = "renamed to `NodeMessage`")]
pub type Parcel = NodeMessage;

/// The former name of [`NodeMessageError`].
#[deprecated(note = "renamed to `NodeMessageError`")]
pub type ParcelError = NodeMessageError;

/// The former name of [`crate::Measurements`].
#[deprecated(note = "renamed to `Measurements`")]
pub type Measured = crate::Measurements;

impl<D: Disk> Node<D> {
    /// The former name of [`step_node_message`](Self::step_node_message).
    ///
    /// # Errors
    /// The message was rejected and had no effect.
    #[deprecated(note = "renamed to `step_node_message`")]
    pub fn take_parcel(&mut self, from: MemberId, bytes: &Bytes) -> Result<(), StepRefusal> {
        self.step_node_message(from, bytes)
    }

    /// The former name of [`reclaimed_revision`](Self::reclaimed_revision).
    #[deprecated(note = "renamed to `reclaimed_revision`")]
    #[must_use]
    pub fn compaction_finished(&self) -> i64 {
        self.reclaimed_revision()
    }

    /// The former name of [`submit_lease_request`](Self::submit_lease_request).
    ///
    /// # Errors
    /// Too many requests are pending.
    #[deprecated(note = "renamed to `submit_lease_request`")]
    pub fn ask_lease(
        &mut self,
        name: u64,
        request: LeaseRequest,
    ) -> Result<(), TooManyLeaseRequests> {
        self.submit_lease_request(name, request)
    }
}

impl crate::SnapshotOptions {
    /// The former name of [`Self::for_tick_ms`].
    #[deprecated(note = "renamed to `for_tick_ms`")]
    #[must_use]
    pub fn for_ticks_of(milliseconds: u64) -> Self {
        Self::for_tick_ms(milliseconds)
    }
}

impl crate::RestoredMembers {
    /// The former name of [`Self::initialize_wal`].
    ///
    /// # Errors
    /// [`AppendError`].
    #[deprecated(note = "renamed to `initialize_wal`")]
    pub fn begin_log(&self, wal: &mut Wal) -> Result<(), AppendError> {
        self.initialize_wal(wal)
    }
}

impl crate::NodeError {
    /// The former name of [`Self::from_page_error`].
    #[deprecated(note = "renamed to `from_page_error`")]
    #[must_use]
    pub fn from_stop(error: PageAccessError) -> Self {
        Self::from_page_error(error)
    }
}

/// The settings of background deletes, which have been removed.
#[deprecated(note = "deletes are applied in log order")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackgroundDeleteOptions {
    /// Has no effect.
    pub keys_per_turn: u32,
    /// Has no effect.
    pub pause_ms: u64,
}

impl Default for BackgroundDeleteOptions {
    fn default() -> Self {
        Self {
            keys_per_turn: 1024,
            pause_ms: 0,
        }
    }
}

impl<D: Disk> Node<D> {
    /// Has no effect.
    #[deprecated(note = "deletes are applied in log order")]
    pub fn delete_in_background(&mut self, _options: Option<BackgroundDeleteOptions>) {}

    /// Always `None`.
    #[deprecated(note = "the events of a revision are published with it")]
    #[must_use]
    pub fn first_delayed_revision(&self) -> Option<i64> {
        None
    }
}
