//! Differential tests: `reeve grpc-proxy` and etcd's proxy, each in front of its own etcd, receive the same requests.

use super::support::{Client, Etcd, TIMEOUT, etcd, grpc_proxy};
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{
    AlarmRequest, AuthRoleGetRequest, AuthUserGetRequest, AuthenticateRequest, CompactionRequest,
    CompactionResponse, Compare, DeleteRangeRequest, DeleteRangeResponse, DowngradeRequest,
    HashKvRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesRequest, LeaseLeasesResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    MemberRemoveRequest, MoveLeaderRequest, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RequestOp, ResponseHeader, TxnRequest, TxnResponse, auth_methods, cluster_methods,
    compare::TargetUnion, kv_methods, lease_methods, maintenance_methods, request_op::Request,
};
use reeve_api::v3electionpb::{LeaderRequest, ProclaimRequest, election_methods};
use reeve_testing::command::Running;
use reeve_testing::random::Random;
use reeve_testing::{ports, run, wait};
use std::fmt::Debug;
use std::process::Command;
use tonic::{Code, Status};

/// The lease that some keys are attached to.
const LEASE: i64 = 77;

/// A response with a header. Only the header's revision is compared.
trait HasHeader: Message + Default + PartialEq + Debug {
    fn header(&mut self) -> &mut Option<ResponseHeader>;
}

macro_rules! impl_has_header {
    ($($name:ident),*) => {$(
        impl HasHeader for $name {
            fn header(&mut self) -> &mut Option<ResponseHeader> {
                &mut self.header
            }
        }
    )*};
}

impl_has_header!(
    CompactionResponse,
    DeleteRangeResponse,
    LeaseGrantResponse,
    LeaseLeasesResponse,
    LeaseRevokeResponse,
    LeaseTimeToLiveResponse,
    PutResponse,
    RangeResponse,
    TxnResponse
);

/// The clients of the two proxies: Reeve's first, then etcd's.
struct BothClients {
    clients: [Client; 2],
}

impl BothClients {
    async fn call<T: HasHeader>(
        &self,
        path: &'static str,
        request: &(impl Message + Debug),
        has_revision: bool,
    ) {
        let mut responses = Vec::new();
        for client in &self.clients {
            let mut response = client.call::<T>(path, request).await;
            if let Ok(response) = &mut response {
                let header = response.header();
                let revision = header.map_or(0, |header| header.revision);
                *header = Some(ResponseHeader {
                    revision: if has_revision { revision } else { 0 },
                    ..ResponseHeader::default()
                });
            }
            responses.push(response);
        }
        match (&responses[0], &responses[1]) {
            (Ok(ours), Ok(etcds)) => assert_eq!(ours, etcds, "{path} {request:?}"),
            (Err(ours), Err(etcds)) => {
                assert_same_error(ours, etcds, &format!("{path} {request:?}"))
            }
            _ => panic!("{path} {request:?}: {responses:?}"),
        }
    }

    /// Sends a request that both proxies must reject.
    async fn assert_both_reject(&self, path: &'static str, request: &impl Message) {
        let refused = async |client: &Client| client.call::<()>(path, request).await.unwrap_err();
        let (ours, etcds) = (
            refused(&self.clients[0]).await,
            refused(&self.clients[1]).await,
        );
        assert_same_error(&ours, &etcds, path);
    }
}

/// Asserts that two errors match. etcd's proxy replaces some status codes with `Unknown`, so only the messages must be equal.
fn assert_same_error(ours: &Status, etcds: &Status, what: &str) {
    assert_eq!(ours.message(), etcds.message(), "{what}");
    assert!(
        ours.code() == etcds.code() || etcds.code() == Code::Unknown,
        "{what}: {ours:?} {etcds:?}"
    );
}

fn key(random: &mut Random) -> Bytes {
    Bytes::from(["a", "b", "c", "cc", "d"][random.index(5)])
}

/// A random key range. The end is never below the key, because that breaks invalidation in etcd's cache.
fn interval(random: &mut Random) -> (Bytes, Bytes) {
    let key = key(random);
    let end = Bytes::from(["", "", "c", "cc", "e"][random.index(5)]);
    if end > key {
        (key, end)
    } else {
        (key, Bytes::new())
    }
}

fn range(random: &mut Random, revision: i64) -> RangeRequest {
    let past = if random.chance(1, 4) {
        random.between(0, revision + 1)
    } else {
        0
    };
    let (key, range_end) = match random.below(20) {
        0 => Default::default(),
        _ => interval(random),
    };
    // With an empty key, etcd's proxy may report the revision error first.
    let past = if key.is_empty() { 0 } else { past };
    RangeRequest {
        key,
        range_end,
        limit: random.between(0, 3),
        revision: past,
        sort_order: random.below(3) as i32,
        sort_target: random.below(4) as i32,
        serializable: random.chance(1, 2),
        keys_only: random.chance(1, 5),
        count_only: random.chance(1, 5),
        min_mod_revision: if random.chance(1, 8) { revision / 2 } else { 0 },
        ..RangeRequest::default()
    }
}

fn put(random: &mut Random) -> PutRequest {
    let ignore_value = random.chance(1, 10);
    PutRequest {
        key: key(random),
        value: if ignore_value {
            Bytes::new()
        } else {
            random.below(256).to_string().into()
        },
        // Puts have no lease, because etcd's proxy keeps serving a cached key after its lease has ended.
        ignore_value,
        prev_kv: random.chance(1, 2),
        ..PutRequest::default()
    }
}

fn delete(random: &mut Random) -> DeleteRangeRequest {
    let (key, range_end) = interval(random);
    DeleteRangeRequest {
        key,
        range_end,
        prev_kv: random.chance(1, 2),
    }
}

fn txn(random: &mut Random, revision: i64, depth: u8) -> TxnRequest {
    let mut operations = |count: usize| -> Vec<RequestOp> {
        let operation = |random: &mut Random| match random.below(6) {
            0 | 1 => Request::RequestPut(put(random)),
            2 => Request::RequestDeleteRange(delete(random)),
            3 if depth > 0 => Request::RequestTxn(txn(random, revision, depth - 1)),
            // With a namespace, etcd's proxy applies an operation with an empty key to the prefix itself.
            _ => {
                let (key, range_end) = interval(random);
                Request::RequestRange(RangeRequest {
                    key,
                    range_end,
                    serializable: false,
                    ..range(random, revision)
                })
            }
        };
        (0..count)
            .map(|_| RequestOp {
                request: Some(operation(random)),
            })
            .collect()
    };
    let (success, failure) = (operations(2), operations(1));
    let (key, range_end) = interval(random);
    let compare = Compare {
        key,
        range_end,
        result: random.below(4) as i32,
        target: 2,
        target_union: Some(TargetUnion::ModRevision(random.between(0, revision))),
    };
    TxnRequest {
        compare: vec![compare],
        success,
        failure,
    }
}

/// Sends random requests of all kinds. If `nested_txns` is set, transactions may be nested and all reads are linearizable, because
/// writes in nested transactions do not invalidate the cache of etcd's proxy.
async fn random_requests(both: &BothClients, random: &mut Random, count: usize, nested_txns: bool) {
    for _ in 0..count {
        let revision_request = RangeRequest {
            key: "a".into(),
            ..RangeRequest::default()
        };
        let response: RangeResponse = both.clients[0]
            .call(kv_methods::RANGE, &revision_request)
            .await
            .unwrap();
        let revision = response.header.unwrap().revision;
        match random.below(20) {
            0..8 => {
                let mut request = range(random, revision);
                request.serializable &= !nested_txns;
                both.call::<RangeResponse>(kv_methods::RANGE, &request, !request.serializable)
                    .await;
            }
            8..13 => {
                both.call::<PutResponse>(kv_methods::PUT, &put(random), true)
                    .await
            }
            13..16 => {
                both.call::<DeleteRangeResponse>(kv_methods::DELETE_RANGE, &delete(random), true)
                    .await
            }
            16..19 => {
                both.call::<TxnResponse>(
                    kv_methods::TXN,
                    &txn(random, revision, u8::from(nested_txns)),
                    true,
                )
                .await
            }
            _ => {
                let request = CompactionRequest {
                    revision: random.between(revision - 10, revision + 1),
                    physical: true,
                };
                both.call::<CompactionResponse>(kv_methods::COMPACT, &request, true)
                    .await;
            }
        }
    }
}

async fn leases(both: &BothClients) {
    let grant = LeaseGrantRequest {
        ttl: 500,
        id: LEASE,
    };
    both.call::<LeaseGrantResponse>(lease_methods::LEASE_GRANT, &grant, true)
        .await;
    both.call::<LeaseGrantResponse>(lease_methods::LEASE_GRANT, &grant, true)
        .await;
    for key in ["l1", "l2"] {
        let put = PutRequest {
            key: key.into(),
            lease: LEASE,
            ..PutRequest::default()
        };
        both.call::<PutResponse>(kv_methods::PUT, &put, true).await;
    }
    both.call::<LeaseLeasesResponse>(lease_methods::LEASE_LEASES, &LeaseLeasesRequest {}, true)
        .await;
    // The order of the keys is unspecified.
    for client in &both.clients {
        let request = LeaseTimeToLiveRequest {
            id: LEASE,
            keys: true,
        };
        let mut response: LeaseTimeToLiveResponse = client
            .call(lease_methods::LEASE_TIME_TO_LIVE, &request)
            .await
            .unwrap();
        response.keys.sort();
        assert_eq!(
            (response.granted_ttl, response.keys),
            (500, vec!["l1".into(), "l2".into()])
        );
    }
    for _ in 0..2 {
        let revoke = LeaseRevokeRequest { id: LEASE };
        both.call::<LeaseRevokeResponse>(lease_methods::LEASE_REVOKE, &revoke, true)
            .await;
    }
    let gone = LeaseTimeToLiveRequest {
        id: LEASE,
        keys: true,
    };
    both.call::<LeaseTimeToLiveResponse>(lease_methods::LEASE_TIME_TO_LIVE, &gone, true)
        .await;
    let read = RangeRequest {
        key: "l1".into(),
        ..RangeRequest::default()
    };
    both.call::<RangeResponse>(kv_methods::RANGE, &read, true)
        .await;
}

async fn refusals(both: &BothClients) {
    let name = || "nobody".to_owned();
    both.assert_both_reject(
        auth_methods::AUTHENTICATE,
        &AuthenticateRequest {
            name: name(),
            password: name(),
        },
    )
    .await;
    both.assert_both_reject(auth_methods::USER_GET, &AuthUserGetRequest { name: name() })
        .await;
    both.assert_both_reject(auth_methods::ROLE_GET, &AuthRoleGetRequest { role: name() })
        .await;
    both.assert_both_reject(
        cluster_methods::MEMBER_REMOVE,
        &MemberRemoveRequest { id: 1 },
    )
    .await;
    both.assert_both_reject(
        maintenance_methods::MOVE_LEADER,
        &MoveLeaderRequest { target_id: 5 },
    )
    .await;
    both.assert_both_reject(
        maintenance_methods::HASH_KV,
        &HashKvRequest { revision: 1 << 40 },
    )
    .await;
    let downgrade = DowngradeRequest {
        version: name(),
        ..DowngradeRequest::default()
    };
    both.assert_both_reject(maintenance_methods::DOWNGRADE, &downgrade)
        .await;
    both.assert_both_reject(election_methods::PROCLAIM, &ProclaimRequest::default())
        .await;
    both.assert_both_reject(
        election_methods::LEADER,
        &LeaderRequest { name: "e".into() },
    )
    .await;
    for client in &both.clients {
        let request = AlarmRequest::default();
        let alarms = client.call::<()>(maintenance_methods::ALARM, &request);
        alarms.await.unwrap();
    }
}

#[test]
fn responses_match_etcds_proxy() {
    let Some(program) = etcd("etcd") else { return };
    let directory = tempfile::tempdir().unwrap();
    let (ours, theirs) = std::thread::scope(|scope| {
        let start = || Etcd::start(directory.path(), &[]).unwrap();
        let ours = scope.spawn(start);
        (start(), ours.join().unwrap())
    });
    let mut random = Random::with_logged_seed("compare_etcd");
    for namespace in ["", "ns/"] {
        let endpoints = |etcd: &Etcd| format!("--endpoints={}", etcd.address);
        let namespace = format!("--namespace={namespace}");
        let (_ours, our_address) = grpc_proxy(&[&endpoints(&ours), &namespace]);
        let their_address = format!("127.0.0.1:{}", ports::free());
        let mut command = Command::new(&program);
        command
            .args(["grpc-proxy", "start", &endpoints(&theirs), &namespace])
            .arg(format!("--listen-addr={their_address}"))
            .arg(format!("--advertise-client-url={their_address}"));
        let their_proxy = Running::start(&mut command);
        their_proxy.wait_for_log("started gRPC proxy");
        wait::until_ok(TIMEOUT, || std::net::TcpStream::connect(&their_address));
        run(async {
            let both = BothClients {
                clients: [Client::new(&our_address), Client::new(&their_address)],
            };
            random_requests(&both, &mut random, 200, !namespace.ends_with('=')).await;
            leases(&both).await;
            refusals(&both).await;
        });
    }
}
