//! Authentication and authorization: an administrator continually changes users and roles, all requests carry a user, and a guest
//! user may write only a few keys.

use super::history::{Kind, Request, Response};
use super::{SimResult, finding};
use reeve_engine::auth::{Access, AuthState, Permission, ROOT, Secret};
use reeve_engine::command::{AuthCommand, Header, RequestId};

/// A user who may write only the keys from [`GUEST_RANGE_START`] up to [`GUEST_RANGE_END`].
pub(crate) const GUEST: &[u8] = b"guest";
const GUEST_ROLE: &[u8] = b"few";
const GUEST_RANGE_START: &[u8] = b"key 0";
const GUEST_RANGE_END: &[u8] = b"key 2";

/// One in this many commands is sent as the guest.
const GUEST_SHARE: u64 = 4;

/// The commands that set up and enable authentication. They are repeated in this order until authentication is enabled.
const SETUP: [AuthCommand<'static>; 7] = [
    AuthCommand::UserAdd {
        user: ROOT,
        password: Secret(b"hash"),
        no_password: false,
    },
    AuthCommand::UserGrantRole {
        user: ROOT,
        role: ROOT,
    },
    AuthCommand::RoleAdd { role: GUEST_ROLE },
    AuthCommand::RoleGrantPermission {
        role: GUEST_ROLE,
        permission: Permission {
            access: Access::ReadWrite,
            key: GUEST_RANGE_START,
            range_end: GUEST_RANGE_END,
        },
    },
    AuthCommand::UserAdd {
        user: GUEST,
        password: Secret(b"hash"),
        no_password: false,
    },
    AuthCommand::UserGrantRole {
        user: GUEST,
        role: GUEST_ROLE,
    },
    AuthCommand::Enable,
];

/// The administrator's next command.
pub(crate) fn change<'a>(number: u64, name: &'a [u8], state: &AuthState) -> AuthCommand<'a> {
    if !state.enabled {
        return SETUP[(number % SETUP.len() as u64) as usize];
    }
    let (user, role) = (name, name);
    let password = Secret(name);
    match number % 9 {
        0 | 1 => AuthCommand::UserAdd {
            user,
            password,
            no_password: false,
        },
        2 | 3 => AuthCommand::RoleAdd { role },
        4 => AuthCommand::UserGrantRole { user, role },
        5 => AuthCommand::RoleDelete { role },
        6 => AuthCommand::UserDelete { user },
        7 => AuthCommand::UserChangePassword {
            user: GUEST,
            password,
        },
        _ => AuthCommand::RoleGrantPermission {
            role,
            permission: Permission {
                access: Access::Read,
                key: b"key",
                range_end: b"",
            },
        },
    }
}

/// Whether a request is sent as the guest once authentication is enabled.
pub(crate) fn is_from_guest(kind: &Kind, number: u64) -> bool {
    let writes = matches!(
        kind,
        Kind::Put { lease: 0, .. } | Kind::PutTwo { .. } | Kind::Delete { .. } | Kind::Swap { .. }
    );
    writes && number.is_multiple_of(GUEST_SHARE)
}

/// A command's header, with its user and auth revision.
pub(crate) fn header(request: RequestId, kind: &Kind, state: &AuthState) -> Header<'static> {
    if !state.enabled {
        return Header {
            request,
            ..Header::default()
        };
    }
    let (user, auth_revision) = match kind {
        Kind::LogIn => (&b""[..], state.revision),
        _ if is_from_guest(kind, request.sequence) => (GUEST, state.revision),
        // Root's auth revision is never stale, so that changes to users do not cause lease holders' requests to be rejected.
        _ => (ROOT, u64::MAX),
    };
    Header {
        request,
        user,
        auth_revision,
    }
}

/// Checks that the guest accessed only its permitted keys.
pub(crate) fn check(requests: &[Request]) -> SimResult {
    for request in requests.iter().filter(|request| request.is_from_guest) {
        let keys = match &request.kind {
            Kind::PutTwo { first, second } => vec![first, second],
            Kind::Put { key, .. } | Kind::Delete { key } | Kind::Swap { key, .. } => vec![key],
            _ => Vec::new(),
        };
        let is_permitted = |key: &&Vec<u8>| {
            GUEST_RANGE_START <= key.as_slice() && key.as_slice() < GUEST_RANGE_END
        };
        let was_done = matches!(
            request.response,
            Response::Wrote { .. } | Response::Saw { .. }
        );
        if was_done && !keys.iter().all(is_permitted) {
            return Err(finding!(
                "the guest's request should have been denied: {request:?}"
            ));
        }
    }
    Ok(())
}
