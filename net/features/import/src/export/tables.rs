//! Encodes data in etcd's formats: small buckets as a whole, and large buckets one record at a time.

use crate::lineage::SNAPSHOT_REVISION;
use crate::version::Version;
use prost::Message;
use reeve_api::authpb::{self, permission::Type};
use reeve_api::etcdserverpb::AlarmMember;
use reeve_api::leasepb;
use reeve_bbolt::schema::{self, RevisionKey};
use reeve_engine::alarms::{AlarmCause, AlarmTable};
use reeve_engine::auth::{AuthState, RoleRecord, UserRecord};
use reeve_engine::btree::View;
use reeve_engine::lease::LeaseRow;
use reeve_engine::members::{MemberRecord, MemberTable};
use reeve_engine::mvcc::State;
use reeve_engine::pages::Outcome;
use reeve_engine::settings::StoredSettings;
use serde_json::json;

/// Keys and values.
pub(super) type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Alarms that Reeve's corruption check raised for one member are not exported, because they would stop a whole etcd cluster.
pub(super) fn alarms(view: &impl View) -> Outcome<Rows> {
    let table = AlarmTable::load(view)?;
    let exported = table
        .iter()
        .filter(|(alarm, cause)| alarm.member == 0 || *cause == AlarmCause::Request);
    let row = exported.map(|(alarm, _)| {
        let alarm = AlarmMember {
            member_id: alarm.member,
            alarm: i32::try_from(alarm.kind).unwrap_or_default(),
        };
        (alarm.encode_to_vec(), Vec::new())
    });
    Ok(row.collect())
}

pub(super) fn auth(view: &impl View) -> Outcome<Rows> {
    let state = AuthState::load(view)?;
    let enabled = vec![u8::from(state.enabled)];
    let revision = state.revision.to_be_bytes().to_vec();
    Ok(vec![
        (schema::AUTH_ENABLED.to_vec(), enabled),
        (schema::AUTH_REVISION.to_vec(), revision),
    ])
}

/// The `cluster` bucket. It records no downgrade, because the file is already written for the target version.
pub(super) fn cluster(version: Version) -> Rows {
    let downgrade = json!({"target-version": "", "enabled": false}).to_string();
    vec![
        (schema::CLUSTER_VERSION.to_vec(), version.to_string().into()),
        (schema::DOWNGRADE.to_vec(), downgrade.into_bytes()),
    ]
}

pub(super) fn members(view: &impl View) -> Outcome<Rows> {
    let table = MemberTable::load(view)?;
    Ok(table.members.values().map(member).collect())
}

fn member(member: &MemberRecord) -> (Vec<u8>, Vec<u8>) {
    let mut record = json!({"id": member.id, "peerURLs": member.peer_urls});
    if member.learner {
        record["isLearner"] = true.into();
    }
    if !member.name.is_empty() {
        record["name"] = member.name.clone().into();
    }
    if !member.client_urls.is_empty() {
        record["clientURLs"] = member.client_urls.clone().into();
    }
    (member_key(member.id), record.to_string().into_bytes())
}

fn member_key(id: u64) -> Vec<u8> {
    format!("{id:x}").into_bytes()
}

pub(super) fn removed_members(view: &impl View) -> Outcome<Rows> {
    let removed = MemberTable::load(view)?.removed;
    let row = |id: u64| (member_key(id), b"removed".to_vec());
    Ok(removed.into_iter().map(row).collect())
}

pub(super) fn meta(view: &impl View, version: Version) -> Outcome<Rows> {
    let state = State::load(view)?;
    let members = MemberTable::load(view)?.members;
    let ids = |learner| {
        let selected = members
            .values()
            .filter(move |member| member.learner == learner);
        selected.map(|member| member.id).collect::<Vec<_>>()
    };
    let configuration =
        json!({"voters": ids(false), "learners": ids(true), "auto_leave": false}).to_string();
    let mut rows = vec![
        (schema::CONF_STATE.to_vec(), configuration.into_bytes()),
        (
            schema::CONSISTENT_INDEX.to_vec(),
            state.applied_index.to_be_bytes().to_vec(),
        ),
        (
            schema::TERM.to_vec(),
            state.applied_term.to_be_bytes().to_vec(),
        ),
    ];
    if version >= Version::WITH_STORAGE_VERSION {
        rows.push((schema::STORAGE_VERSION.to_vec(), version.to_string().into()));
    }
    let lineage = crate::lineage::describe(view)?.encode_to_vec();
    let settings = StoredSettings::load(view)?.encoded().to_vec();
    if !lineage.is_empty() || !settings.is_empty() {
        let revision = state.revision.to_be_bytes().to_vec();
        rows.push((SNAPSHOT_REVISION.to_vec(), revision));
    }
    for (key, value) in [(schema::LINEAGE, lineage), (schema::SETTINGS, settings)] {
        rows.extend((!value.is_empty()).then(|| (key.to_vec(), value)));
    }
    if state.compacted > 0 {
        let compacted = RevisionKey {
            main: state.compacted,
            ..RevisionKey::default()
        };
        for key in [schema::SCHEDULED_COMPACTION, schema::FINISHED_COMPACTION] {
            rows.push((key.to_vec(), compacted.encode()));
        }
    }
    Ok(rows)
}

pub(super) fn user(name: &[u8], user: UserRecord) -> Vec<u8> {
    let roles = user.roles.iter();
    let user = authpb::User {
        name: name.to_vec().into(),
        password: user.password.0.into(),
        roles: roles
            .map(|role| String::from_utf8_lossy(role).into_owned())
            .collect(),
        options: Some(authpb::UserAddOptions {
            no_password: user.no_password,
        }),
    };
    user.encode_to_vec()
}

pub(super) fn role(name: &[u8], role: RoleRecord) -> Vec<u8> {
    let permission = |permission: reeve_engine::auth::Permission<Vec<u8>>| authpb::Permission {
        perm_type: Type::try_from(i32::from(permission.access.number())).unwrap_or_default() as i32,
        key: permission.key.into(),
        range_end: permission.range_end.into(),
    };
    let role = authpb::Role {
        name: name.to_vec().into(),
        key_permission: role.permissions.into_iter().map(permission).collect(),
    };
    role.encode_to_vec()
}

pub(super) fn lease(id: i64, lease: LeaseRow) -> Vec<u8> {
    let lease = leasepb::Lease {
        id,
        ttl: lease.ttl,
        // A lease checkpoint is out of date once the lease has been renewed, which may happen after this export.
        remaining_ttl: 0,
    };
    lease.encode_to_vec()
}
