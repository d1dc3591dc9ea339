//! The requests that a script sends to one member. The responses to KV, watch and lease requests go through the checks.
#![allow(
    clippy::missing_errors_doc,
    reason = "each error is that of the request"
)]

use super::{Member, retry, until};
use crate::checks::{User, Watcher};
use crate::clients::requests::{get, put_request, txn, value};
use crate::clients::{Call, Failure, watches};
use crate::platform::{self, CLIENT_PORT, CLIENTS, peer_url};
use crate::scheduler::now;
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{
    self as pb, cluster_methods, lease_methods, maintenance_methods, watch_methods,
};
use reeve_api::mvccpb::KeyValue;
use reeve_http2::grpc::Code;

/// The errors of a membership change for which the cluster is not ready yet.
const NOT_READY: [&str; 3] = [
    "unhealthy cluster",
    "re-configuration failed",
    "in sync with leader",
];

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn revision_of(response: &pb::TxnResponse) -> i64 {
    response.header.map_or(0, |header| header.revision)
}

impl Member {
    /// Makes a unary call. Use [`Member::execute`] for KV requests, or the checks will find revisions without a cause.
    pub async fn call<R: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<R, Failure> {
        self.client.call(path, request).await
    }

    /// Starts a streaming call.
    pub async fn open(&self, path: &str) -> Result<Call, Failure> {
        self.client.open(path).await
    }

    /// Logs in as root, and returns the token.
    pub async fn log_in(&self) -> Result<String, Failure> {
        self.client.token.take();
        self.client.log_in().await?;
        Ok(self.client.token.borrow().clone().unwrap_or_default())
    }

    /// The same member with a new connection, whose next request uses `token`.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Member {
        let member = Member::new(&self.world, &self.machine);
        member.client.token.replace(Some(token.to_owned()));
        member
    }

    /// The same member with a new connection, whose requests fail while the member has no leader.
    #[must_use]
    pub fn requiring_leader(&self) -> Member {
        let member = Member::new(&self.world, &self.machine);
        member.client.requires_leader.set(true);
        member
    }

    /// The status and the body of an HTTP endpoint on the client port.
    pub async fn fetch(&self, path: &str) -> std::io::Result<(u16, String)> {
        let request = http::Request::get(path).header("host", "localhost");
        let request = request.header("connection", "close").body(Bytes::new());
        let (request, to) = (
            request.map_err(std::io::Error::other)?,
            (self.machine.number, CLIENT_PORT),
        );
        let response = platform::http::send(&self.world.network, CLIENTS, to, &request).await?;
        let body = String::from_utf8_lossy(response.body()).into_owned();
        Ok((response.status().as_u16(), body))
    }

    /// Sends a KV request. A transaction with one operation and no compares is sent as that operation.
    pub async fn execute(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Failure> {
        self.client.try_execute(request).await
    }

    /// Sends these operations as one request, and returns its revision.
    pub async fn apply(
        &self,
        operations: impl IntoIterator<Item = Request>,
    ) -> Result<i64, Failure> {
        Ok(revision_of(&self.execute(txn(operations)).await?))
    }

    /// Puts a unique value of about `length` bytes, and returns its revision.
    pub async fn put(&self, key: &str, length: usize) -> Result<i64, Failure> {
        let put = put_request(bytes(key), value(&self.world, length));
        self.apply([Request::RequestPut(put)]).await
    }

    /// Repeats a small put until it succeeds, and returns its revision.
    pub async fn write(&self, key: &str) -> i64 {
        let what = format!("a write through {self:?}");
        retry(&what, async || self.put(key, 10).await.ok()).await
    }

    async fn range(&self, range: (Bytes, Bytes)) -> Result<pb::RangeResponse, Failure> {
        let mut response = self.execute(get(range)).await?;
        match response.responses.pop().and_then(|only| only.response) {
            Some(Response::ResponseRange(range)) => Ok(range),
            _ => Err(Failure::new(Code::Internal, "no range in the response")),
        }
    }

    /// A linearizable read of one key.
    pub async fn get(&self, key: &str) -> Result<Option<KeyValue>, Failure> {
        Ok(self.range((bytes(key), Bytes::new())).await?.kvs.pop())
    }

    /// Repeats a linearizable read of all keys until it succeeds.
    async fn read_all(&self) -> pb::RangeResponse {
        let (what, all) = (format!("a read through {self:?}"), bytes("\0"));
        retry(&what, async || {
            self.range((all.clone(), all.clone())).await.ok()
        })
        .await
    }

    /// The number of keys, once the member serves a linearizable read.
    pub async fn count(&self) -> i64 {
        self.read_all().await.count
    }

    /// The current revision, once the member serves a linearizable read.
    pub async fn revision(&self) -> i64 {
        let header = self.read_all().await.header;
        header.map_or(0, |header| header.revision)
    }

    /// Watches all keys from revision `start` on, or from now if that is 0. Returns once the member has responded.
    pub async fn watch(&self, start: i64) -> Result<Watch, Failure> {
        let request = pb::WatchCreateRequest {
            key: bytes("\0"),
            range_end: bytes("\0"),
            start_revision: start,
            ..pb::WatchCreateRequest::default()
        };
        let mut watch = Watch {
            member: self.clone(),
            call: self.open(watch_methods::WATCH).await?,
            watcher: Watcher::new(User::Root, request.clone()),
        };
        watches::send(&watch.call, RequestUnion::CreateRequest(request));
        match watch.next().await?.cancel_reason {
            reason if reason.is_empty() => Ok(watch),
            reason => Err(Failure::new(Code::FailedPrecondition, &reason)),
        }
    }

    /// Grants a lease of `ttl` seconds, and returns its ID.
    pub async fn grant(&self, ttl: i64) -> Result<i64, Failure> {
        let (id, sent_at) = (self.world.unique_id(), now());
        let request = pb::LeaseGrantRequest { ttl, id };
        self.call::<()>(lease_methods::LEASE_GRANT, &request)
            .await?;
        (self.world.history.borrow_mut()).record_renewal(id, sent_at, ttl);
        Ok(id)
    }

    /// Renews leases through one stream, without waiting for each response. Returns their TTLs, which are 0 for those that have ended.
    pub async fn renew(&self, ids: &[i64]) -> Result<Vec<i64>, Failure> {
        let (call, sent_at) = (self.open(lease_methods::LEASE_KEEP_ALIVE).await?, now());
        for &id in ids {
            call.send(&pb::LeaseKeepAliveRequest { id }, false);
        }

        let mut ttls = Vec::new();
        for &id in ids {
            let response: Option<pb::LeaseKeepAliveResponse> =
                self.client.within_timeout(call.next()).await?;
            let response = response.filter(|response| response.id == id);
            let unordered = || Failure::new(Code::Internal, "a response is missing");
            let (ttl, history) = (response.ok_or_else(unordered)?.ttl, &self.world.history);
            match ttl {
                0 => history.borrow().check_lease_end(id),
                _ => history.borrow_mut().record_renewal(id, sent_at, ttl),
            }
            ttls.push(ttl);
        }
        Ok(ttls)
    }

    /// The remaining seconds of a lease; -1 if it has ended.
    pub async fn time_to_live(&self, id: i64) -> i64 {
        let (path, request) = (
            lease_methods::LEASE_TIME_TO_LIVE,
            pb::LeaseTimeToLiveRequest { id, keys: false },
        );
        let response: pb::LeaseTimeToLiveResponse =
            retry("a TTL", async || self.call(path, &request).await.ok()).await;
        if response.ttl < 0 {
            self.world.history.borrow().check_lease_end(id);
        }
        response.ttl
    }

    /// The member's own status.
    pub async fn status(&self) -> Result<pb::StatusResponse, Failure> {
        self.call(maintenance_methods::STATUS, &()).await
    }

    /// The member's Raft term, once it responds.
    pub async fn term(&self) -> u64 {
        let status = retry("a status", async || self.status().await.ok());
        status.await.raft_term
    }

    /// Moves the leadership to this member.
    pub async fn lead(&self) {
        let request = pb::MoveLeaderRequest {
            target_id: self.id(),
        };
        until(&format!("{self:?} leads"), async || {
            let leader = self.status().await.map_or(0, |status| status.leader);
            let machines = self.world.machines();
            if let Some(old) = machines.iter().find(|machine| machine.id.get() == leader) {
                let old = Member::new(&self.world, old);
                let _ = old
                    .call::<()>(maintenance_methods::MOVE_LEADER, &request)
                    .await;
            }
            leader == self.id() && self.get("any").await.is_ok()
        })
        .await;
    }

    /// The members, once this one serves a linearizable list.
    pub async fn members(&self) -> Vec<pb::Member> {
        let (path, request) = (
            cluster_methods::MEMBER_LIST,
            pb::MemberListRequest { linearizable: true },
        );
        let list: pb::MemberListResponse = retry("a member list", async || {
            self.call(path, &request).await.ok()
        })
        .await;
        list.members
    }

    /// Repeats a membership change while the cluster is not ready for it. Any other error fails the test.
    pub async fn change_members<R: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> R {
        retry(path, async || {
            let outcome = self.call(path, request).await;
            let check = |failure: &Failure| {
                let is_early = NOT_READY.iter().any(|text| failure.message.contains(text));
                assert!(is_early, "{path}: {failure:?}");
            };
            outcome.inspect_err(check).ok()
        })
        .await
    }

    /// Adds a member through this one, with the flags that `member add` prints. It is not started.
    pub async fn add_member(&self, is_learner: bool) -> Member {
        let request = pb::MemberAddRequest {
            peer_ur_ls: vec![peer_url(self.world.next_machine())],
            is_learner,
        };
        let added: pb::MemberAddResponse = self
            .change_members(cluster_methods::MEMBER_ADD, &request)
            .await;
        let machine = (self.client).add_joiner(&added.members, self.machine.format.get());
        Member::new(&self.world, &machine)
    }

    /// Adds a learner through this member, starts it, and has the leader promote it.
    pub async fn add_voter(&self) -> Member {
        let added = self.add_member(true).await;
        added.restart().await;
        added.promote().await;
        added
    }

    /// Has the leader promote this learner, because a follower's blocking request to the leader is not simulated.
    pub async fn promote(&self) {
        let leader = super::Cluster::new(&self.world).leader().await;
        let request = pb::MemberPromoteRequest { id: self.id() };
        (leader.change_members::<()>(cluster_methods::MEMBER_PROMOTE, &request)).await;
        self.count().await;
    }

    /// Removes a member through this one.
    pub async fn remove(&self, member: &Member) {
        let request = pb::MemberRemoveRequest { id: member.id() };
        (self.change_members::<()>(cluster_methods::MEMBER_REMOVE, &request)).await;
    }
}

/// A watcher on a stream of its own.
pub struct Watch {
    member: Member,
    call: Call,
    watcher: Watcher,
}

impl Watch {
    /// The next response.
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Failure> {
        let response = self.member.client.within_timeout(self.call.next()).await?;
        let response: pb::WatchResponse =
            response.ok_or_else(|| Failure::new(Code::Internal, "the stream has ended"))?;
        if response.cancel_reason.is_empty() {
            let history = self.member.world.history.borrow();
            self.watcher.receive(&history, response.clone());
        }
        Ok(response)
    }
}
