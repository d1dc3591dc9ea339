//! The key-value and lease requests that are sent to both etcd and the server under test, and their responses.

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::*;
use reeve_api::schema;
use tonic::Status;

use super::servers::Servers;
use super::{gateway, translate};
use crate::grpc::{Client, decode};

/// A request.
#[derive(Clone, Debug)]
pub(super) enum Call {
    Range(RangeRequest),
    RangeStream(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    KeepAlive(LeaseKeepAliveRequest),
    TimeToLive(LeaseTimeToLiveRequest),
    Leases,
    HashKv(HashKvRequest),
    Members(MemberListRequest),
}

/// A successful response.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reply {
    Range(RangeResponse),
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Txn(TxnResponse),
    Compact(CompactionResponse),
    Grant(LeaseGrantResponse),
    Revoke(LeaseRevokeResponse),
    KeepAlive(LeaseKeepAliveResponse),
    TimeToLive(LeaseTimeToLiveResponse),
    Leases(LeaseLeasesResponse),
    HashKv(HashKvResponse),
    Members(MemberListResponse),
}

/// A response, or an error's code and message.
pub(super) type Outcome = Result<Reply, (i32, String)>;

impl Call {
    /// The method's path and the encoded request.
    fn encoded(&self) -> (&'static str, Bytes) {
        let (path, request): (_, &dyn Encoded) = match self {
            Call::Range(request) => (kv_methods::RANGE, request),
            Call::RangeStream(request) => (kv_methods::RANGE_STREAM, request),
            Call::Put(request) => (kv_methods::PUT, request),
            Call::DeleteRange(request) => (kv_methods::DELETE_RANGE, request),
            Call::Txn(request) => (kv_methods::TXN, request),
            Call::Compact(request) => (kv_methods::COMPACT, request),
            Call::Grant(request) => (lease_methods::LEASE_GRANT, request),
            Call::Revoke(request) => (lease_methods::LEASE_REVOKE, request),
            Call::KeepAlive(request) => (lease_methods::LEASE_KEEP_ALIVE, request),
            Call::TimeToLive(request) => (lease_methods::LEASE_TIME_TO_LIVE, request),
            Call::Leases => (lease_methods::LEASE_LEASES, &LeaseLeasesRequest {}),
            Call::HashKv(request) => (maintenance_methods::HASH_KV, request),
            Call::Members(request) => (cluster_methods::MEMBER_LIST, request),
        };
        (path, request.bytes())
    }

    /// The path of the method that is called.
    pub(super) fn path(&self) -> &'static str {
        self.encoded().0
    }

    fn reply(&self, path: &str, response: Bytes) -> Reply {
        match self {
            Call::Range(_) | Call::RangeStream(_) => Reply::Range(decode(path, response)),
            Call::Put(_) => Reply::Put(decode(path, response)),
            Call::DeleteRange(_) => Reply::DeleteRange(decode(path, response)),
            Call::Txn(_) => Reply::Txn(decode(path, response)),
            Call::Compact(_) => Reply::Compact(decode(path, response)),
            Call::Grant(_) => Reply::Grant(decode(path, response)),
            Call::Revoke(_) => Reply::Revoke(decode(path, response)),
            Call::KeepAlive(_) => Reply::KeepAlive(decode(path, response)),
            Call::TimeToLive(_) => Reply::TimeToLive(decode(path, response)),
            Call::Leases => Reply::Leases(decode(path, response)),
            Call::HashKv(_) => Reply::HashKv(decode(path, response)),
            Call::Members(_) => Reply::Members(decode(path, response)),
        }
    }

    /// Sends the request over gRPC and waits for the response.
    pub(super) async fn send(&self, client: &mut Client) -> Outcome {
        self.request(client)
            .await
            .map_err(|status| (status.code() as i32, status.message().to_string()))
    }

    async fn request(&self, client: &mut Client) -> Result<Reply, Status> {
        let (path, request) = self.encoded();
        let method = schema::method(path).expect("unknown method");
        if !method.streams_responses {
            return Ok(self.reply(path, client.call_raw(path, request).await?));
        }
        let requests = tokio_stream::once(request);
        let mut responses = client.stream_raw(path, requests).await?;
        if !matches!(self, Call::RangeStream(_)) {
            let first = responses.message().await?;
            return Ok(self.reply(path, first.expect("the stream ended without a response")));
        }
        let mut merged_response = RangeStreamResponse::default();
        while let Some(piece) = responses.message().await? {
            let _known: RangeStreamResponse = decode(path, piece.clone());
            merged_response.merge(piece).expect("invalid protobuf");
        }
        Ok(Reply::Range(
            merged_response.range_response.unwrap_or_default(),
        ))
    }

    /// Sends the request over the JSON gateway, or over gRPC if the gateway has no route for it.
    pub(super) async fn send_as_json(&self, client: &mut Client, servers: &mut Servers) -> Outcome {
        let (path, request) = self.encoded();
        let method = schema::method(path).expect("unknown method");
        if !gateway::has_path(servers.routes, method) {
            return self.send(client).await;
        }
        let request = translate::to_json(method.request, request);
        let response = gateway::call(servers, None, method, &request)?;
        Ok(self.reply(path, translate::to_wire(method.response, &response)))
    }
}

trait Encoded {
    fn bytes(&self) -> Bytes;
}

impl<T: Message> Encoded for T {
    fn bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

/// The IDs and the Raft term of a member, which are masked in its responses.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub cluster: u64,
    pub member: u64,
    pub term: u64,
    /// The IDs of all members, ordered by name.
    pub members: Vec<u64>,
}

impl Identity {
    /// Queries a member.
    pub(super) async fn of(client: &mut Client) -> Identity {
        let request = RangeRequest {
            key: Bytes::from_static(b"k"),
            ..RangeRequest::default()
        };
        let response: RangeResponse = client
            .call(kv_methods::RANGE, &request)
            .await
            .expect("range failed");
        let header = response.header.expect("missing header");
        assert!(
            header.cluster_id != 0 && header.member_id != 0 && header.raft_term != 0,
            "{header:?}"
        );
        let request = MemberListRequest { linearizable: true };
        let listed = client.call(cluster_methods::MEMBER_LIST, &request).await;
        let mut listed: MemberListResponse = listed.expect("member list failed");
        listed.members.sort_by(|a, b| a.name.cmp(&b.name));
        Identity {
            cluster: header.cluster_id,
            member: header.member_id,
            term: header.raft_term,
            members: listed.members.iter().map(|member| member.id).collect(),
        }
    }
}
