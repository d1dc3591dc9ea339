//! The Auth RPCs that read users and roles. Each request is authorized against the same version of the store that it reads.

use super::{errors, load_store_and_auth_state};
use crate::protocols::grpc::{RequestContext, Router, Status};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::yield_if_needed;
use crate::services::require_leader::check_leader;
use reeve_api::authpb;
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_engine::auth::{
    AuthState, Need, Permission, ROOT, load_role, load_user, role_names, user_names,
};
use reeve_engine::btree::ReadView;
use reeve_engine::command::Refusal;
use reeve_engine::mvcc::{Budget, State, Step};
use reeve_engine::pages::Outcome;
use std::rc::Rc;

/// The number of names that are read per slice (one bounded step, after which the task may yield).
const NAMES_PER_SLICE: u32 = 512;

/// Registers the methods.
pub(super) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let method_handle = Rc::clone(handle);
    router.unary_message(
        auth_methods::AUTH_STATUS,
        move |context, _: pb::AuthStatusRequest| status(Rc::clone(&method_handle), context),
    );
    let method_handle = Rc::clone(handle);
    router.unary_message(auth_methods::USER_GET, move |context, request| {
        user(Rc::clone(&method_handle), context, request)
    });
    let method_handle = Rc::clone(handle);
    router.unary_message(auth_methods::ROLE_GET, move |context, request| {
        role(Rc::clone(&method_handle), context, request)
    });
    let method_handle = Rc::clone(handle);
    router.unary_message(
        auth_methods::USER_LIST,
        move |context, _: pb::AuthUserListRequest| {
            let handle = Rc::clone(&method_handle);
            async move {
                let (header, users) = names(&handle, &context, Names::Users).await?;
                let header = Some(header);
                Ok(pb::AuthUserListResponse { header, users })
            }
        },
    );
    let method_handle = Rc::clone(handle);
    router.unary_message(
        auth_methods::ROLE_LIST,
        move |context, _: pb::AuthRoleListRequest| {
            let handle = Rc::clone(&method_handle);
            async move {
                let (header, roles) = names(&handle, &context, Names::Roles).await?;
                let header = Some(header);
                Ok(pb::AuthRoleListResponse { header, roles })
            }
        },
    );
}

async fn begin(handle: &SequencerHandle, context: &RequestContext) -> Result<(), Status> {
    check_leader(handle, context)?;
    Ok(handle.linearizable().await?)
}

async fn status(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
) -> Result<pb::AuthStatusResponse, Status> {
    begin(&handle, &context).await?;
    let (state, auth) = load_store_and_auth_state(&handle).await?;
    if auth.enabled {
        // AuthStatus needs no credentials, but if the request has a token, it must be valid.
        handle.access.identify(&context, &auth)?;
    }
    Ok(pb::AuthStatusResponse {
        header: Some(handle.header(state.revision)),
        enabled: auth.enabled,
        auth_revision: auth.revision,
    })
}

fn text(name: Vec<u8>) -> String {
    // Names come from protobuf strings, so they are valid UTF-8.
    String::from_utf8_lossy(&name).into_owned()
}

/// Which names to list.
#[derive(Clone, Copy)]
enum Names {
    Users,
    Roles,
}

async fn names(
    handle: &SequencerHandle,
    context: &RequestContext,
    which: Names,
) -> Result<(pb::ResponseHeader, Vec<String>), Status> {
    begin(handle, context).await?;
    let mut names = Vec::new();
    loop {
        let store = handle.store();
        let view = store.view();
        let budget = &mut Budget::new(NAMES_PER_SLICE);
        let outcome = handle
            .access
            .with_permission(&view, context, &[Need::Root], |view| {
                let step = match which {
                    Names::Users => user_names(view, &mut names, budget)?,
                    Names::Roles => role_names(view, &mut names, budget)?,
                };
                Ok(match step {
                    Step::Done(()) => Step::Done(State::load(view)?.revision),
                    Step::Refused(refusal) => Step::Refused(refusal),
                    Step::Yield => Step::Yield,
                })
            });
        drop(view);
        match outcome {
            Ok(Step::Done(revision)) => {
                let names = names.into_iter().map(text).collect();
                return Ok((handle.header(revision), names));
            }
            Ok(Step::Refused(refusal)) => return Err(refusal.into()),
            Ok(Step::Yield) => yield_if_needed().await,
            Err(error) => store.resolve(error).await?,
        }
    }
}

/// Runs `read` if the caller is an administrator, or if `is_own_data` returns true for the caller's user name.
async fn read<T>(
    handle: &SequencerHandle,
    context: &RequestContext,
    is_own_data: impl Fn(&ReadView<'_>, &[u8]) -> Outcome<bool>,
    read: impl Fn(&ReadView<'_>) -> Outcome<T>,
) -> Result<(pb::ResponseHeader, T), Status> {
    begin(handle, context).await?;
    let authorized_read = |view: &ReadView<'_>| -> Outcome<Result<(i64, T), Refusal>> {
        if let Some(refusal) = handle.access.refusal(view, context, &[Need::Root])? {
            let identity = handle.access.identify(context, &AuthState::load(view)?);
            let is_owner = match identity {
                Ok(identity) => is_own_data(view, &identity.user)?,
                Err(refusal) => return Ok(Err(refusal.into())),
            };
            if !is_owner {
                return Ok(Err(refusal));
            }
            if let Some(revoked) = handle.access.refusal(view, context, &[])? {
                return Ok(Err(revoked));
            }
        }
        Ok(Ok((State::load(view)?.revision, read(view)?)))
    };
    let (revision, found) = handle
        .read(|reader| authorized_read(&reader.view()))
        .await??;
    Ok((handle.header(revision), found))
}

async fn user(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    let name = request.name.as_bytes();
    let is_self = |_: &ReadView<'_>, caller: &[u8]| Ok(caller == name);
    let (header, user) = read(&handle, &context, is_self, |view| load_user(view, name)).await?;
    let user = user.ok_or(errors::user_not_found())?;
    Ok(pb::AuthUserGetResponse {
        header: Some(header),
        roles: user.roles.into_iter().map(text).collect(),
    })
}

async fn role(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse, Status> {
    let name = request.role.as_bytes();
    let has_role = |view: &ReadView<'_>, caller: &[u8]| {
        let user = load_user(view, caller)?;
        Ok(user.is_some_and(|user| user.has_role(name)))
    };
    let (header, role) = read(&handle, &context, has_role, |view| load_role(view, name)).await?;
    let mut permissions = role.ok_or(errors::role_not_found())?.permissions;
    if name == ROOT {
        // The root role has all permissions, regardless of what was granted to it.
        permissions = vec![Permission {
            access: reeve_engine::auth::Access::ReadWrite,
            key: Vec::new(),
            range_end: vec![0],
        }];
    }
    let to_message = |permission: Permission<Vec<u8>>| authpb::Permission {
        perm_type: i32::from(permission.access.number()),
        key: permission.key.into(),
        range_end: permission.range_end.into(),
    };
    Ok(pb::AuthRoleGetResponse {
        header: Some(header),
        perm: permissions.into_iter().map(to_message).collect(),
    })
}
