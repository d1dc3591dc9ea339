//! The `simple` output format.

use super::{Display, Simple, Text};
use crate::key_range::prefix_end;
use reeve_api::authpb::{Permission, permission::Type};
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::mvccpb::KeyValue;

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}

pub(super) fn pair(display: &Display, pair: &KeyValue, text: &mut Text) {
    let parts = [&pair.key, &pair.value];
    for part in &parts[usize::from(display.value_only)..] {
        if display.hex {
            text.line(hexadecimal(part))
        } else {
            text.line(part)
        }
    }
}

impl Simple for pb::RangeResponse {
    fn simple(&self, display: &Display, text: &mut Text) {
        self.kvs.iter().for_each(|kv| pair(display, kv, text));
    }
}

impl Simple for pb::PutResponse {
    fn simple(&self, display: &Display, text: &mut Text) {
        text.line("OK");
        self.prev_kv.iter().for_each(|kv| pair(display, kv, text));
    }
}

impl Simple for pb::DeleteRangeResponse {
    fn simple(&self, display: &Display, text: &mut Text) {
        text.line(self.deleted.to_string());
        self.prev_kvs.iter().for_each(|kv| pair(display, kv, text));
    }
}

impl Simple for pb::TxnResponse {
    fn simple(&self, display: &Display, text: &mut Text) {
        text.line(if self.succeeded { "SUCCESS" } else { "FAILURE" });
        for operation in &self.responses {
            text.line("");
            match &operation.response {
                Some(Response::ResponseRange(range)) => range.simple(display, text),
                Some(Response::ResponsePut(put)) => put.simple(display, text),
                Some(Response::ResponseDeleteRange(delete)) => delete.simple(display, text),
                Some(Response::ResponseTxn(_)) | None => text.line("unexpected response"),
            }
        }
    }
}

impl Simple for pb::WatchResponse {
    fn simple(&self, display: &Display, text: &mut Text) {
        for event in &self.events {
            text.line(super::fields::event_type(event));
            let kvs = event.prev_kv.iter().chain(&event.kv);
            kvs.for_each(|kv| pair(display, kv, text));
        }
    }
}

impl Simple for pb::AlarmResponse {
    fn simple(&self, _: &Display, text: &mut Text) {
        for alarm in &self.alarms {
            let kind = super::fields::alarm_type(alarm);
            match alarm.member_id {
                0 => text.line(format!("alarm:{kind}")),
                member => text.line(format!("memberID:{member} alarm:{kind}")),
            }
        }
    }
}

/// A member's row in `member list`.
pub(crate) fn member_row(member: &pb::Member) -> Vec<String> {
    let status = if member.name.is_empty() {
        "unstarted"
    } else {
        "started"
    };
    vec![
        format!("{:x}", member.id),
        status.to_owned(),
        member.name.clone(),
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
        member.is_learner.to_string(),
    ]
}

impl Simple for pb::MemberListResponse {
    fn simple(&self, _: &Display, text: &mut Text) {
        for member in &self.members {
            text.line(member_row(member).join(", "));
        }
    }
}

impl Simple for pb::AuthStatusResponse {
    fn simple(&self, _: &Display, text: &mut Text) {
        text.line(format!("Authentication Status: {}", self.enabled));
        text.line(format!("AuthRevision: {}", self.auth_revision));
    }
}

impl Simple for pb::AuthUserListResponse {
    fn simple(&self, _: &Display, text: &mut Text) {
        self.users.iter().for_each(|user| text.line(user));
    }
}

impl Simple for pb::AuthRoleListResponse {
    fn simple(&self, _: &Display, text: &mut Text) {
        self.roles.iter().for_each(|role| text.line(role));
    }
}

/// Writes a role's permissions.
pub(crate) fn role(name: &str, role: &pb::AuthRoleGetResponse, text: &mut Text) {
    text.line(format!("Role {name}"));
    let kinds = [("KV Read:", Type::Write), ("KV Write:", Type::Read)];
    for (title, other) in kinds {
        text.line(title);
        if name == "root" && role.perm.is_empty() {
            text.line("\t[, <open ended>");
        }
        let allowed = role.perm.iter().filter(|perm| perm.perm_type() != other);
        allowed.for_each(|perm| permission(perm, text));
    }
}

fn permission(permission: &Permission, text: &mut Text) {
    let (key, end) = (&permission.key[..], &permission.range_end[..]);
    let mut line = match end {
        [] => [b"\t", key].concat(),
        [0] => [b"\t[", key, b", <open ended>"].concat(),
        _ => [b"\t[", key, b", ", end, b")"].concat(),
    };
    if !end.is_empty() && !key.is_empty() && prefix_end(key) == end {
        line.extend_from_slice(&[b" (prefix ", key, b")"].concat());
    }
    text.line(line);
}
