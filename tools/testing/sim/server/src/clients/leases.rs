//! Clients that hold leases and locks.

use super::client::Client;
use super::connection::{Call, Failure};
use super::requests::{key, put_request, txn, value};
use crate::checks::{User, ZONES};
use crate::random::{self, between, chance, pick};
use crate::report::{self, fail};
use crate::scheduler::{self, MILLISECOND, now, sleep, timeout};
use crate::world::World;
use bytes::Bytes;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_api::v3lockpb::{self, lock_methods};
use reeve_http2::grpc::Code;
use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

/// The longest TTL that a client requests, in seconds.
pub(crate) const MAX_TTL: u64 = 3;
/// How often each lease is renewed: a third of the shortest TTL, as in etcd's client.
const RENEWAL_INTERVAL: u64 = 660 * MILLISECOND;
/// Maximum number of leases per holder that get a key attached. Further leases only add load to the keepalive stream.
const MAX_LEASES_WITH_KEYS: usize = 10;

impl Client {
    pub(super) async fn grant(&self) -> Option<i64> {
        self.grant_for(between(2, MAX_TTL)).await
    }

    pub(super) async fn grant_for(&self, ttl: u64) -> Option<i64> {
        let request = pb::LeaseGrantRequest {
            id: self.world.unique_id(),
            ttl: ttl.cast_signed(),
        };
        let sent_at = now();
        let outcome = self.call(lease_methods::LEASE_GRANT, &request).await;
        let check_error =
            |failure: &Failure| _ = self.check_expected_error("a lease grant", failure, &[]);
        let response: pb::LeaseGrantResponse = outcome.inspect_err(check_error).ok()?;
        let history = &mut self.world.history.borrow_mut();
        history.record_renewal(response.id, sent_at, response.ttl);
        Some(response.id)
    }

    pub(super) async fn revoke(&self, id: i64) {
        self.world.history.borrow_mut().leases.revoking(id);
        let request = pb::LeaseRevokeRequest { id };
        let outcome = self.call::<pb::LeaseRevokeResponse>(lease_methods::LEASE_REVOKE, &request);
        if let Err(failure) = outcome.await {
            self.check_expected_error("a lease revocation", &failure, &["lease not found"]);
        }
    }

    /// Whether a member reports that no lease is left.
    pub(crate) async fn lists_no_leases(&self) -> bool {
        let request = pb::LeaseLeasesRequest {};
        let outcome = self.call::<pb::LeaseLeasesResponse>(lease_methods::LEASE_LEASES, &request);
        outcome.await.is_ok_and(|list| {
            self.world.record_term(list.header);
            list.leases.is_empty()
        })
    }
}

/// A client that renews all its leases through one stream, as etcd's client does.
struct Holder {
    client: Client,
    /// Sends the first renewal of a lease, usually to another member than its grant.
    first_renewer: Client,
    held_leases: RefCell<BTreeSet<i64>>,
}

impl Holder {
    async fn acquire(self: Rc<Self>) {
        let Some(lease) = self.client.grant().await else {
            return;
        };
        self.held_leases.borrow_mut().insert(lease);
        if self.held_leases.borrow().len() <= MAX_LEASES_WITH_KEYS {
            self.renew_at_once(lease).await;
            // Keys from number 5000 on are not overwritten by the other clients.
            let key = key(
                pick(&ZONES),
                pick(&[0, 5000, 5000]) + lease.unsigned_abs() % 1000,
            );
            let put = put_request(key, value(&self.client.world, 10));
            let request = Request::RequestPut(pb::PutRequest { lease, ..put });
            self.client.execute(txn([request])).await;
            if chance(5) {
                self.attach_many_keys(lease).await;
            }
        }
    }

    /// Renews a lease that the leader may not have applied yet.
    async fn renew_at_once(&self, id: i64) {
        let (client, request) = (&self.first_renewer, pb::LeaseKeepAliveRequest { id });
        client.disconnect();
        let sent_at = now();
        let outcome = client.call(lease_methods::LEASE_KEEP_ALIVE, &request).await;
        let history = &client.world.history;
        match outcome {
            Ok(pb::LeaseKeepAliveResponse { ttl: 0, .. }) => history.borrow().check_lease_end(id),
            Ok(response) => history
                .borrow_mut()
                .record_renewal(id, sent_at, response.ttl),
            Err(failure) => _ = client.check_expected_error("a keepalive", &failure, &[]),
        }
    }

    /// Attaches hundreds of keys to a lease, as Kubernetes does with its events.
    async fn attach_many_keys(&self, lease: i64) {
        for first in (6000..6400).step_by(100) {
            let put = |number| {
                let put = put_request(key(ZONES[0], number), value(&self.client.world, 10));
                Request::RequestPut(pb::PutRequest { lease, ..put })
            };
            if self
                .client
                .execute(txn((first..first + 100).map(put)))
                .await
                .is_none()
            {
                return;
            }
        }
        report::count("leases with many keys");
    }

    /// Abandons or revokes random leases and grants replacements.
    async fn churn(self: Rc<Self>) {
        let world = Rc::clone(&self.client.world);
        while world.is_active() {
            let missing = world.options.workload.leases - self.held_leases.borrow().len();
            let grants = (0..missing).map(|_| scheduler::spawn(Rc::clone(&self).acquire()));
            scheduler::join(grants.collect()).await;
            sleep(between(0, 1000 * MILLISECOND)).await;
            let held_leases: Vec<i64> = self.held_leases.borrow().iter().copied().collect();
            if held_leases.len() > 1 {
                // The oldest lease is kept for the whole run.
                let lease = held_leases[1 + random::index(held_leases.len() - 1)];
                self.held_leases.borrow_mut().remove(&lease);
                if chance(40) {
                    self.client.revoke(lease).await;
                }
            }
        }
    }

    /// Renews the leases through one stream until it fails or the run ends.
    async fn renew(&self, client: &Client) -> Result<(), Failure> {
        let call = client.open(lease_methods::LEASE_KEEP_ALIVE).await?;
        let mut sent = VecDeque::new();
        while client.world.is_active() {
            for &id in self.held_leases.borrow().iter() {
                call.send(&pb::LeaseKeepAliveRequest { id }, false);
                sent.push_back((id, now()));
            }
            let waiting = sent.len();
            let responses = timeout(RENEWAL_INTERVAL, self.receive(&call, &mut sent)).await;
            responses.transpose()?;
            // Switch members if this one is silent, except in a fault-free run, where even a busy member must renew in time.
            if waiting > 0 && sent.len() == waiting && !client.world.options.is_fault_free() {
                return Err(Failure::new(
                    Code::DeadlineExceeded,
                    "no keepalive response",
                ));
            }
        }
        Ok(())
    }

    /// Handles responses until the stream fails. `sent` holds the lease and the time of each request without a response.
    async fn receive(&self, call: &Call, sent: &mut VecDeque<(i64, u64)>) -> Result<(), Failure> {
        let world = &self.client.world;
        while let Some(response) = call.next::<pb::LeaseKeepAliveResponse>().await? {
            let Some((id, sent_at)) = sent.pop_front().filter(|(id, _)| *id == response.id) else {
                fail!(
                    Lease,
                    "an unexpected keepalive response for lease {}",
                    response.id
                );
                break;
            };
            let history = &mut world.history.borrow_mut();
            if response.ttl > 0 {
                report::count("leases renewed");
                history.record_renewal(id, sent_at, response.ttl);
                continue;
            }
            history.check_lease_end(id);
            if self.held_leases.borrow_mut().remove(&id) && world.options.is_fault_free() {
                fail!(Lease, "lease {id} expired although it was renewed in time");
            }
        }
        Err(Failure::new(Code::Internal, "the keepalive stream ended"))
    }
}

/// Holds leases until the workload ends, and then leaves them to expire.
pub(crate) async fn hold(world: Rc<World>) {
    let holder = Rc::new(Holder {
        client: Client::new(&world, User::Root),
        first_renewer: Client::new(&world, User::Root),
        held_leases: RefCell::default(),
    });
    let churn = scheduler::spawn(Rc::clone(&holder).churn());
    let client = Client::new(&world, User::Root);
    while world.is_active() {
        if let Err(failure) = holder.renew(&client).await {
            client.check_expected_error("a keepalive", &failure, &[]);
            client.recover(&failure);
            sleep(20 * MILLISECOND).await;
        }
    }
    churn.await;
}

/// Competes for a lock with the other lockers.
pub(crate) async fn lock_repeatedly(world: Rc<World>) {
    let client = Client::new(&world, User::Root);
    while world.is_active() {
        if let Some(lease) = client.grant().await {
            if let Err(failure) = lock_once(&client, lease).await {
                let expected = [
                    "session is expired",
                    "lease not found",
                    "deadline",
                    "compacted",
                ];
                client.check_expected_error("a lock", &failure, &expected);
            }
            client.revoke(lease).await;
        }
        sleep(between(0, 500 * MILLISECOND)).await;
    }
}

async fn lock_once(client: &Client, lease: i64) -> Result<(), Failure> {
    let name = Bytes::from_static(b"d");
    let request = v3lockpb::LockRequest { name, lease };
    let response: v3lockpb::LockResponse = client.call(lock_methods::LOCK, &request).await?;
    let (key, revision) = (response.key, response.header.unwrap_or_default().revision);
    {
        let history = client.world.history.borrow();
        let ledger = history.ledger.borrow();
        let queue = ledger.range(b"d/", b"d0", revision).into_iter();
        let holder = queue.min_by_key(|pair| pair.create_revision);
        let holder = holder.map(|pair| &pair.key);
        report::count("locks checked");
        if holder != Some(&key) {
            fail!(
                Lock,
                "{key:?} got the lock at revision {revision}, when {holder:?} held it"
            );
        }
    }
    sleep(between(0, 200 * MILLISECOND)).await;
    let request = v3lockpb::UnlockRequest { key };
    let unlocked = client.call::<v3lockpb::UnlockResponse>(lock_methods::UNLOCK, &request);
    unlocked.await.map(drop)
}
