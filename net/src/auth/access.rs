//! Judging what a request speaks of, by the root that answers it.

use super::authentication::{Authentication, CallerIdentity};
use super::credentials::CallCredentials;
use crate::grpc::RequestContext;
use reeve_engine::auth::{AuthRefusal, AuthState, Caller, Judgement, Need, Permits};
use reeve_engine::btree::View;
use reeve_engine::command::Refusal;
use reeve_engine::mvcc::{Budget, Step};
use reeve_engine::pages::Outcome;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

/// Signed tokens that a reactor remembers as good.
const REMEMBERED: usize = 4096;

/// In whose name a command is proposed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Proposer<'a> {
    /// Whoever has sent this call.
    Client(&'a RequestContext),
    /// This member, for reasons of its own. Commands that need a right are refused.
    Member,
    /// Somebody whose password was checked when users and roles had this revision.
    LoggingIn(u64),
}

/// What a reactor remembers of callers.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) authentication: Arc<Authentication>,
    permits: RefCell<Permits>,
    /// Checking a signature takes longer than all else.
    verified: RefCell<HashMap<Vec<u8>, CallerIdentity>>,
    /// The keys that they were checked with, by their number.
    key_changes: Cell<u64>,
}

impl Access {
    pub(crate) fn new(authentication: Arc<Authentication>) -> Self {
        Access {
            authentication,
            permits: RefCell::default(),
            verified: RefCell::default(),
            key_changes: Cell::default(),
        }
    }

    /// Who has sent a call.
    pub(crate) fn identify(
        &self,
        context: &RequestContext,
        state: &AuthState,
    ) -> Result<CallerIdentity, AuthRefusal> {
        let credentials = CallCredentials::shown(context);
        let CallCredentials::Token(token) = credentials else {
            return self.authentication.identify(&credentials, state);
        };
        let Some(key_changes) = self.authentication.key_changes() else {
            return self.authentication.identify(&credentials, state);
        };
        if self.key_changes.replace(key_changes) != key_changes {
            self.verified.borrow_mut().clear();
        }
        if let Some(known) = self.verified.borrow().get(token)
            && known.ends.is_none_or(|ends| SystemTime::now() < ends)
        {
            return Ok(known.clone());
        }
        let identity = self.authentication.identify(&credentials, state)?;
        let mut verified = self.verified.borrow_mut();
        if verified.len() >= REMEMBERED {
            verified.clear();
        }
        verified.insert(token.to_vec(), identity.clone());
        Ok(identity)
    }

    /// The entry that has to be applied before it can be said whose the token of a call is.
    pub(crate) fn awaited_entry(&self, context: &RequestContext) -> Option<u64> {
        let credentials = CallCredentials::shown(context);
        self.authentication.index_of(&credentials)
    }

    /// Goes on judging whether the sender of a call has what it needs, by a view.
    pub(crate) fn step(
        &self,
        view: &impl View,
        context: &RequestContext,
        needs: &[Need<'_>],
        judgement: &mut Judgement,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let state = AuthState::load(view)?;
        if !state.enabled {
            return Ok(Step::Done(()));
        }
        let identity = match self.identify(context, &state) {
            Ok(identity) => identity,
            Err(refusal) => return Ok(Step::Refused(refusal.into())),
        };
        let caller = Caller {
            user: &identity.user,
            revision: identity.revision,
        };
        let permits = &mut self.permits.borrow_mut();
        judgement.step(view, permits, &state, &caller, needs, budget)
    }

    /// What speaks against a request of a few needs, if anything.
    pub(crate) fn refusal(
        &self,
        view: &impl View,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Outcome<Option<Refusal>> {
        let (judgement, budget) = (&mut Judgement::default(), &mut Budget::unlimited());
        Ok(match self.step(view, context, needs, judgement, budget)? {
            Step::Refused(refusal) => Some(refusal),
            Step::Done(()) | Step::Yield => None,
        })
    }

    /// Why the holder of `token` is not an administrator, if auth is enabled. For requests that are not gRPC calls.
    pub(crate) fn root_refusal(
        &self,
        view: &impl View,
        token: Option<&[u8]>,
    ) -> Outcome<Option<Refusal>> {
        let state = AuthState::load(view)?;
        if !state.enabled {
            return Ok(None);
        }
        let credentials = token.map_or(CallCredentials::None, CallCredentials::token);
        let identity = match self.authentication.identify(&credentials, &state) {
            Ok(identity) => identity,
            Err(refusal) => return Ok(Some(refusal.into())),
        };
        let caller = Caller {
            user: &identity.user,
            revision: identity.revision,
        };
        let (permits, budget) = (&mut self.permits.borrow_mut(), &mut Budget::unlimited());
        let mut check = Judgement::default();
        let step = check.step(view, permits, &state, &caller, &[Need::Root], budget)?;
        Ok(match step {
            Step::Refused(refusal) => Some(refusal),
            Step::Done(()) | Step::Yield => None,
        })
    }

    /// Takes a step of a read, if its caller may see by the same view what it answers with.
    pub(crate) fn judged<V: View, T>(
        &self,
        view: &V,
        context: &RequestContext,
        needs: &[Need<'_>],
        step: impl FnOnce(&V) -> Outcome<Step<T>>,
    ) -> Outcome<Step<T>> {
        match self.refusal(view, context, needs)? {
            Some(refusal) => Ok(Step::Refused(refusal)),
            None => step(view),
        }
    }

    /// The name and the revision that a command carries.
    pub(crate) fn proposer(
        &self,
        proposer: Proposer<'_>,
        state: &AuthState,
    ) -> Result<CallerIdentity, AuthRefusal> {
        match proposer {
            Proposer::Client(context) if state.enabled => self.identify(context, state),
            Proposer::LoggingIn(revision) => Ok(CallerIdentity {
                revision,
                ..CallerIdentity::default()
            }),
            Proposer::Client(_) | Proposer::Member => Ok(CallerIdentity::default()),
        }
    }
}
