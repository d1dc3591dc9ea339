//! Authorizes the watchers of a stream, and withholds their events while their user's rights are in doubt.
//!
//! A watcher is created even without a quorum, against this member's auth state. Before the hub queues events for a stream, it
//! compares the published auth state with the one that the stream was last checked against. If the rights of the stream's user
//! have changed, the stream counts as full: its watchers lag, and lose nothing, until `watch/revocation.rs` has found them all
//! permitted, or has ended the stream.

use super::authorization::refuse_if_outdated;
use super::errors;
use super::stream_guard::StreamGuard;
use crate::protocols::grpc::{RequestContext, Status};
use crate::replica::sequencer::SequencerHandle;
use reeve_engine::auth::{AuthState, Need};
use reeve_engine::command::{Interval, Refusal};
use std::cell::Cell;
use std::rc::Rc;

/// No store has this state, because auth revisions start at 1.
const UNCHECKED: AuthState = AuthState {
    enabled: true,
    revision: 0,
};

/// The guard of one watch stream.
pub(super) struct WatchGuard {
    pub(super) stream: StreamGuard,
    /// The version of the user's rights that permits all watchers.
    accepted: Cell<u64>,
    /// An auth state in which the user had those rights.
    checked: Cell<AuthState>,
}

impl WatchGuard {
    pub(super) async fn new(
        handle: &Rc<SequencerHandle>,
        context: &RequestContext,
    ) -> Result<Rc<Self>, Status> {
        let stream = StreamGuard::new(handle, context).await?;
        Ok(Rc::new(WatchGuard {
            accepted: Cell::new(stream.caller.user.version()),
            checked: Cell::new(UNCHECKED),
            stream,
        }))
    }

    /// Authorizes a watcher, which must be created before the task yields. Returns the refusal, if any. An error ends the stream.
    pub(super) async fn authorize(
        &self,
        context: &RequestContext,
        keys: Interval<'_>,
    ) -> Result<Option<Refusal>, Status> {
        // etcd's client gives a watch up if its token is invalid. After this error, it logs in again.
        let handle = &self.stream.handle;
        if handle.published.auth().enabled && handle.access.has_missed_token(context) {
            return Err(errors::auth_state_outdated());
        }

        let needs = [Need::Read(keys)];
        let mut refusal = self.refusal(context, &needs).await?;
        // Clients take a refusal as final, and another member may have just acknowledged the permission.
        if refusal.is_some() {
            refuse_if_outdated(handle).await?;
            refusal = self.refusal(context, &needs).await?;
        }

        // The hub may take the new watcher's revision from a store that is ahead of the published auth state.
        self.checked.set(UNCHECKED);
        Ok(refusal)
    }

    async fn refusal(
        &self,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Result<Option<Refusal>, Status> {
        let StreamGuard { handle, caller } = &self.stream;
        let verdict = handle.read(|reader| {
            let view = reader.view();
            if let Some(refusal) = handle.access.refusal(&view, context, needs)? {
                return Ok(Ok(Some(refusal)));
            }
            // The stream may have been opened before this member knew its token. A new stream gets the right user.
            Ok(match handle.access.stream_refusal(&view, caller, needs)? {
                Some(_) => Err(errors::watch_access_revoked()),
                None => Ok(None),
            })
        });
        verdict.await?
    }

    /// Whether the stream may get the events that the hub has reached.
    #[inline]
    pub(super) fn allows_delivery(&self) -> bool {
        self.stream.handle.published.auth() == self.checked.get() || self.has_same_rights()
    }

    #[cold]
    fn has_same_rights(&self) -> bool {
        // The hub asks again and again while a stream is held, which must not cost a read of the store each time.
        if self.is_in_doubt() {
            return false;
        }

        let StreamGuard { handle, caller } = &self.stream;
        let store = handle.store();
        let Ok(state) = handle.access.refresh(&store.view(), &caller.user) else {
            // That task loads the missing pages, and the hub tries lagging watchers again.
            handle.access.stream_users.outdated.raise();
            return false;
        };
        let is_same = !self.is_in_doubt();
        if is_same {
            self.checked.set(state);
        }
        is_same
    }

    /// Whether the user's rights have changed since they were last found to permit all watchers.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.stream.caller.user.version() != self.accepted.get()
    }

    /// Waits until the watchers must be authorized again.
    pub(super) async fn until_in_doubt(&self) {
        let user = &self.stream.caller.user;
        user.changed_since(self.accepted.get()).await;
    }

    /// Records that this version of the user's rights permits all watchers.
    pub(super) fn accept(&self, version: u64) {
        self.accepted.set(version);
    }
}
