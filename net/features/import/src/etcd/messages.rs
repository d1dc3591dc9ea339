//! The protobuf messages in etcd's WAL and snapshot files, with the fields that are used here. Fields are `required` where etcd
//! checks for their presence.

use prost::Message;
use reeve_api::etcdserverpb as pb;
use reeve_api::membershippb::{ClusterMemberAttrSetRequest, ClusterVersionSetRequest};

/// `walpb.Record`
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    #[prost(int64, required, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, required, tag = "2")]
    pub(super) checksum: u32,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) data: Vec<u8>,
}

/// `etcdserverpb.Metadata`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Metadata {
    #[prost(uint64, tag = "1")]
    pub(crate) member: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) cluster: u64,
}

/// `raftpb.HardState`
#[derive(Clone, PartialEq, Message)]
pub(super) struct HardState {
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) commit: u64,
}

/// `walpb.Snapshot`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WalSnapshot {
    #[prost(uint64, required, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, required, tag = "2")]
    pub(crate) term: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) configuration: Option<ConfState>,
}

/// `raftpb.ConfState`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub(crate) voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub(crate) learners: Vec<u64>,
}

/// The type of an [`Entry`] that holds a request.
pub(super) const NORMAL: i32 = 0;
/// The type of an [`Entry`] that holds a [`ConfChange`].
pub(super) const CONF_CHANGE: i32 = 1;

/// An entry of etcd's Raft log (`raftpb.Entry`).
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    /// The `raftpb.EntryType`: a request or a membership change.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// The term of the leader that appended the entry.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The log index.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The request or membership change.
    #[prost(bytes = "vec", tag = "4")]
    pub data: Vec<u8>,
}

/// `raftpb.ConfChange`
#[derive(Clone, PartialEq, Message)]
pub(super) struct ConfChange {
    #[prost(int32, tag = "2")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) member: u64,
    /// The member, as JSON.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) context: Vec<u8>,
}

/// `snappb.Snapshot`: a `.snap` file.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapFile {
    #[prost(uint32, required, tag = "1")]
    pub(super) checksum: u32,
    /// A [`RaftSnapshot`].
    #[prost(bytes = "vec", tag = "2")]
    pub(super) data: Vec<u8>,
}

/// `raftpb.Snapshot`
#[derive(Clone, PartialEq, Message)]
pub(super) struct RaftSnapshot {
    /// The v2 store, as JSON.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) data: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    pub(super) metadata: Option<SnapshotMetadata>,
}

/// `raftpb.SnapshotMetadata`
#[derive(Clone, PartialEq, Message)]
pub(super) struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    pub(super) configuration: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
    #[prost(uint64, tag = "3")]
    pub(super) term: u64,
}

/// `etcdserverpb.InternalRaftRequest`
#[derive(Clone, PartialEq, Message)]
pub(super) struct InternalRequest {
    #[prost(message, optional, tag = "100")]
    pub(super) header: Option<RequestHeader>,
    #[prost(
        oneof = "Request",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1012, 1013, 1100, 1101, 1102, 1103, 1104, 1105, 1106, 1107, 1200, 1201, 1202, 1203, 1204, 1300, 1301, 1302"
    )]
    pub(super) request: Option<Request>,
}

/// The fields of `etcdserverpb.InternalRaftRequest` that describe the cluster. Decoding it copies no keys or values.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ClusterRequest {
    #[prost(message, optional, tag = "1300")]
    pub(super) version: Option<ClusterVersionSetRequest>,
    #[prost(message, optional, tag = "1301")]
    pub(super) attributes: Option<ClusterMemberAttrSetRequest>,
}

/// `etcdserverpb.RequestHeader`
#[derive(Clone, PartialEq, Message)]
pub(super) struct RequestHeader {
    #[prost(bytes = "vec", tag = "2")]
    pub(super) user: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(super) auth_revision: u64,
}

/// A request that does not affect the imported data.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Ignored {}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Request {
    #[prost(message, tag = "3")]
    Range(Ignored),
    #[prost(message, tag = "4")]
    Put(pb::PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(pb::TxnRequest),
    #[prost(message, tag = "7")]
    Compact(pb::CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "11")]
    LeaseCheckpoint(Ignored),
    #[prost(message, tag = "1000")]
    AuthEnable(pb::AuthEnableRequest),
    #[prost(message, tag = "1011")]
    AuthDisable(pb::AuthDisableRequest),
    #[prost(message, tag = "1012")]
    Authenticate(Ignored),
    #[prost(message, tag = "1013")]
    AuthStatus(Ignored),
    #[prost(message, tag = "1100")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1102")]
    UserGet(Ignored),
    #[prost(message, tag = "1103")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1106")]
    UserList(Ignored),
    #[prost(message, tag = "1107")]
    RoleList(Ignored),
    #[prost(message, tag = "1200")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1202")]
    RoleGet(Ignored),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    #[prost(message, tag = "1300")]
    ClusterVersion(Ignored),
    #[prost(message, tag = "1301")]
    MemberAttributes(Ignored),
    #[prost(message, tag = "1302")]
    Downgrade(Ignored),
}
