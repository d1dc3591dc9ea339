//! Describes an applied command in the journal's terms.

use bytes::Bytes;
use reeve_api::authpb;
use reeve_api::journalpb::auth_changed::Action;
use reeve_api::journalpb::entry::Effect;
use reeve_api::journalpb::{AuthChanged, Entry, LeaseGranted, LeaseRevoked};
use reeve_engine::command::{Access, AuthCommand, Body, Command};
use reeve_node::AppliedEntry;

/// The journal entry, without its time.
pub(super) fn entry(applied: &AppliedEntry) -> Entry {
    let mut entry = Entry {
        index: applied.index,
        digest: applied.digest,
        revision: applied.revision,
        key_changes_hash: applied.key_changes_hash,
        user: applied.user.clone(),
        ..Entry::default()
    };
    if let Some(bytes) = &applied.command
        && let Ok(command) = Command::parse(bytes)
    {
        entry.effect = effect(&command.body);
    }
    entry
}

fn effect(body: &Body<'_>) -> Option<Effect> {
    match body {
        Body::LeaseGrant(grant) => Some(Effect::LeaseGranted(LeaseGranted {
            id: grant.id,
            ttl: grant.ttl,
        })),
        Body::LeaseRevoke(revoke) => Some(Effect::LeaseRevoked(LeaseRevoked {
            id: revoke.id,
            expired: revoke.expired_in_term != 0,
        })),
        Body::Compact(compact) => Some(Effect::Compacted(compact.revision)),
        Body::Auth(command) => auth_change(command).map(Effect::AuthChanged),
        Body::Settings(change) => Some(Effect::Settings(Bytes::copy_from_slice(change.encoded))),
        // A watch reports the key changes.
        Body::Put(_) | Body::DeleteRange(_) | Body::Txn(_) => None,
        // A restored cluster has its own members, version and alarms.
        Body::MemberAttributes(_)
        | Body::Quota(_)
        | Body::ClusterVersion(_)
        | Body::LeaseCheckpoints(_)
        | Body::Downgrade(_)
        | Body::Alarm(_) => None,
    }
}

fn auth_change(command: &AuthCommand<'_>) -> Option<AuthChanged> {
    let change = |action: Action, user: &[u8], role: &[u8]| AuthChanged {
        action: action.into(),
        user: Bytes::copy_from_slice(user),
        role: Bytes::copy_from_slice(role),
        ..AuthChanged::default()
    };
    let permission = |access: Access, key: &[u8], range_end: &[u8]| authpb::Permission {
        perm_type: access.number().into(),
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(range_end),
    };
    Some(match *command {
        // A login changes no stored state, and its token must not leave the cluster.
        AuthCommand::Authenticate { .. } => return None,
        AuthCommand::Enable => change(Action::AuthEnable, b"", b""),
        AuthCommand::Disable => change(Action::AuthDisable, b"", b""),
        AuthCommand::UserAdd {
            user,
            password,
            no_password,
        } => AuthChanged {
            password_hash: Bytes::copy_from_slice(password.0),
            no_password,
            ..change(Action::UserAdd, user, b"")
        },
        AuthCommand::UserDelete { user } => change(Action::UserDelete, user, b""),
        AuthCommand::UserChangePassword { user, password } => AuthChanged {
            password_hash: Bytes::copy_from_slice(password.0),
            ..change(Action::UserChangePassword, user, b"")
        },
        AuthCommand::UserGrantRole { user, role } => change(Action::UserGrantRole, user, role),
        AuthCommand::UserRevokeRole { user, role } => change(Action::UserRevokeRole, user, role),
        AuthCommand::RoleAdd { role } => change(Action::RoleAdd, b"", role),
        AuthCommand::RoleDelete { role } => change(Action::RoleDelete, b"", role),
        AuthCommand::RoleGrantPermission {
            role,
            permission: granted,
        } => AuthChanged {
            permission: Some(permission(granted.access, granted.key, granted.range_end)),
            ..change(Action::RoleGrantPermission, b"", role)
        },
        AuthCommand::RoleRevokePermission {
            role,
            key,
            range_end,
        } => AuthChanged {
            permission: Some(permission(Access::Read, key, range_end)),
            ..change(Action::RoleRevokePermission, b"", role)
        },
    })
}
