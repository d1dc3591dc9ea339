//! Ends streams and other long calls when their caller loses a permission, is deleted or gets a new password, or when
//! authentication is enabled.
//!
//! The token is checked only when the call starts. From then on the call belongs to the token's user and password, so it survives
//! the expiry of the token and the changes of other users.
//!
//! **Invariant**: data is sent only after a check against an auth state that is at least as new as the data. A member applies auth
//! changes and writes in the same order, so this holds on a member that lags, too.

use crate::protocols::grpc::{RequestContext, Status};
use crate::replica::auth::StreamCaller;
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::{self, yield_if_needed};
use reeve_engine::auth::{AuthState, Need};
use std::rc::Rc;
use std::time::Duration;

/// How often to check whether the store and the published status have the same auth state. They differ only while the sequencer
/// applies a change.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The caller of one long call.
pub(super) struct StreamGuard {
    pub(super) handle: Rc<SequencerHandle>,
    pub(super) caller: StreamCaller,
}

impl StreamGuard {
    /// Binds the call to its caller, without requiring any permission.
    pub(super) async fn new(
        handle: &Rc<SequencerHandle>,
        context: &RequestContext,
    ) -> Result<Self, Status> {
        loop {
            let caller = handle.read(|reader| {
                let view = reader.view();
                // Simple tokens are revoked just after the store shows the change. A token must not be bound to the next password.
                let state = AuthState::load(&view)?;
                if state.enabled && state.revision > handle.published.auth().revision {
                    return Ok(None);
                }
                handle.access.stream_caller(&view, context).map(Some)
            });
            if let Some(caller) = caller.await? {
                let handle = Rc::clone(handle);
                return Ok(StreamGuard { handle, caller });
            }
            handle.published.check_serving()?;
            reactor::sleep(POLL_INTERVAL).await;
        }
    }

    /// Binds the call to its caller, whose credentials must be valid for `needs`.
    pub(super) async fn authorized(
        handle: &Rc<SequencerHandle>,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Result<Self, Status> {
        let guard = Self::new(handle, context).await?;
        handle.require(context, needs).await?;
        Ok(guard)
    }

    /// Fails unless the caller still has `needs`. Call it after reading data, and before sending it.
    pub(super) async fn require(&self, needs: &[Need<'_>]) -> Result<(), Status> {
        let access = &self.handle.access;
        let refusal =
            (self.handle).read(|reader| access.stream_refusal(&reader.view(), &self.caller, needs));
        match refusal.await? {
            Some(refusal) => Err(refusal.into()),
            None => Ok(()),
        }
    }

    /// Runs `call`, and fails soon after the caller has lost any of `needs`, even if the call is waiting.
    pub(super) async fn protect<T>(
        &self,
        needs: &[Need<'_>],
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let revoked = async {
            loop {
                let version = self.caller.user.version();
                self.require(needs).await?;
                self.caller.user.changed_since(version).await;
            }
        };
        futures_lite::future::or(revoked, call).await
    }
}

/// Passes auth changes to the users with open streams on this reactor, so that idle streams end too. Never returns.
pub(super) async fn follow_auth_changes(handle: Rc<SequencerHandle>) {
    loop {
        handle.access.stream_users.outdated.wait().await;
        while !matches!(refresh_users(&handle).await, Ok(true))
            && handle.published.check_serving().is_ok()
        {
            reactor::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns false if the store does not have the published auth state yet.
async fn refresh_users(handle: &SequencerHandle) -> Result<bool, Failure> {
    let mut is_current = true;
    for user in handle.access.stream_users.all() {
        let state = handle.read(|reader| handle.access.refresh(&reader.view(), &user));
        is_current &= state.await? == handle.published.auth();
        yield_if_needed().await;
    }
    Ok(is_current)
}
