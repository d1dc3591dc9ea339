//! Enables authentication at startup, before the member accepts its first client.
//!
//! All members of a cluster may do this at the same time. A member's own commands have no permissions, so they are rejected once any
//! member has finished.

use super::{hash, wait_for_format};
use crate::config::RootPassword;
use crate::protocols::grpc::Status;
use crate::replica::auth::Proposer;
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::log::RepeatedLines;
use crate::runtime::reactor::{self, Priority};
use reeve_engine::auth::{AuthRefusal, AuthState, ROOT, Secret, UserRecord, load_user};
use reeve_engine::command::{AUTH_FORMAT, AuthCommand, Body, Refusal};
use std::rc::Rc;
use std::time::{Duration, Instant};

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Attempts fail routinely while the other members of a new cluster start, so failures are logged only after this long, and then at
/// this interval.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Returns once authentication is enabled in the store that this reactor reads, or at once if there is no root password. Only the
/// reactor with `proposes` set changes anything.
///
/// # Errors
/// The member has failed.
pub(crate) async fn require_authentication(
    handle: &Rc<SequencerHandle>,
    proposes: bool,
) -> Result<(), String> {
    let authentication = &handle.access.authentication;
    let Some(password) = authentication.root_password() else {
        return Ok(());
    };
    let (started_at, warnings) = (Instant::now(), RepeatedLines::every(WARNING_INTERVAL));
    while !is_enabled(handle).await {
        if let Some(failure) = handle.published.failure() {
            return Err(failure);
        }
        if proposes
            && let Err(status) = enable(handle, password).await
            && started_at.elapsed() >= WARNING_INTERVAL
            && warnings.should_log(()).is_some()
        {
            crate::warn!(
                "not serving client requests until authentication is enabled; all members must have started once",
                "error" => status.message.into_owned(),
            );
        }
        reactor::sleep(RETRY_INTERVAL).await;
    }
    if proposes {
        authentication.confirm_enabled();
        crate::info!("authentication is enabled");
        reactor::spawn(warn_if_different(Rc::clone(handle), password.clone())).detach();
    }
    Ok(())
}

async fn is_enabled(handle: &SequencerHandle) -> bool {
    let stored = handle.read(|reader| AuthState::load(&reader.view())).await;
    stored.is_ok_and(|state| state.enabled) && handle.published.auth().enabled
}

async fn load_root(handle: &SequencerHandle) -> Result<Option<UserRecord>, Failure> {
    handle.read(|reader| load_user(&reader.view(), ROOT)).await
}

async fn enable(handle: &SequencerHandle, password: &RootPassword) -> Result<(), Status> {
    wait_for_format(handle, AUTH_FORMAT, "authentication can be enabled").await?;
    let hashed = hash(handle, password.0.0.clone()).await?;
    let (user, password) = (ROOT, Secret(&hashed.0[..]));
    // Any client could have created this user while authentication was disabled, so an existing password is not trusted.
    let root = load_root(handle).await?;
    if root.is_some_and(|root| root.no_password) {
        propose(handle, AuthCommand::UserDelete { user }).await?;
    }
    let add = AuthCommand::UserAdd {
        user,
        password,
        no_password: false,
    };
    match propose(handle, add).await {
        Err(Failure::Refused(Refusal::Auth(AuthRefusal::UserExists))) => {
            propose(handle, AuthCommand::UserChangePassword { user, password }).await?;
        }
        added => added?,
    }
    propose(handle, AuthCommand::UserGrantRole { user, role: ROOT }).await?;
    Ok(propose(handle, AuthCommand::Enable).await?)
}

async fn propose(handle: &SequencerHandle, command: AuthCommand<'_>) -> Result<(), Failure> {
    let body = Body::Auth(command);
    let proposed = handle.propose(Proposer::Member, &body, Priority::System);
    proposed.await.map(drop)
}

/// An operator who has changed the variable may believe that the old password no longer works.
async fn warn_if_different(handle: Rc<SequencerHandle>, password: RootPassword) {
    let Ok(Some(root)) = load_root(&handle).await else {
        return;
    };
    let authentication = &handle.access.authentication;
    let verified = authentication.verify_password(ROOT, Some(root.password), password.0);
    if matches!(verified.await, Ok(false)) {
        crate::warn!(
            "the configured root password is not root's password; change it with `reevectl user passwd root`, or see \"A lost root password\" in docs/operating/authentication.md"
        );
    }
}
