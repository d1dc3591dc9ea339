//! Summarizes a command from the WAL in a few fields.

use super::line::Line;
use reeve_engine::command::{
    AuthCommand, Body, ClusterVersion, Command, Operation, has_packed_values,
};
use reeve_engine::mvcc::Field;
use reeve_engine::value::unpacked_length;

/// The maximum number of transaction operations that are listed.
const MAX_LISTED_OPERATIONS: usize = 8;

pub(super) fn describe(line: Line, data: &[u8]) -> Line {
    let command = match Command::parse(data) {
        Ok(command) => command,
        Err(error) => return line.text("damage", error),
    };
    match &command.body {
        Body::Put(put) => {
            let line = word(line, "put").bytes("key", put.key);
            let line = match unpacked_length(put.value).filter(|_| has_packed_values(data)) {
                Some(length) => line
                    .number("value_bytes", length)
                    .number("stored_bytes", put.value.len()),
                None => line.number("value_bytes", put.value.len()),
            };
            if put.lease == 0 {
                line
            } else {
                line.with("lease", Field::Id(put.lease))
            }
        }
        Body::DeleteRange(delete) => {
            let line = word(line, "delete").bytes("key", delete.key);
            if delete.range_end.is_empty() {
                line
            } else {
                line.bytes("range_end", delete.range_end)
            }
        }
        Body::Txn(txn) => {
            let mut keys = Vec::new();
            for operation in txn
                .success
                .iter()
                .chain(&txn.failure)
                .take(MAX_LISTED_OPERATIONS)
            {
                let (word, key): (&[u8], &[u8]) = match operation {
                    Operation::Put(put) => (b"put ", put.key),
                    Operation::DeleteRange(delete) => (b"delete ", delete.key),
                    Operation::Range(range) => (b"get ", range.key),
                    Operation::Txn(_) => (b"txn", b""),
                    Operation::Unset => (b"nothing", b""),
                };
                keys.push([word, key].concat());
            }
            word(line, "txn")
                .number("if", txn.compares.len())
                .number("then", txn.success.len())
                .number("else", txn.failure.len())
                .bytes("operations", &keys.join(&b", "[..]))
        }
        Body::Compact(compact) => word(line, "compact").number("revision", compact.revision),
        Body::LeaseGrant(lease) => word(line, "lease_grant")
            .with("lease", Field::Id(lease.id))
            .number("ttl", lease.ttl),
        Body::LeaseRevoke(lease) => word(line, "lease_revoke").with("lease", Field::Id(lease.id)),
        Body::MemberAttributes(member) => word(line, "member_attributes")
            .with("member", Field::Id(member.member.cast_signed()))
            .bytes("name", member.name),
        Body::ClusterVersion(version) => describe_cluster_version(line, version),
        Body::LeaseCheckpoints(body) => {
            word(line, "lease_checkpoint").number("leases", body.checkpoints.len())
        }
        Body::Quota(change) => word(line, "quota")
            .bytes("prefix", change.prefix)
            .text("limit", format!("{:?}", change.limit)),
        Body::Alarm(change) => word(line, "alarm").text("change", format!("{change:?}")),
        Body::Auth(auth) => word(line, "auth").text("change", describe_auth(auth)),
        Body::Settings(settings) => word(line, "settings").bytes("encoded", settings.encoded),
        Body::Downgrade(downgrade) => word(line, "downgrade").bytes("target", downgrade.target),
    }
}

fn word(line: Line, word: &'static str) -> Line {
    line.with("command", Field::Word(word))
}

fn describe_cluster_version(line: Line, version: &ClusterVersion<'_>) -> Line {
    match version.jump_floor {
        0 => word(line, "cluster_version").bytes("version", version.version),
        floor => word(line, "revision_jump").number("floor", floor),
    }
}

/// Describes an auth command by user and role names only, never passwords or tokens.
fn describe_auth(auth: &AuthCommand<'_>) -> String {
    let name = |name: &[u8]| name.escape_ascii().to_string();
    match auth {
        AuthCommand::Enable => "enable".to_owned(),
        AuthCommand::Disable => "disable".to_owned(),
        AuthCommand::Authenticate { user, .. } => format!("token for {}", name(user)),
        AuthCommand::UserAdd { user, .. } => format!("add user {}", name(user)),
        AuthCommand::UserDelete { user } => format!("delete user {}", name(user)),
        AuthCommand::UserChangePassword { user, .. } => format!("password of {}", name(user)),
        AuthCommand::UserGrantRole { user, role } => {
            format!("grant role {} to {}", name(role), name(user))
        }
        AuthCommand::UserRevokeRole { user, role } => {
            format!("revoke role {} from {}", name(role), name(user))
        }
        AuthCommand::RoleAdd { role } => format!("add role {}", name(role)),
        AuthCommand::RoleDelete { role } => format!("delete role {}", name(role)),
        AuthCommand::RoleGrantPermission { role, .. } => {
            format!("grant a permission to {}", name(role))
        }
        AuthCommand::RoleRevokePermission { role, .. } => {
            format!("revoke a permission from {}", name(role))
        }
    }
}
