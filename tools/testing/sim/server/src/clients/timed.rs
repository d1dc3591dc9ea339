//! Clients that send each kind of request once, and report how long it took.

use super::client::Client;
use super::connection::{Call, Failure};
use super::requests::{get, guarded_put, key, put_request, range_request, value};
use super::watches::{create_request, send};
use crate::checks::{User, ZONES};
use crate::platform::Machine;
use crate::random::between;
use crate::report::fail;
use crate::scheduler::{self, MILLISECOND, SECOND, now, sleep};
use crate::world::World;
use bytes::Bytes;
use futures_lite::future::zip;
use prost::Message;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods, watch_methods};
use reeve_api::v3electionpb::{self as election, election_methods};
use reeve_api::v3lockpb::{self as lock, lock_methods};
use reeve_http2::grpc::Code;
use std::rc::Rc;

/// The names of a lock and of an election. Both are in the first zone.
const LOCK: Bytes = Bytes::from_static(b"a-lock");
const ELECTION: Bytes = Bytes::from_static(b"a-election");

/// The average time between the other clients' puts.
const WRITE_INTERVAL: u64 = 5 * MILLISECOND;

/// etcd's Go client checks at this interval which leases are due for a renewal.
const GO_RENEWAL_CHECK: u64 = 500 * MILLISECOND;

struct Stopwatch {
    client: Client,
    /// A client on another follower, which watches and waits for locks.
    other: Client,
    durations: Vec<(&'static str, u64)>,
}

/// Times each kind of request on `machine`. Events and hand-overs go from there to `other`.
pub(crate) async fn time_requests(
    world: &Rc<World>,
    user: User,
    machine: &Rc<Machine>,
    other: &Rc<Machine>,
) -> Vec<(&'static str, u64)> {
    let mut stopwatch = Stopwatch {
        client: Client::new(world, user).on(machine),
        other: Client::new(world, user).on(other),
        durations: Vec::new(),
    };
    if let Err(failure) = stopwatch.time_all().await {
        let last = stopwatch.durations.last().map(|(name, _)| name);
        fail!(Error, "the request after {last:?} failed with {failure:?}");
    }
    stopwatch.durations
}

impl Stopwatch {
    async fn time_all(&mut self) -> Result<(), Failure> {
        self.client.log_in().await?;
        self.time_keys().await?;
        self.time_leases().await?;

        self.other.log_in().await?;
        let leases = [
            grant(&self.client, 600).await?,
            grant(&self.other, 600).await?,
        ];
        self.time_events().await?;
        self.time_lock(leases).await?;
        self.time_election(leases).await
    }

    /// Waits until all members have applied the earlier requests, and returns the time.
    async fn start(&self) -> u64 {
        sleep(2 * self.client.world.options.hardware.peer_latency).await;
        now()
    }

    fn stop(&mut self, name: &'static str, started_at: u64) {
        self.durations.push((name, now() - started_at));
    }

    async fn time<R: Message + Default>(
        &mut self,
        name: &'static str,
        path: &str,
        request: &impl Message,
    ) -> Result<R, Failure> {
        let started_at = self.start().await;
        let response = self.client.call(path, request).await?;
        self.stop(name, started_at);
        Ok(response)
    }

    async fn time_keys(&mut self) -> Result<(), Failure> {
        let (world, key) = (Rc::clone(&self.client.world), key(ZONES[0], 1));
        let range = || (key.clone(), Bytes::new());
        let put = put_request(key.clone(), value(&world, 10));
        self.time::<()>("put", kv_methods::PUT, &put).await?;
        let read = range_request(range());
        self.time::<()>("get", kv_methods::RANGE, &read).await?;
        self.time::<()>("read-only transaction", kv_methods::TXN, &get(range()))
            .await?;
        let swap = || guarded_put(&world, key.clone());
        self.time::<()>("transaction", kv_methods::TXN, &swap())
            .await?;

        let started_at = self.start().await;
        self.client.call::<()>(kv_methods::RANGE, &read).await?;
        self.client.call::<()>(kv_methods::TXN, &swap()).await?;
        self.stop("get, then swap", started_at);

        self.time::<()>("delete", kv_methods::DELETE_RANGE, &delete(&key))
            .await?;
        if self.client.user == User::Root {
            let compaction = pb::CompactionRequest {
                revision: world.revision(),
                physical: false,
            };
            self.time::<()>("compaction", kv_methods::COMPACT, &compaction)
                .await?;
        }
        Ok(())
    }

    async fn time_leases(&mut self) -> Result<(), Failure> {
        let stream = self.client.open(lease_methods::LEASE_KEEP_ALIVE).await?;
        let started_at = self.start().await;
        let id = grant(&self.client, 600).await?;
        self.stop("lease grant", started_at);

        let started_at = now();
        renew(&self.client, &stream, id).await?;
        self.stop("renewal right after the grant", started_at);

        let put = pb::PutRequest {
            lease: id,
            ..put_request(key(ZONES[0], 2), Bytes::new())
        };
        self.client.call::<()>(kv_methods::PUT, &put).await?;
        let started_at = self.start().await;
        renew(&self.client, &stream, id).await?;
        self.stop("renewal", started_at);

        for (name, keys) in [("TimeToLive", false), ("TimeToLive with keys", true)] {
            let request = pb::LeaseTimeToLiveRequest { id, keys };
            self.time::<()>(name, lease_methods::LEASE_TIME_TO_LIVE, &request)
                .await?;
        }
        self.time::<()>("lease list", lease_methods::LEASE_LEASES, &())
            .await?;
        let revoke = pb::LeaseRevokeRequest { id };
        self.time("lease revocation", lease_methods::LEASE_REVOKE, &revoke)
            .await
    }

    async fn time_events(&mut self) -> Result<(), Failure> {
        let key = key(ZONES[0], 3);
        let watch = self.other.open(watch_methods::WATCH).await?;
        let create = create_request((key.clone(), Bytes::new()));
        send(&watch, RequestUnion::CreateRequest(create));
        next::<pb::WatchResponse>(&self.other, &watch).await?;

        let put = put_request(key.clone(), Bytes::new());
        let event = next_event(&self.other, &watch);
        let duration = self.hand_over(kv_methods::PUT, &put, event).await?;
        self.durations.push(("event at another member", duration));

        // A waiter of the Go client's mutex sees its predecessor's key deleted, looks for an older key, and checks its own.
        let waiter = async {
            next_event(&self.other, &watch).await?;
            let read = range_request((key.clone(), Bytes::new()));
            self.other.call::<()>(kv_methods::RANGE, &read).await?;
            self.other.call::<()>(kv_methods::RANGE, &read).await
        };
        let unlock = delete(&key);
        let duration = self
            .hand_over(kv_methods::DELETE_RANGE, &unlock, waiter)
            .await?;
        self.durations.push(("hand-over of a Go mutex", duration));
        Ok(())
    }

    /// Sends a request once `waiter` is waiting, and returns the time from then until `waiter` finishes.
    async fn hand_over<T>(
        &self,
        path: &str,
        request: &impl Message,
        waiter: impl Future<Output = Result<T, Failure>>,
    ) -> Result<u64, Failure> {
        let release = async {
            sleep(10 * self.client.world.options.hardware.peer_latency).await;
            let started_at = now();
            (self.client.call::<()>(path, request).await).map(|()| started_at)
        };
        let (started_at, ended_at) = zip(release, async { waiter.await.map(|_| now()) }).await;
        Ok(ended_at? - started_at?)
    }

    async fn time_lock(&mut self, [own, other]: [i64; 2]) -> Result<(), Failure> {
        let request = |lease| lock::LockRequest { name: LOCK, lease };
        let unlock = |held: lock::LockResponse| lock::UnlockRequest { key: held.key };
        let held = self
            .time("Lock without a lease", lock_methods::LOCK, &request(0))
            .await?;
        self.time::<()>("Unlock", lock_methods::UNLOCK, &unlock(held))
            .await?;
        self.time::<()>("Lock", lock_methods::LOCK, &request(own))
            .await?;
        let held = self
            .time("Lock by its holder", lock_methods::LOCK, &request(own))
            .await?;

        let (waiting, mut next) = (request(other), lock::LockResponse::default());
        let waiter = self.other.call(lock_methods::LOCK, &waiting);
        let waiter = async { waiter.await.map(|held| next = held) };
        let duration = self
            .hand_over(lock_methods::UNLOCK, &unlock(held), waiter)
            .await?;
        self.durations.push(("hand-over of a Lock", duration));
        self.other.call(lock_methods::UNLOCK, &unlock(next)).await
    }

    async fn time_election(&mut self, [own, other]: [i64; 2]) -> Result<(), Failure> {
        let campaign = |lease| election::CampaignRequest {
            name: ELECTION,
            lease,
            value: Bytes::new(),
        };
        let resign =
            |won: election::CampaignResponse| election::ResignRequest { leader: won.leader };
        let won: election::CampaignResponse =
            (self.time("Campaign", election_methods::CAMPAIGN, &campaign(own))).await?;
        let proclaim = election::ProclaimRequest {
            leader: won.leader.clone(),
            value: "value".into(),
        };
        self.time::<()>("Proclaim", election_methods::PROCLAIM, &proclaim)
            .await?;
        let request = election::LeaderRequest { name: ELECTION };
        self.time::<()>("Leader", election_methods::LEADER, &request)
            .await?;

        let started_at = self.start().await;
        let observer = self.client.open(election_methods::OBSERVE).await?;
        observer.send(&request, true);
        next::<()>(&self.client, &observer).await?;
        self.stop("Observe", started_at);
        drop(observer);

        let (waiting, mut next) = (campaign(other), election::CampaignResponse::default());
        let waiter = self.other.call(election_methods::CAMPAIGN, &waiting);
        let waiter = async { waiter.await.map(|won| next = won) };
        let duration = self
            .hand_over(election_methods::RESIGN, &resign(won), waiter)
            .await?;
        self.durations.push(("hand-over of an election", duration));
        self.time("Resign", election_methods::RESIGN, &resign(next))
            .await
    }
}

fn delete(key: &Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.clone(),
        ..pb::DeleteRangeRequest::default()
    }
}

async fn grant(client: &Client, ttl: i64) -> Result<i64, Failure> {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let granted = client.call::<pb::LeaseGrantResponse>(lease_methods::LEASE_GRANT, &request);
    Ok(granted.await?.id)
}

async fn next<M: Message + Default>(client: &Client, stream: &Call) -> Result<M, Failure> {
    let message = client.within_timeout(stream.next()).await?;
    message.ok_or_else(|| Failure::new(Code::Internal, "the stream ended"))
}

async fn next_event(client: &Client, watch: &Call) -> Result<(), Failure> {
    while next::<pb::WatchResponse>(client, watch)
        .await?
        .events
        .is_empty()
    {}
    Ok(())
}

async fn renew(client: &Client, stream: &Call, id: i64) -> Result<(), Failure> {
    stream.send(&pb::LeaseKeepAliveRequest { id }, false);
    match next::<pb::LeaseKeepAliveResponse>(client, stream)
        .await?
        .ttl
    {
        0 => Err(Failure::new(Code::NotFound, "the lease has expired")),
        _ => Ok(()),
    }
}

/// Renews a lease of 2 s as late as etcd's Go client may: a third of the TTL after each response, and one check later. That client
/// gives the lease up if a whole TTL passes between two responses.
pub(crate) async fn keep_short_lease(client: &Client) {
    const TTL: u64 = 2;
    let renewals = async {
        let stream = client.open(lease_methods::LEASE_KEEP_ALIVE).await?;
        let id = grant(client, TTL.cast_signed()).await?;
        renew(client, &stream, id).await?;
        for _ in 0..5 {
            let deadline = now() + TTL * SECOND;
            sleep(TTL * SECOND / 3 + GO_RENEWAL_CHECK).await;
            renew(client, &stream, id).await?;
            if now() > deadline {
                return Err(Failure::new(Code::DeadlineExceeded, "a late response"));
            }
        }
        Ok(())
    };
    if let Err(failure) = renewals.await {
        fail!(Lease, "the client has lost its lease: {failure:?}");
    }
}

/// Sends puts to all members in turn, without waiting for the responses.
pub(crate) async fn write_steadily(world: Rc<World>) {
    let client = |machine| Rc::new(Client::new(&world, User::Root).on(&machine));
    let clients = Vec::from_iter(world.machines().into_iter().map(client));
    for client in clients.iter().cycle() {
        sleep(between(0, 2 * WRITE_INTERVAL)).await;
        let (client, put) = (
            Rc::clone(client),
            put_request(key(ZONES[1], 0), value(&world, 10)),
        );
        scheduler::background(async move {
            if let Err(failure) = client.call::<()>(kv_methods::PUT, &put).await {
                fail!(Error, "another client's put failed with {failure:?}");
            }
        });
    }
}
