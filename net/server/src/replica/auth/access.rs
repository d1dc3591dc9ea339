//! Authorizes each request against the same version of the store (root) from which the request is served.

use super::authentication::Authentication;
use super::credentials::{CallCredentials, CallerIdentity, PasswordId};
use super::stream_users::{StreamCaller, StreamUser, StreamUsers};
use crate::protocols::grpc::RequestContext;
use reeve_engine::auth::{
    AuthRefusal, AuthState, Caller, Need, PermissionCache, PermissionCheck, load_user,
};
use reeve_engine::btree::View;
use reeve_engine::command::Refusal;
use reeve_engine::mvcc::{Budget, Step};
use reeve_engine::pages::Outcome;
use reeve_node::AuthStamp;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

/// The maximum number of verified JWTs that each reactor (event loop thread) caches.
const MAX_CACHED_TOKENS: usize = 4096;

/// The identity on whose behalf a command is proposed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Proposer<'a> {
    /// The client that sent this request.
    Client(&'a RequestContext),
    /// The same, if the command is not authorized when it is applied, and this member has not confirmed its auth state.
    StampedClient(&'a RequestContext, AuthStamp),
    /// This member itself. Commands that require a permission are rejected.
    Member,
    /// A client in an Authenticate request, whose password was checked at this auth revision.
    LoggingIn(u64),
}

/// One reactor's caches for authentication and authorization.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) authentication: Arc<Authentication>,
    pub(crate) stream_users: StreamUsers,
    permission_cache: RefCell<PermissionCache>,
    /// Verified JWTs, cached because checking a signature costs more than the rest of a request.
    verified_jwts: RefCell<HashMap<Vec<u8>, CallerIdentity>>,
    /// The generation of the JWT keys that verified the cached tokens.
    key_generation: Cell<u64>,
}

impl Access {
    pub(crate) fn new(authentication: Arc<Authentication>) -> Self {
        Access {
            authentication,
            stream_users: StreamUsers::default(),
            permission_cache: RefCell::default(),
            verified_jwts: RefCell::default(),
            key_generation: Cell::default(),
        }
    }

    /// Authenticates the sender of a request.
    pub(crate) fn identify(
        &self,
        context: &RequestContext,
        state: &AuthState,
    ) -> Result<CallerIdentity, AuthRefusal> {
        let identity = self.verify(context, state)?;
        context.connection.load.record_user(&identity.user);
        Ok(identity)
    }

    fn verify(
        &self,
        context: &RequestContext,
        state: &AuthState,
    ) -> Result<CallerIdentity, AuthRefusal> {
        let credentials = CallCredentials::from_request(context);
        let CallCredentials::Token(token) = credentials else {
            return self.authentication.identify(&credentials, state);
        };
        let Some(key_generation) = self.authentication.key_generation() else {
            return self.authentication.identify(&credentials, state);
        };
        if self.key_generation.replace(key_generation) != key_generation {
            self.verified_jwts.borrow_mut().clear();
        }
        if let Some(known) = self.verified_jwts.borrow().get(token)
            && known
                .expires_at
                .is_none_or(|expires_at| SystemTime::now() < expires_at)
        {
            return Ok(known.clone());
        }
        let identity = self.authentication.identify(&credentials, state)?;
        let mut verified_jwts = self.verified_jwts.borrow_mut();
        if verified_jwts.len() >= MAX_CACHED_TOKENS {
            verified_jwts.clear();
        }
        verified_jwts.insert(token.to_vec(), identity.clone());
        Ok(identity)
    }

    /// The log index that must be applied before the request's simple token can be looked up.
    pub(crate) fn awaited_entry(&self, context: &RequestContext) -> Option<u64> {
        let credentials = CallCredentials::from_request(context);
        self.authentication.index_of(&credentials)
    }

    /// Whether the request has a simple token that this member may have lost in a restart or a snapshot.
    pub(crate) fn has_missed_token(&self, context: &RequestContext) -> bool {
        let credentials = CallCredentials::from_request(context);
        self.authentication.is_missed(&credentials)
    }

    /// Runs one step of a request's incremental permission check against `view`.
    pub(crate) fn step(
        &self,
        view: &impl View,
        context: &RequestContext,
        needs: &[Need<'_>],
        check: &mut PermissionCheck,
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
        self.step_as(view, &state, &identity, needs, check, budget)
    }

    fn step_as(
        &self,
        view: &impl View,
        state: &AuthState,
        identity: &CallerIdentity,
        needs: &[Need<'_>],
        check: &mut PermissionCheck,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let caller = Caller {
            user: &identity.user,
            revision: identity.revision,
        };
        let permission_cache = &mut self.permission_cache.borrow_mut();
        let step = check.step(view, permission_cache, state, &caller, needs, budget)?;

        // Only a JWT can be older than the state. The check above then refuses it for keys, but not for anything else.
        let is_old = !identity.user.is_empty() && identity.revision < state.revision;
        if !is_old || !matches!(step, Step::Done(())) {
            return Ok(step);
        }
        Ok(match load_user(view, &identity.user)? {
            Some(user) if identity.password == Some(PasswordId::of(&user)) => step,
            Some(_) => Step::Refused(AuthRefusal::OldRevision.into()),
            None => Step::Refused(AuthRefusal::Denied.into()),
        })
    }

    fn refusal_of(
        &self,
        view: &impl View,
        state: &AuthState,
        identity: &CallerIdentity,
        needs: &[Need<'_>],
    ) -> Outcome<Option<Refusal>> {
        let (check, budget) = (&mut PermissionCheck::default(), &mut Budget::unlimited());
        Ok(refusal_in(
            self.step_as(view, state, identity, needs, check, budget)?,
        ))
    }

    /// Checks a short list of permissions in one step. Returns the refusal, if any.
    pub(crate) fn refusal(
        &self,
        view: &impl View,
        context: &RequestContext,
        needs: &[Need<'_>],
    ) -> Outcome<Option<Refusal>> {
        let (check, budget) = (&mut PermissionCheck::default(), &mut Budget::unlimited());
        Ok(refusal_in(self.step(view, context, needs, check, budget)?))
    }

    /// Binds a new stream to its caller in `view`. Without valid credentials, the stream is anonymous.
    pub(crate) fn stream_caller(
        &self,
        view: &impl View,
        context: &RequestContext,
    ) -> Outcome<StreamCaller> {
        let state = AuthState::load(view)?;
        let (name, password) = match CallCredentials::from_request(context) {
            CallCredentials::CommonName(name) => (name.as_bytes().to_vec(), None),
            CallCredentials::Token(_) if state.enabled => {
                self.token_owner(view, &state, context)?
            }
            CallCredentials::Token(_) | CallCredentials::None => (Vec::new(), None),
        };
        let caller = StreamCaller {
            user: self.stream_users.get(name),
            password,
        };
        self.refresh(view, &caller.user)?;
        Ok(caller)
    }

    /// The name and current password of the token's user. The name is empty if the token is not valid.
    fn token_owner(
        &self,
        view: &impl View,
        state: &AuthState,
        context: &RequestContext,
    ) -> Outcome<(Vec<u8>, Option<PasswordId>)> {
        if let Ok(identity) = self.identify(context, state)
            && self.refusal_of(view, state, &identity, &[])?.is_none()
            && let Some(user) = load_user(view, &identity.user)?
        {
            return Ok((identity.user, Some(PasswordId::of(&user))));
        }
        Ok((Vec::new(), None))
    }

    /// Brings the rights of a user with open streams up to `view`, and returns the view's auth state.
    pub(crate) fn refresh(&self, view: &impl View, user: &StreamUser) -> Outcome<AuthState> {
        user.refresh(view, &mut self.permission_cache.borrow_mut())
    }

    /// Checks the caller of an open stream. Its token is not consulted, because it may have expired or become outdated since.
    pub(crate) fn stream_refusal(
        &self,
        view: &impl View,
        caller: &StreamCaller,
        needs: &[Need<'_>],
    ) -> Outcome<Option<Refusal>> {
        let state = self.refresh(view, &caller.user)?;
        if !state.enabled {
            return Ok(None);
        }
        if caller.has_lost_password() {
            return Ok(Some(AuthRefusal::InvalidToken.into()));
        }
        let user = caller.user.name().to_vec();
        let identity = CallerIdentity {
            revision: if user.is_empty() { 0 } else { state.revision },
            user,
            ..CallerIdentity::default()
        };
        self.refusal_of(view, &state, &identity, needs)
    }

    /// Whether the user exists in `view`. A JWT or a certificate stays valid after its user has been deleted.
    pub(crate) fn has_user(&self, view: &impl View, user: &[u8]) -> Outcome<bool> {
        let (state, mut cache) = (AuthState::load(view)?, self.permission_cache.borrow_mut());
        Ok(cache.of(view, &state, user)?.is_some())
    }

    /// Checks that `token` belongs to a user with the root role, and returns the refusal if it does not. Always passes while auth
    /// is disabled. Used for HTTP endpoints outside gRPC.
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
        self.refusal_of(view, &state, &identity, &[Need::Root])
    }

    /// Checks the caller's permissions in `view` and, if they suffice, runs one step of a read on that same view.
    pub(crate) fn with_permission<V: View, T>(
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

    /// The user name and auth revision to put into a command.
    pub(crate) fn proposer(
        &self,
        proposer: Proposer<'_>,
        state: &AuthState,
    ) -> Result<CallerIdentity, AuthRefusal> {
        match proposer {
            Proposer::Client(context) | Proposer::StampedClient(context, _) if state.enabled => {
                self.identify(context, state)
            }
            Proposer::LoggingIn(revision) => Ok(CallerIdentity {
                revision,
                ..CallerIdentity::default()
            }),
            Proposer::Client(_) | Proposer::StampedClient(..) | Proposer::Member => {
                Ok(CallerIdentity::default())
            }
        }
    }
}

fn refusal_in(step: Step<()>) -> Option<Refusal> {
    match step {
        Step::Refused(refusal) => Some(refusal),
        Step::Done(()) | Step::Yield => None,
    }
}
