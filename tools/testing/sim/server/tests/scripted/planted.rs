//! Faults that a random run rarely times right. Each script must pass, and must fail with the planted bug that it aims at.

use crate::lost_disks::grow;
use crate::snapshots::{with_short_log, write_past_the_log};
use reeve_api::etcdserverpb::{PutRequest, request_op::Request};
use reeve_server_sim::{
    Check, Cluster, Hang, MILLISECOND, Member, Moment, SECOND, Script, sleep, spawn, timeout,
};

/// The timing decides what a power loss tears, so a bug may need several seeds.
const SEEDS: u64 = 10;

/// The same seed must pass without the bug. A timeout does not count as finding it.
pub(crate) fn check_finds<const N: usize>(
    bug: &str,
    settings: Script,
    script: impl AsyncFn(Cluster, [Member; N]) + Copy + Send + 'static,
) {
    for seed in 1..=SEEDS {
        let settings = settings.clone().seed(seed);
        if let Err(finding) = settings.clone().plant(bug).try_run(script) {
            let is_timeout =
                finding.check == Check::Availability || finding.text.contains("timed out");
            assert!(!is_timeout, "{bug}: {finding}");
            return settings.run(script);
        }
    }
    panic!("{bug} was not found");
}

#[test]
fn a_wiped_founder_whose_clients_go_on() {
    check_finds(
        "former-peers-ignored",
        Script::new(),
        async |_, [founder]| {
            grow(&founder).await;
            founder.wipe();
            // The peers' backoff grows meanwhile.
            sleep(5 * SECOND).await;
            founder.start();
            assert!(founder.get("key").await.is_err());
            founder.exit().await.unwrap_err();
        },
    );
}

#[test]
fn a_power_loss_right_after_a_vote() {
    check_finds(
        "vote-not-synced",
        Script::new(),
        async |cluster, [m1, m2, m3]| {
            for _ in 0..4 {
                m1.lead().await;
                // Only the member with the last entry can win.
                m1.cut_to(&m3);
                m1.write("key").await;
                m1.lose_power();
                m3.reaches(Moment::Vote).await;
                cluster.heal();
                cluster.restart(&[m3.lose_power(), &m1]).await;
                m2.count().await;
            }
        },
    );
}

#[test]
fn reads_on_a_minority_that_has_missed_an_election() {
    let script = async |_: Cluster, [m1, m2, m3, m4, m5]: [Member; 5]| {
        m1.lead().await;
        for (old, other) in [&m1, &m2]
            .iter()
            .flat_map(|old| [&m3, &m4, &m5].map(|other| (old, other)))
        {
            old.cut_to(other);
            other.cut_to(old);
            old.pause(4 * SECOND);
        }
        m3.write("key").await;
        m2.get("key").await.unwrap_err();
    };
    for bug in ["stale-read-index", "read-confirmed-by-minority"] {
        check_finds(bug, Script::new(), script);
    }
}

#[test]
fn a_read_on_a_follower_that_lags() {
    check_finds(
        "read-before-applied",
        Script::new(),
        async |_, [m1, m2, _]| {
            m1.lead().await;
            m1.drop_large_packets_to(&m2);
            // A large value could be compressed to a small packet.
            let key = "k".repeat(10_000);
            m1.put(&key, 10).await.unwrap();
            m2.get(&key).await.unwrap_err();
        },
    );
}

#[test]
fn writes_and_a_restart() {
    let script = async |_: Cluster, [m1, m2, _]: [Member; 3]| {
        for _ in 0..20 {
            m1.write("key").await;
        }
        m2.stop().await;
        m1.write("key").await;
        m2.restart().await;
    };
    for bug in ["entry-lost", "entry-applied-twice"] {
        check_finds(bug, Script::new(), script);
    }
}

#[test]
fn a_lease_that_is_renewed_at_a_new_leader() {
    let bug = "lease-expired-by-old-leader";
    check_finds(bug, Script::new(), async |_, [m1, m2, _]| {
        m1.lead().await;
        let id = m1.grant(3).await.unwrap();
        m2.lead().await;
        for _ in 0..6 {
            m2.renew(&[id]).await.unwrap();
            sleep(SECOND).await;
        }
    });
}

#[test]
fn a_watcher_that_catches_up_through_large_transactions() {
    check_finds("watch-event-lost", Script::new(), async |_, [m1]| {
        let put = |number| {
            let key = format!("key {number}").into();
            Request::RequestPut(PutRequest {
                key,
                ..PutRequest::default()
            })
        };
        for _ in 0..20 {
            m1.apply((0..101).map(put)).await.unwrap();
        }

        let (mut watch, mut events) = (m1.watch(1).await.unwrap(), 0);
        while events < 20 * 101 {
            events += watch.next().await.unwrap().events.len();
        }
    });
}

/// Cuts the power while a write of this kind is on its way to the disk.
async fn lose_power_in_writes(member: &Member, moment: Moment) {
    for _ in 0..8 {
        let writer = member.clone();
        let writes = spawn(async move {
            for number in 0.. {
                if writer
                    .put(&format!("key {}", number % 7), 6000)
                    .await
                    .is_err()
                {
                    return;
                }
            }
        });
        sleep(50 * MILLISECOND).await;
        member.reaches(moment).await;
        sleep(MILLISECOND / 10).await;
        member.lose_power().restart().await;
        writes.await;
        member.count().await;
    }
}

#[test]
fn power_losses_in_wal_writes() {
    check_finds("torn-tail-accepted", Script::new(), async |_, [m1]| {
        lose_power_in_writes(&m1, Moment::WalWrite).await;
    });
}

#[test]
fn power_losses_in_checkpoints() {
    check_finds(
        "page-reused-too-early",
        with_short_log(),
        async |_, [m1]| {
            lose_power_in_writes(&m1, Moment::PageWrite).await;
        },
    );
}

#[test]
fn a_power_loss_while_a_follower_has_applied_more_than_its_wal_holds() {
    check_finds(
        "checkpoint-ahead",
        with_short_log(),
        async |_, [m1, m2, _]| {
            m1.lead().await;
            m2.hang(Hang::WalWrites);
            write_past_the_log(&m1).await;
            sleep(SECOND).await;
            m2.lose_power().release(Hang::WalWrites);
            m2.restart().await;
        },
    );
}

#[test]
fn a_power_loss_before_the_wal_records_a_snapshot() {
    let bug = "snapshot-swapped-early";
    check_finds(bug, with_short_log(), async |cluster, [m1, m2, _]| {
        m1.lead().await;
        m2.isolate();
        m2.reset_link(&m1);
        write_past_the_log(&m1).await;

        m2.hang(Hang::WalWrites);
        cluster.heal();
        timeout(10 * SECOND, m2.reaches(Moment::Installation)).await;
        sleep(100 * MILLISECOND).await;
        m2.lose_power().release(Hang::WalWrites);
        m2.restart().await;
    });
}
