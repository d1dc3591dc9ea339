//! The `fields` output format: one named field per line.

use super::{Display, Fields, Text};
use crate::go_text::quoted;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::lease_to_hex;
use reeve_api::mvccpb::{Event, KeyValue, event::EventType};

/// Formats an ID, in hexadecimal with `--hex`.
fn id(display: &Display, id: u64) -> String {
    if display.hex {
        format!("{id:x}")
    } else {
        id.to_string()
    }
}

pub(crate) fn lease_id(display: &Display, id: i64) -> String {
    if display.hex {
        lease_to_hex(id)
    } else {
        id.to_string()
    }
}

pub(crate) fn header(display: &Display, header: &Option<pb::ResponseHeader>, text: &mut Text) {
    let header = header.unwrap_or_default();
    text.line(format!(
        "\"ClusterID\" : {}",
        id(display, header.cluster_id)
    ));
    text.line(format!("\"MemberID\" : {}", id(display, header.member_id)));
    if header.revision > 0 {
        text.line(format!("\"Revision\" : {}", header.revision));
    }
    text.line(format!("\"RaftTerm\" : {}", header.raft_term));
}

fn pair(display: &Display, before: &str, pair: &KeyValue, text: &mut Text) {
    text.line(format!("\"{before}Key\" : {}", quoted(&pair.key)));
    text.line(format!(
        "\"{before}CreateRevision\" : {}",
        pair.create_revision
    ));
    text.line(format!("\"{before}ModRevision\" : {}", pair.mod_revision));
    text.line(format!("\"{before}Version\" : {}", pair.version));
    text.line(format!("\"{before}Value\" : {}", quoted(&pair.value)));
    text.line(format!(
        "\"{before}Lease\" : {}",
        lease_id(display, pair.lease)
    ));
}

pub(super) fn event_type(event: &Event) -> &'static str {
    match event.r#type() {
        EventType::Put => "PUT",
        EventType::Delete => "DELETE",
    }
}

pub(super) fn alarm_type(alarm: &pb::AlarmMember) -> String {
    let known = pb::AlarmType::try_from(alarm.alarm);
    known.map_or_else(
        |_| alarm.alarm.to_string(),
        |kind| kind.as_str_name().to_owned(),
    )
}

impl Fields for pb::RangeResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        self.kvs.iter().for_each(|kv| pair(display, "", kv, text));
        text.line(format!("\"More\" : {}", self.more));
        text.line(format!("\"Count\" : {}", self.count));
    }
}

impl Fields for pb::PutResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        let previous = self.prev_kv.iter();
        previous.for_each(|kv| pair(display, "Prev", kv, text));
    }
}

impl Fields for pb::DeleteRangeResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        text.line(format!("\"Deleted\" : {}", self.deleted));
        let previous = self.prev_kvs.iter();
        previous.for_each(|kv| pair(display, "Prev", kv, text));
    }
}

impl Fields for pb::TxnResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        text.line(format!("\"Succeeded\" : {}", self.succeeded));
        for operation in &self.responses {
            match &operation.response {
                Some(Response::ResponseRange(range)) => range.fields(display, text),
                Some(Response::ResponsePut(put)) => put.fields(display, text),
                Some(Response::ResponseDeleteRange(delete)) => delete.fields(display, text),
                Some(Response::ResponseTxn(_)) | None => text.line("\"Unknown\" : \"\""),
            }
        }
    }
}

impl Fields for pb::WatchResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        for event in &self.events {
            text.line(format!("\"Type\" : {}", event_type(event)));
            let previous = event.prev_kv.iter();
            previous.for_each(|kv| pair(display, "Prev", kv, text));
            event.kv.iter().for_each(|kv| pair(display, "", kv, text));
        }
    }
}

impl Fields for pb::MemberListResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        for member in &self.members {
            text.line(format!("\"ID\" : {}", id(display, member.id)));
            text.line(format!("\"Name\" : {}", quoted(member.name.as_bytes())));
            for url in &member.peer_ur_ls {
                text.line(format!("\"PeerURL\" : {}", quoted(url.as_bytes())));
            }
            for url in &member.client_ur_ls {
                text.line(format!("\"ClientURL\" : {}", quoted(url.as_bytes())));
            }
            text.line(format!("\"IsLearner\" : {}", member.is_learner));
            text.line("");
        }
    }
}

impl Fields for pb::AlarmResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        for alarm in &self.alarms {
            text.line(format!("\"MemberID\" : {}", id(display, alarm.member_id)));
            text.line(format!("\"AlarmType\" : {}", alarm_type(alarm)));
            text.line("");
        }
    }
}

impl Fields for pb::AuthRoleGetResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        for permission in &self.perm {
            let kind = permission.perm_type().as_str_name();
            text.line(format!("\"PermType\" :  {kind}"));
            text.line(format!("\"Key\" : {}", quoted(&permission.key)));
            text.line(format!("\"RangeEnd\" : {}", quoted(&permission.range_end)));
        }
    }
}

impl Fields for pb::AuthRoleListResponse {
    fn fields(&self, display: &Display, text: &mut Text) {
        header(display, &self.header, text);
        let roles = self.roles.iter().map(|role| quoted(role.as_bytes()));
        let roles: Vec<String> = roles.map(|role| format!(" {role}")).collect();
        text.line(format!("\"Roles\" :{}", roles.concat()));
    }
}

/// Implements the format for responses that have only a header.
macro_rules! header_only {
    ($($response:ident),*) => {
        $(impl Fields for pb::$response {
            fn fields(&self, display: &Display, text: &mut Text) {
                header(display, &self.header, text);
            }
        })*
    };
}

header_only!(
    LeaseRevokeResponse,
    AuthRoleAddResponse,
    AuthRoleDeleteResponse,
    AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionResponse,
    AuthUserAddResponse,
    AuthUserDeleteResponse,
    AuthUserChangePasswordResponse,
    AuthUserGrantRoleResponse,
    AuthUserRevokeRoleResponse
);
