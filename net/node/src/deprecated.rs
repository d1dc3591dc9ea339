//! The former names of renamed public items.

#![allow(deprecated)]

use crate::{CommandResult, LeaseRequest, LeaseResponse, Node, TooManyLeaseRequests};
use reeve_engine::disk::Disk;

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

impl<D: Disk> Node<D> {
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
