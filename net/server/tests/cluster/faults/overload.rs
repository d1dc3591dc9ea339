//! Overload and long deletes are not faults, so they must cause no election. Under equally slow fsyncs, leadership must settle.
//!
//! A host that pauses a member for a second causes one all the same, so these run only in the release tier, on an idle host.

use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_testing::grpc::Client;
use reeve_testing::slow_disk::SlowDisk;
use reeve_testing::tier;
use reeve_testing::{report_figures, run, scheduler};
use tokio::task::JoinSet;

use super::volume::Volume;
use crate::members::{Cluster, Plan, name, statuses};

const PUTS_PER_TXN: u64 = 128;

fn terms(cluster: &Cluster) -> Vec<u64> {
    let statuses = run(statuses(&cluster.endpoints())).into_iter().flatten();
    statuses.map(|status| status.raft_term).collect()
}

/// Repeats `round`, which returns the number of keys that it has changed, and returns their sum.
fn repeat_for(duration: Duration, cluster: &Cluster, round: impl AsyncFn(&[Client]) -> u64) -> u64 {
    let (started_at, mut changes) = (Instant::now(), 0);
    run(async {
        let mut clients = Vec::new();
        for endpoint in cluster.endpoints() {
            clients.push(Client::connect(&endpoint).await);
        }
        while started_at.elapsed() < duration {
            changes += round(&clients).await;
        }
    });
    changes
}

fn assert_no_election(name: &str, cluster: &mut Cluster, round: impl AsyncFn(&[Client]) -> u64) {
    let duration = Duration::from_secs(300);
    cluster.leader();
    let before = terms(cluster);
    let changes = repeat_for(duration, cluster, round);
    let after = terms(cluster);
    report_figures(
        &serde_json::json!({ name: { "changes": changes, "terms": [&before, &after] } }),
    );
    assert!(changes > 0, "nothing was written");
    let is_same = before.iter().max() == after.iter().max();
    assert!(is_same, "{}", cluster.printed());
}

/// Puts `keys` keys with `in_flight` transactions at a time, and returns how many were acknowledged.
async fn fill(clients: &[Client], keys: u64, value_bytes: usize, in_flight: usize) -> u64 {
    let (mut txns, mut acknowledged) = (JoinSet::new(), 0);
    let value = Bytes::from(vec![7; value_bytes]);
    for (number, client) in (0..keys / PUTS_PER_TXN).zip(clients.iter().cycle()) {
        let put = |offset| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
                key: format!("key {:09}", number * PUTS_PER_TXN + offset).into(),
                value: value.clone(),
                ..pb::PutRequest::default()
            })),
        };
        let request = pb::TxnRequest {
            success: (0..PUTS_PER_TXN).map(put).collect(),
            ..pb::TxnRequest::default()
        };
        let mut client = client.clone();
        txns.spawn(async move {
            let response = client.call::<pb::TxnResponse>(kv_methods::TXN, &request);
            u64::from(response.await.is_ok()) * PUTS_PER_TXN
        });
        if txns.len() >= in_flight {
            acknowledged += txns.join_next().await.and_then(Result::ok).unwrap_or(0);
        }
    }
    acknowledged + txns.join_all().await.iter().sum::<u64>()
}

/// Compacts all history. Under overload, this may time out.
async fn compact(client: &Client) {
    let mut client = client.clone();
    if let Ok(revision) = client.put(b"compacted", b"").await {
        let physical = false;
        let request = pb::CompactionRequest { revision, physical };
        let _ = (client.call::<pb::CompactionResponse>(kv_methods::COMPACT, &request)).await;
    }
}

#[test]
fn saturation_causes_no_election() {
    tier::require!(Release);
    let _permit = scheduler::exclusive();
    let mut cluster = Plan::new(3).without_proxies().start();
    assert_no_election("saturation", &mut cluster, async |clients| {
        let changes = fill(clients, 200_000, 256, 300).await;
        compact(&clients[0]).await;
        changes
    });
}

/// Only the WAL's volume is limited. Under a shared limit of one write per second, a checkpoint would block the WAL for 20 s, and a
/// leader must hand over then if another voter is ahead.
#[test]
fn leadership_settles_under_fsyncs_of_one_second_on_all_members() {
    tier::require!(Release);
    let _permit = scheduler::exclusive();
    let Some(volume) = Volume::mount("slow fsyncs") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start_with(|member, launch| {
        let wal = volume.path().join(name(member));
        launch.argument(format!("--wal-dir={}", wal.display()))
    });
    cluster.leader();
    // A member that is still filling its spare segment with zeros would have half of the others' rate for minutes.
    std::thread::sleep(Duration::from_secs(5));

    let members = cluster.members.iter();
    let disks = members.map(|member| SlowDisk::of("slow fsyncs", member.pid(), &volume.path()));
    let Some(disks) = disks.collect::<Option<Vec<_>>>() else {
        return;
    };
    disks.iter().for_each(|disk| disk.limit(1));
    let round = async |clients: &[Client]| fill(clients, 6 * PUTS_PER_TXN, 8, 3).await;

    // In the first seconds of the slowdown, a follower can stay ahead of the leader, which then hands over.
    repeat_for(Duration::from_secs(20), &cluster, round);
    assert_no_election("slow fsyncs", &mut cluster, round);
}

#[test]
fn deletes_of_millions_of_keys_at_an_80_ms_round_trip_cause_no_election() {
    tier::require!(Release);
    let _permit = scheduler::exclusive();
    let mut cluster = Plan::new(3).latency_ms(40).start();
    assert_no_election("large deletes", &mut cluster, async |clients| {
        let changes = fill(clients, 3_000_000, 8, 300).await;
        let request = pb::DeleteRangeRequest {
            key: Bytes::from("key"),
            range_end: Bytes::from("kez"),
            prev_kv: false,
        };
        // The delete may time out although it is applied.
        let mut client = clients[0].clone();
        let _ = (client.call::<pb::DeleteRangeResponse>(kv_methods::DELETE_RANGE, &request)).await;
        compact(&client).await;
        changes
    });
}
