//! The Auth service: users, roles, permissions and authentication.
//!
//! Changes go through the Raft log. The caller is authorized before any expensive work, and again when the change is applied.

mod listing;
mod login;
mod root_password;

pub(crate) use root_password::require_authentication;

use super::command_format::wait_for_format;
use super::errors;
use super::errors::unexpected;
use super::require_leader::check_leader;
use crate::protocols::grpc::{Code, RequestContext, Router, Status};
use crate::replica::auth::{PasswordError, Proposer};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::Priority;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::auth_methods;
use reeve_engine::apply::Applied;
use reeve_engine::auth::{Access, AuthState, Permission, Secret, load_user};
use reeve_engine::command::{AUTH_FORMAT, AuthCommand, Body};
use reeve_engine::mvcc::State;
use std::rc::Rc;

/// Registers the service.
pub(crate) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    register_changes(router, handle);
    register_changes_of_roles(router, handle);
    listing::register(router, handle);
    let method_handle = Rc::clone(handle);
    router.unary_message(auth_methods::AUTHENTICATE, move |context, request| {
        login::authenticate(Rc::clone(&method_handle), context, request)
    });
    let method_handle = Rc::clone(handle);
    router.unary_message(
        auth_methods::USER_ADD,
        move |context, request: pb::AuthUserAddRequest| {
            add_user(Rc::clone(&method_handle), context, request)
        },
    );
    let method_handle = Rc::clone(handle);
    router.unary_message(
        auth_methods::USER_CHANGE_PASSWORD,
        move |context, request: pb::AuthUserChangePasswordRequest| {
            change_password(Rc::clone(&method_handle), context, request)
        },
    );
}

/// Registers a method that proposes one command and responds with only a header.
macro_rules! change {
    ($router:ident, $handle:ident, $path:ident, $request:ident, $response:ident, |$binding:ident| $command:expr) => {
        let method_handle = Rc::clone($handle);
        $router.unary_message(
            auth_methods::$path,
            move |context: RequestContext, $binding: pb::$request| {
                let handle = Rc::clone(&method_handle);
                async move {
                    let command: Result<AuthCommand<'_>, Status> = $command;
                    let header = Some(change(&handle, &context, command?).await?);
                    Ok(pb::$response { header })
                }
            },
        );
    };
}

fn register_changes(router: &mut Router, handle: &Rc<SequencerHandle>) {
    change!(
        router,
        handle,
        AUTH_ENABLE,
        AuthEnableRequest,
        AuthEnableResponse,
        |_request| Ok(AuthCommand::Enable)
    );
    change!(
        router,
        handle,
        AUTH_DISABLE,
        AuthDisableRequest,
        AuthDisableResponse,
        |_request| Ok(AuthCommand::Disable)
    );
    change!(
        router,
        handle,
        USER_DELETE,
        AuthUserDeleteRequest,
        AuthUserDeleteResponse,
        |request| Ok(AuthCommand::UserDelete {
            user: request.name.as_bytes()
        })
    );
    change!(
        router,
        handle,
        USER_GRANT_ROLE,
        AuthUserGrantRoleRequest,
        AuthUserGrantRoleResponse,
        |request| Ok(AuthCommand::UserGrantRole {
            user: request.user.as_bytes(),
            role: request.role.as_bytes(),
        })
    );
    change!(
        router,
        handle,
        USER_REVOKE_ROLE,
        AuthUserRevokeRoleRequest,
        AuthUserRevokeRoleResponse,
        |request| Ok(AuthCommand::UserRevokeRole {
            user: request.name.as_bytes(),
            role: request.role.as_bytes(),
        })
    );
}

fn register_changes_of_roles(router: &mut Router, handle: &Rc<SequencerHandle>) {
    change!(
        router,
        handle,
        ROLE_ADD,
        AuthRoleAddRequest,
        AuthRoleAddResponse,
        |request| Ok(AuthCommand::RoleAdd {
            role: request.name.as_bytes()
        })
    );
    change!(
        router,
        handle,
        ROLE_DELETE,
        AuthRoleDeleteRequest,
        AuthRoleDeleteResponse,
        |request| Ok(AuthCommand::RoleDelete {
            role: request.role.as_bytes()
        })
    );
    change!(
        router,
        handle,
        ROLE_GRANT_PERMISSION,
        AuthRoleGrantPermissionRequest,
        AuthRoleGrantPermissionResponse,
        |request| { grant(&request) }
    );
    change!(
        router,
        handle,
        ROLE_REVOKE_PERMISSION,
        AuthRoleRevokePermissionRequest,
        AuthRoleRevokePermissionResponse,
        |request| Ok(AuthCommand::RoleRevokePermission {
            role: request.role.as_bytes(),
            key: &request.key,
            range_end: &request.range_end,
        })
    );
}

fn grant(request: &pb::AuthRoleGrantPermissionRequest) -> Result<AuthCommand<'_>, Status> {
    let requested = request
        .perm
        .as_ref()
        .ok_or(errors::permission_not_given())?;
    let number = u8::try_from(requested.perm_type).ok();
    let access = number.and_then(Access::from_number);
    Ok(AuthCommand::RoleGrantPermission {
        role: request.name.as_bytes(),
        permission: Permission {
            access: access.ok_or(errors::invalid_auth_management())?,
            key: &requested.key,
            range_end: &requested.range_end,
        },
    })
}

/// Proposes an auth command on behalf of a client.
async fn change(
    handle: &SequencerHandle,
    context: &RequestContext,
    command: AuthCommand<'_>,
) -> Result<pb::ResponseHeader, Status> {
    check_leader(handle, context)?;
    let feature = "users and roles can be changed";
    wait_for_format(handle, AUTH_FORMAT, feature).await?;
    let body = Body::Auth(command);
    let proposer = Proposer::Client(context);
    match handle.propose(proposer, &body, Priority::System).await {
        Ok(Applied::Auth { revision, .. }) => Ok(handle.header(revision)),
        other => Err(unexpected(other)),
    }
}

async fn hash(handle: &SequencerHandle, password: String) -> Result<Secret<Vec<u8>>, Status> {
    match handle.access.authentication.hash(Secret(password)).await {
        Ok(hash) => Ok(Secret(hash.0.into_bytes())),
        Err(PasswordError::Busy(_)) => Err(errors::overloaded()),
        Err(error) => Err(Status::new(Code::Unknown, error.to_string())),
    }
}

async fn add_user(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    let no_password = request.options.is_some_and(|options| options.no_password);
    let password = if no_password {
        Secret(Vec::new())
    } else {
        hash(&handle, request.password).await?
    };
    let command = AuthCommand::UserAdd {
        user: request.name.as_bytes(),
        password: Secret(&password.0),
        no_password,
    };
    let header = Some(change(&handle, &context, command).await?);
    Ok(pb::AuthUserAddResponse { header })
}

async fn change_password(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    let password = if request.password.is_empty() {
        // The client may have hashed the password itself.
        Secret(
            BASE64
                .decode(&request.hashed_password)
                .map_err(|_| no_password_user())?,
        )
    } else if has_password(&handle, &request.name, &request.password).await? {
        // Configuration tools set a password at every run, which must not end the user's calls. The auth state was confirmed
        // before this handler ran, so the response is linearizable without an entry.
        let (state, _) = load_store_and_auth_state(&handle).await?;
        let header = Some(handle.header(state.revision));
        return Ok(pb::AuthUserChangePasswordResponse { header });
    } else {
        hash(&handle, request.password).await?
    };
    let command = AuthCommand::UserChangePassword {
        user: request.name.as_bytes(),
        password: Secret(&password.0),
    };
    let header = Some(change(&handle, &context, command).await?);
    Ok(pb::AuthUserChangePasswordResponse { header })
}

async fn has_password(
    handle: &SequencerHandle,
    user: &str,
    password: &str,
) -> Result<bool, Status> {
    let record = handle.read(|reader| load_user(&reader.view(), user.as_bytes()));
    let Some(record) = record.await? else {
        return Ok(false);
    };

    let is_unchanged = (handle.access.authentication).is_unchanged(record.password, password);
    is_unchanged.await.map_err(|_| errors::overloaded())
}

/// etcd has no gRPC code for this error.
fn no_password_user() -> Status {
    Status::new(
        Code::Unknown,
        "auth: authentication failed, password was given for no password user",
    )
}

/// Reads the store's state and the auth state from the same version of the store.
async fn load_store_and_auth_state(handle: &SequencerHandle) -> Result<(State, AuthState), Status> {
    let read = handle.read(|reader| {
        let view = reader.view();
        Ok((State::load(&view)?, AuthState::load(&view)?))
    });
    Ok(read.await?)
}
