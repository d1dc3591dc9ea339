//! The Authenticate RPC.

use super::{errors, load_store_and_auth_state, no_password_user, wait_for_format};
use crate::protocols::grpc::{Code, RequestContext, Status};
use crate::replica::auth::{PasswordId, Proposer, SigningError};
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::Priority;
use crate::services::errors::unexpected;
use crate::services::failover::unless_left_behind;
use crate::services::require_leader::check_leader;
use reeve_api::etcdserverpb as pb;
use reeve_engine::apply::Applied;
use reeve_engine::auth::{AuthRefusal, AuthState, Secret, TokenChange, load_user};
use reeve_engine::command::{AUTH_FORMAT, AuthCommand, Body, Refusal};
use std::rc::Rc;

/// How many times the password is checked if users or roles keep changing concurrently.
const ATTEMPTS: usize = 10;

/// Any client can send a name as long as a request.
const MAX_LOGGED_NAME_BYTES: usize = 4 * 1024;

/// Checks a password and issues a token.
pub(super) async fn authenticate(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    check_leader(&handle, &context)?;
    let login = unless_left_behind(&handle, log_in(&handle, &context, request));
    login.await.map_err(as_retryable)
}

/// The Go client logs in whenever it reopens a watch stream, and ends the watch if that fails with a text that it knows, whatever
/// the code. A login can always be repeated, so its temporary failures get a text of their own.
fn as_retryable(status: Status) -> Status {
    let is_temporary = matches!(status.code, Code::Unavailable | Code::DeadlineExceeded);
    if !is_temporary && status != errors::too_many_requests() {
        return status;
    }
    Status::unavailable(format!("{} (while logging in)", status.message))
}

async fn log_in(
    handle: &SequencerHandle,
    context: &RequestContext,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    handle.linearizable().await?;
    let pb::AuthenticateRequest { name, password } = request;
    let password = Secret(password);
    for _ in 0..ATTEMPTS {
        let (auth_revision, password_id) =
            check_password(handle, context, &name, &password).await?;
        let issued = match handle.access.authentication.generate_token_prefix() {
            Err(why) => return Err(Status::new(Code::Unknown, why)),
            Ok(Some(token_prefix)) => issue(handle, &name, auth_revision, &token_prefix).await?,
            Ok(None) => sign(handle, &name, auth_revision, password_id).await?,
        };
        if let Some((store_revision, token)) = issued {
            return Ok(pb::AuthenticateResponse {
                header: Some(handle.header(store_revision)),
                token: token.0,
            });
        }
    }
    Err(errors::auth_old_revision())
}

/// Checks the password, and returns the auth revision at which it was valid, and its ID.
async fn check_password(
    handle: &SequencerHandle,
    context: &RequestContext,
    name: &str,
    password: &Secret<String>,
) -> Result<(u64, PasswordId), Status> {
    let read = handle.read(|reader| {
        let view = reader.view();
        let state = AuthState::load(&view)?;
        let user = if state.enabled {
            load_user(&view, name.as_bytes())?
        } else {
            None
        };
        Ok((state, user))
    });
    let (state, user) = read.await?;
    if !state.enabled {
        return Err(errors::auth_not_enabled());
    }
    if user.as_ref().is_some_and(|user| user.no_password) {
        log_failure(context, name);
        return Err(no_password_user());
    }
    let password_id = user.as_ref().map(PasswordId::of);
    let (hash, password) = (user.map(|user| user.password), Secret(password.0.clone()));
    let verification =
        (handle.access.authentication).verify_password(name.as_bytes(), hash, password);
    match (verification.await, password_id) {
        (Err(_), _) => Err(errors::overloaded()),
        (Ok(true), Some(password_id)) => Ok((state.revision, password_id)),
        (Ok(_), _) => {
            log_failure(context, name);
            Err(errors::auth_failed())
        }
    }
}

fn log_failure(context: &RequestContext, name: &str) {
    crate::warn!(
        "invalid authentication was requested",
        "user" => &name[..name.floor_char_boundary(MAX_LOGGED_NAME_BYTES)],
        "remote" => context.remote().to_string(),
    );
}

/// Replicates a simple token to all members. Returns `None` if users or roles have changed since the password was checked.
async fn issue(
    handle: &SequencerHandle,
    name: &str,
    auth_revision: u64,
    token_prefix: &Secret<String>,
) -> Result<Option<(i64, Secret<String>)>, Status> {
    wait_for_format(handle, AUTH_FORMAT, "tokens can be issued").await?;
    let body = Body::Auth(AuthCommand::Authenticate {
        user: name.as_bytes(),
        token: Secret(token_prefix.0.as_bytes()),
    });
    let proposer = Proposer::LoggingIn(auth_revision);
    match handle.propose(proposer, &body, Priority::System).await {
        Ok(Applied::Auth {
            revision,
            tokens: Some(TokenChange::Issued { token, .. }),
        }) => Ok(Some((revision, token))),
        Err(Failure::Refused(Refusal::Auth(AuthRefusal::OldRevision))) => Ok(None),
        other => Err(unexpected(other)),
    }
}

/// Signs a JWT. Returns `None` if users or roles have changed since the password was checked.
async fn sign(
    handle: &SequencerHandle,
    name: &str,
    auth_revision: u64,
    password_id: PasswordId,
) -> Result<Option<(i64, Secret<String>)>, Status> {
    let authentication = &handle.access.authentication;
    let token = authentication.sign(name, auth_revision, password_id).await;
    let token = token.map_err(|error| match error {
        SigningError::Busy(_) => errors::overloaded(),
        SigningError::Failed(why) => Status::new(Code::Unknown, why),
    })?;
    let (state, auth) = load_store_and_auth_state(handle).await?;
    Ok((auth.revision == auth_revision).then_some((state.revision, token)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporary_failures_lose_etcds_text() {
        for temporary in [errors::stopped(), errors::too_many_requests()] {
            let status = as_retryable(temporary.clone());
            assert_eq!(status.code, Code::Unavailable);
            assert_ne!(status.message, temporary.message);
        }
        assert_eq!(as_retryable(errors::auth_failed()), errors::auth_failed());
    }
}
