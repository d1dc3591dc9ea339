//! Authorizes each call before its handler runs, and gives handlers the permission checks that depend on the request.

use super::errors;
use super::failover::unless_left_behind;
use super::require_leader::check_leader;
use crate::protocols::grpc::{Method, RequestContext, Router, Status};
use crate::replica::auth::Proposer;
use crate::replica::failure::Failure;
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::{Outcome, SequencerHandle};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, Priority, yield_if_needed};
use futures_lite::future;
use reeve_api::policy::{self, Freshness, Rule};
use reeve_engine::auth::{AuthRefusal, Need, PermissionCheck};
use reeve_engine::command::Body;
use reeve_engine::mvcc::{Budget, Step};
use reeve_node::AuthStamp;
use reeve_platform::backoff::Backoff;
use std::rc::Rc;
use std::time::Duration;

/// The units of work per slice (one bounded step) of a permission check.
const WORK_PER_SLICE: u32 = 512;

/// How often to check whether the Raft entry that issued a token has been applied. The interval doubles up to the maximum.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long, in election timeouts, a [`Freshness::NotOutdated`] request waits for confirmation that this member's auth state is
/// current.
const BEST_EFFORT_ELECTIONS: u32 = 2;

/// What a method requires of its caller and of this member's auth state.
#[derive(Clone, Copy)]
struct Policy {
    rule: Rule,
    freshness: Freshness,
}

/// Wraps every method registered so far in its policy. Call it after all registrations.
pub(crate) fn require_authorization(router: &mut Router, handle: &Rc<SequencerHandle>) {
    router.wrap(|path, method| {
        // A method that is not in the `.proto` files gets the strictest policy.
        let (rule, freshness) = policy::policy(path)
            .map_or((Rule::Root, Freshness::Confirmed), |row| {
                (row.rule, row.freshness)
            });
        match rule {
            Rule::Public => method,
            _ => with_policy(method, handle, Policy { rule, freshness }),
        }
    });
}

fn with_policy(method: Method, handle: &Rc<SequencerHandle>, policy: Policy) -> Method {
    let handle = Rc::clone(handle);
    match method {
        Method::Unary(serve) => {
            let serve = Rc::new(serve);
            Method::Unary(Box::new(move |context, message, responder| {
                if needs_no_check(&handle, &context, policy) {
                    return serve(context, message, responder);
                }
                let (handle, serve) = (Rc::clone(&handle), Rc::clone(&serve));
                reactor::spawn(async move {
                    match responder.wait_for(admit(&handle, &context, policy)).await {
                        Ok(()) => serve(context, message, responder),
                        Err(status) => responder.finish(Err(status)),
                    }
                })
                .detach();
            }))
        }
        Method::Streaming(serve) => {
            let serve = Rc::new(serve);
            Method::Streaming(Box::new(move |context, requests, responses| {
                let (handle, serve) = (Rc::clone(&handle), Rc::clone(&serve));
                Box::pin(async move {
                    // The handlers of watches and keepalives authorize each message.
                    if matches!(policy.freshness, Freshness::InHandler) {
                        handle.wait_for_stream_token(&context).await?;
                    }
                    if !needs_no_check(&handle, &context, policy) {
                        admit(&handle, &context, policy).await?;
                    }
                    serve(context, requests, responses).await
                })
            }))
        }
    }
}

/// Whether the handler may run without any check before it.
fn needs_no_check(handle: &SequencerHandle, context: &RequestContext, policy: Policy) -> bool {
    let is_fresh = matches!(
        policy.freshness,
        Freshness::WithRequest | Freshness::InHandler
    ) || handle.published.reads_are_linearizable();
    is_fresh
        && (!handle.published.auth().enabled
            || policy.rule == Rule::Request && !handle.is_token_ahead(context))
}

async fn admit(
    handle: &SequencerHandle,
    context: &RequestContext,
    policy: Policy,
) -> Result<(), Status> {
    match policy.freshness {
        Freshness::WithRequest | Freshness::InHandler => {}
        Freshness::Confirmed if is_planted(Bug::StaleAuthState) => {}
        Freshness::Confirmed => {
            check_leader(handle, context)?;
            handle.confirm_auth_state().await?;
        }
        Freshness::NotOutdated => refuse_if_outdated(handle).await?,
    }
    if handle.published.auth().enabled {
        handle.wait_for_token_entry(context).await?;
    }
    match policy.rule {
        Rule::Public | Rule::Request => Ok(()),
        Rule::User => {
            handle.require_user(context)?;
            // Only an old JWT needs the store, so the status of a member stays available while its disk is stalled.
            let state = handle.published.auth();
            let caller = state
                .enabled
                .then(|| handle.access.identify(context, &state));
            match caller {
                Some(Ok(caller)) if caller.revision < state.revision => {
                    handle.require(context, &[]).await
                }
                _ => Ok(()),
            }
        }
        Rule::Root => match handle.require(context, &[Need::Root]).await {
            // This member may have yet to apply the entry that gives the caller the role.
            Err(_) if policy.freshness == Freshness::InHandler => {
                check_leader(handle, context)?;
                handle.require_current_root(context).await
            }
            outcome => outcome,
        },
    }
}

/// See [`Freshness::NotOutdated`].
pub(super) async fn refuse_if_outdated(handle: &SequencerHandle) -> Result<(), Status> {
    if handle.published.leader() != 0 {
        let confirmed = async { handle.confirm_auth_state().await.is_ok() };
        let timeout = async {
            reactor::sleep(handle.settings.election * BEST_EFFORT_ELECTIONS).await;
            false
        };
        if future::or(confirmed, timeout).await {
            return Ok(());
        }
    }
    if handle.published.is_auth_outdated() {
        return Err(errors::auth_state_outdated());
    }
    Ok(())
}

impl SequencerHandle {
    /// Fails if the caller lacks any of `needs`, according to this member's current auth state.
    pub(crate) async fn require(
        &self,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Result<(), Status> {
        self.require_in(PagerLane::Write, context, needs).await
    }

    /// As [`SequencerHandle::require`], which loads pages in the lane of writes. A read whose check may be long names its own.
    pub(super) async fn require_in(
        &self,
        lane: PagerLane,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Result<(), Status> {
        let mut progress = PermissionCheck::default();
        loop {
            let store = self.store();
            let budget = &mut Budget::new(WORK_PER_SLICE);
            let step = self
                .access
                .step(&store.view(), context, needs, &mut progress, budget);
            match step {
                Ok(Step::Done(())) => return Ok(()),
                Ok(Step::Refused(refusal)) => return Err(refusal.into()),
                Ok(Step::Yield) => yield_if_needed().await,
                Err(error) => store.resolve_in(lane, error).await?,
            }
        }
    }

    /// Fails unless the caller is an administrator according to the cluster's current auth state.
    pub(crate) async fn require_current_root(
        &self,
        context: &RequestContext,
    ) -> Result<(), Status> {
        self.confirm_auth_state().await?;
        self.require(context, &[Need::Root]).await
    }

    /// Authorizes an existing user against this member's auth state, and returns the stamp with which the leader can check that the
    /// state is current. Returns `None` if the caller must confirm the state instead: a refusal may be due to a stale state, and a
    /// single voter needs no message for a confirmation.
    pub(super) async fn stamp(
        &self,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Option<AuthStamp> {
        if self.published.reads_are_linearizable() {
            return None;
        }
        // The index is read first, so that the check sees at least the auth changes up to it.
        let stamp = AuthStamp(self.published.applied());
        let authorized = self.require_existing_user(context, needs).await;
        authorized.ok().map(|()| stamp)
    }

    /// Waits until this member can judge the caller by the cluster's current auth state. An earlier confirmation cannot be reused,
    /// because a change may have been acknowledged since.
    pub(super) async fn confirm_caller(&self, context: &RequestContext) -> Result<(), Failure> {
        self.confirm_auth_state().await?;
        if self.published.auth().enabled && self.is_token_ahead(context) {
            self.wait_for_token_entry(context).await?;
        }
        Ok(())
    }

    /// Proposes a command whose caller is not checked when it is applied. The caller must be an existing user with `needs`,
    /// according to the cluster's current auth state.
    pub(super) async fn authorize_and_propose(
        &self,
        context: &RequestContext,
        needs: &[Need<'_>],
        body: &Body<'_>,
        priority: Priority,
    ) -> Result<Outcome, Status> {
        if let Some(stamp) = self.stamp(context, needs).await {
            let proposer = Proposer::StampedClient(context, stamp);
            match self.propose(proposer, body, priority).await {
                Err(Failure::StampRefused) => {}
                outcome => return Ok(outcome),
            }
        }

        self.confirm_caller(context).await?;
        self.require_existing_user(context, needs).await?;
        Ok(self
            .propose(Proposer::Client(context), body, priority)
            .await)
    }

    /// Fails if auth is enabled and the call has no valid credentials.
    pub(crate) fn require_user(&self, context: &RequestContext) -> Result<(), Status> {
        let state = self.published.auth();
        if !state.enabled {
            return Ok(());
        }
        let identity = self.access.identify(context, &state)?;
        match identity.revision {
            0 => Err(AuthRefusal::UserEmpty.into()),
            _ => Ok(()),
        }
    }

    /// As [`SequencerHandle::require`], but the caller must also be a user that exists.
    pub(super) async fn require_existing_user(
        &self,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Result<(), Status> {
        let state = self.published.auth();
        if !state.enabled {
            return Ok(());
        }
        self.require(context, needs).await?;

        let caller = self.access.identify(context, &state)?;
        if caller.revision == 0 {
            return Err(AuthRefusal::UserEmpty.into());
        }
        let exists = self.read(|reader| self.access.has_user(&reader.view(), &caller.user));
        if !exists.await? {
            return Err(AuthRefusal::Denied.into());
        }
        Ok(())
    }

    /// Whether the call's token was issued by a Raft entry that this member has not applied yet.
    pub(super) fn is_token_ahead(&self, context: &RequestContext) -> bool {
        let awaited = self.access.awaited_entry(context);
        awaited.is_some_and(|index| index > self.published.applied())
    }

    /// Waits until the Raft entry that issued the call's token is applied. As in etcd, only the client's deadline limits the wait.
    pub(super) async fn wait_for_token_entry(
        &self,
        context: &RequestContext,
    ) -> Result<(), Failure> {
        loop {
            match self.catch_up(|| self.is_token_ahead(context)).await {
                Err(Failure::TimedOut) => {}
                outcome => return outcome,
            }
        }
    }

    /// Waits until this member can judge the token of a watch or keepalive stream, or fails with `Unavailable`. Such a stream has no
    /// deadline, and clients take a refusal as final.
    pub(super) async fn wait_for_stream_token(
        &self,
        context: &RequestContext,
    ) -> Result<(), Status> {
        let is_ahead = || {
            let state = self.published.auth();
            // A JWT has no entry, but its user or permissions may be newer than this member's.
            let is_newer = || {
                let caller = self.access.identify(context, &state);
                caller.is_ok_and(|caller| caller.revision > state.revision)
            };
            state.enabled && (self.is_token_ahead(context) || is_newer())
        };
        let caught_up = async {
            let outcome = self.catch_up(is_ahead).await;
            outcome.map_err(|_| errors::auth_state_outdated())
        };
        unless_left_behind(self, caught_up).await
    }

    /// Waits while a token `is_ahead` of this member. A token of another cluster may name an entry that will never exist, so the wait
    /// also ends once this member has caught up with the leader.
    async fn catch_up(&self, is_ahead: impl Fn() -> bool) -> Result<(), Failure> {
        let applied = async {
            let mut backoff = Backoff::new(POLL_INTERVAL, MAX_POLL_INTERVAL);
            while is_ahead() {
                reactor::sleep(backoff.next_delay()).await;
            }
            Ok(())
        };
        future::or(applied, self.linearizable()).await
    }
}
