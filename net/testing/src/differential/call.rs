//! The requests that both servers get, and their answers.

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

/// What comes back.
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

/// A reply, or the code and text of an error.
pub(super) type Answer = Result<Reply, (i32, String)>;

impl Call {
    /// The method's path, and the request as it is sent.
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

    fn reply(&self, path: &str, answer: Bytes) -> Reply {
        match self {
            Call::Range(_) | Call::RangeStream(_) => Reply::Range(decode(path, answer)),
            Call::Put(_) => Reply::Put(decode(path, answer)),
            Call::DeleteRange(_) => Reply::DeleteRange(decode(path, answer)),
            Call::Txn(_) => Reply::Txn(decode(path, answer)),
            Call::Compact(_) => Reply::Compact(decode(path, answer)),
            Call::Grant(_) => Reply::Grant(decode(path, answer)),
            Call::Revoke(_) => Reply::Revoke(decode(path, answer)),
            Call::KeepAlive(_) => Reply::KeepAlive(decode(path, answer)),
            Call::TimeToLive(_) => Reply::TimeToLive(decode(path, answer)),
            Call::Leases => Reply::Leases(decode(path, answer)),
            Call::HashKv(_) => Reply::HashKv(decode(path, answer)),
            Call::Members(_) => Reply::Members(decode(path, answer)),
        }
    }

    /// Sends the request by gRPC and waits for the answer.
    pub(super) async fn send(&self, client: &mut Client) -> Answer {
        self.ask(client)
            .await
            .map_err(|status| (status.code() as i32, status.message().to_string()))
    }

    async fn ask(&self, client: &mut Client) -> Result<Reply, Status> {
        let (path, request) = self.encoded();
        let method = schema::method(path).expect("a method");
        if !method.streams_responses {
            return Ok(self.reply(path, client.call_raw(path, request).await?));
        }
        let requests = tokio_stream::once(request);
        let mut answers = client.stream_raw(path, requests).await?;
        if !matches!(self, Call::RangeStream(_)) {
            let first = answers.message().await?;
            return Ok(self.reply(path, first.expect("an answer before the end")));
        }
        let mut whole = RangeStreamResponse::default();
        while let Some(piece) = answers.message().await? {
            let _known: RangeStreamResponse = decode(path, piece.clone());
            whole.merge(piece).expect("a message");
        }
        Ok(Reply::Range(whole.range_response.unwrap_or_default()))
    }

    /// Sends the request over the JSON gateway, or by gRPC if that has no path for it.
    pub(super) async fn send_as_json(&self, client: &mut Client, servers: &mut Servers) -> Answer {
        let (path, request) = self.encoded();
        let method = schema::method(path).expect("a method");
        if !gateway::has_path(servers.routes, method) {
            return self.send(client).await;
        }
        let request = translate::to_json(method.request, request);
        let answer = gateway::ask(servers, None, method, &request)?;
        Ok(self.reply(path, translate::to_wire(method.response, &answer)))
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

/// What tells a server and a term of it from others.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub cluster: u64,
    pub member: u64,
    pub term: u64,
    /// All members, by their names.
    pub members: Vec<u64>,
}

impl Identity {
    /// Asks the server.
    pub(super) async fn of(client: &mut Client) -> Identity {
        let request = RangeRequest {
            key: Bytes::from_static(b"k"),
            ..RangeRequest::default()
        };
        let answer: RangeResponse = client
            .call(kv_methods::RANGE, &request)
            .await
            .expect("a range is answered");
        let header = answer.header.expect("a header");
        assert!(
            header.cluster_id != 0 && header.member_id != 0 && header.raft_term != 0,
            "{header:?}"
        );
        let request = MemberListRequest { linearizable: true };
        let listed = client.call(cluster_methods::MEMBER_LIST, &request).await;
        let mut listed: MemberListResponse = listed.expect("the members");
        listed.members.sort_by(|a, b| a.name.cmp(&b.name));
        Identity {
            cluster: header.cluster_id,
            member: header.member_id,
            term: header.raft_term,
            members: listed.members.iter().map(|it| it.id).collect(),
        }
    }
}
