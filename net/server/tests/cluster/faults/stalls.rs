//! Disk stalls that end. While a member serves current reads, its clients must not notice more than with etcd.

use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use tokio::time::timeout;

use super::RECOVERY_TIMEOUT;
use super::volume::Volume;
use crate::members::Plan;
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::under_test_is_reeve;
use reeve_testing::watch::WatchStream;
use reeve_testing::{run, scheduler};

/// Longer than a member needs to notice a stall and to end its streams, with the election timeout below.
const STALL: Duration = Duration::from_secs(14);
const PUT_INTERVAL: Duration = Duration::from_secs(1);

/// Freezes the volume of the first `stalled` members under a light load, and uses the first one. The last member leads.
fn ride_out(test: &str, members: usize, stalled: usize) {
    let _permit = scheduler::shared();
    let Some(volume) = Volume::mount(test) else {
        return;
    };
    let plan = Plan::new(members).without_proxies();
    let mut cluster = plan.start_with(|member, launch| {
        // A stalled member could not follow an election that a busy host causes.
        let launch = launch.argument("--election-timeout=2000");
        if member < stalled {
            launch.data_dir(volume.path().join(member.to_string()))
        } else {
            launch
        }
    });
    cluster.make_leader(members - 1);
    let endpoints = cluster.endpoints();
    let get = |path| Http::connect(&endpoints[0]).request("GET", path, &[], "");
    run(async {
        let mut writer = Client::connect(&endpoints[members - 1]).await;
        let mut client = Client::connect(&endpoints[0]).await;
        client.put(b"busy", b"").await.expect("put failed");
        let create = pb::WatchCreateRequest {
            key: "quiet".into(),
            ..Default::default()
        };
        let mut watch = WatchStream::begin(&mut client, create).await;
        let frozen = volume.freeze();
        let since = Instant::now();
        let is_reported = || get("/metrics").body.contains("\nreeve_server_stalled 1");
        while since.elapsed() < STALL || (under_test_is_reeve() && !is_reported()) {
            assert!(since.elapsed() < RECOVERY_TIMEOUT, "timed out: no stall");
            // Without a quorum of working disks, the put waits.
            let _ = timeout(PUT_INTERVAL, writer.put(b"busy", b"")).await;
            tokio::time::sleep(PUT_INTERVAL).await;
            // etcd's reads can wait for its WAL.
            if under_test_is_reeve() {
                assert_eq!([get("/readyz").status, get("/health").status], [200; 2]);
                let status = client.call::<pb::StatusResponse>(maintenance_methods::STATUS, &());
                assert_eq!(status.await.expect("status failed").errors, [""; 0]);
            }
        }
        drop(frozen);
        writer.put(b"quiet", b"").await.expect("put failed");
        assert_eq!(watch.next().await.response.events.len(), 1);
    });
}

#[test]
fn a_stalled_follower_stays_ready_and_keeps_its_watches() {
    ride_out("a stalled follower", 3, 1);
}

#[test]
fn a_stalled_cluster_stays_ready_and_keeps_its_watches() {
    ride_out("a stalled cluster", 3, 3);
}

#[test]
fn a_stalled_single_member_stays_ready_and_keeps_its_watches() {
    ride_out("a stalled single member", 1, 1);
}
