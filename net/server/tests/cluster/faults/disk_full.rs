//! One member's disk fills up. The others keep serving, no acknowledged write is lost, and the member catches up once space is
//! free.

use crate::history::assert_consistent;
use crate::members::{Plan, name};
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::random::incompressible;
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{notice, run, scheduler};

use super::{assert_writes, start_workload};

const MEGABYTES: u64 = 500;
/// Free megabytes after the members have started.
const FREE_MEGABYTES: u64 = 96;
const VALUE_BYTES: usize = 256 << 10;
/// Every `SAMPLE_STEP`th value is read back from each member. The key count covers all values.
const SAMPLE_STEP: usize = 23;
/// The maximum number of attempted puts of large values before the test gives up.
const ATTEMPTS: u64 = 4 * FREE_MEGABYTES * (1 << 20) / VALUE_BYTES as u64;

/// Writes large values through the other members until more has been acknowledged than the small disk can hold.
async fn overfill(endpoints: &[String], member: usize) -> u64 {
    let value = incompressible(VALUE_BYTES);
    let target_count = FREE_MEGABYTES * (1 << 20) / VALUE_BYTES as u64 + 100;
    let mut written = 0;
    for attempt in 0..ATTEMPTS {
        let via_member = (member + 1 + attempt as usize % 2) % 3;
        let Ok(mut client) =
            Client::try_connect(&endpoints[via_member], super::RECOVERY_TIMEOUT).await
        else {
            continue;
        };
        while written < target_count {
            let key = format!("large {written}");
            if client.put(key.as_bytes(), &value).await.is_err() {
                break;
            }
            written += 1;
        }
        if written == target_count {
            return written;
        }
    }
    panic!("only {written} of {target_count} large values were acknowledged");
}

fn fill_one_disk(test: &str, of_leader: bool) {
    let Some(disk) = SmallDisk::mount(test, MEGABYTES) else {
        return;
    };
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start_with(|member, launch| match member {
        0 => launch.data_dir(disk.path().join("data")),
        _ => launch,
    });
    // The first member has the small disk, so make it the leader or a follower as required.
    cluster.make_leader(usize::from(!of_leader));
    disk.fill_until_free(FREE_MEGABYTES);
    let written = run(overfill(&cluster.endpoints(), 0));
    let workload = start_workload(&cluster, &mut random);
    assert_writes(&workload, &mut cluster, "with one full disk");
    let is_running = cluster.members[0].is_running();
    notice(&format!(
        "{test}: {written} large values acknowledged, {} {}",
        name(0),
        if is_running {
            "is running"
        } else {
            "has exited"
        }
    ));
    disk.grow();
    if is_running {
        cluster.kill(0);
    }
    cluster.restart(0);
    assert_writes(&workload, &mut cluster, "with free space again");
    let history = workload.finish();
    run(large_values_are_everywhere(&cluster.endpoints(), written));
    assert_consistent(test, &history, &cluster);
}

async fn large_values_are_everywhere(endpoints: &[String], written: u64) {
    for endpoint in endpoints {
        let mut client = Client::connect(endpoint).await;
        let count = client
            .count(b"large ", b"large!")
            .await
            .expect("count failed");
        assert_eq!(count, written as i64, "on {endpoint}");
        for number in (0..written).step_by(SAMPLE_STEP) {
            let key = format!("large {number}");
            let response = client.get(key.as_bytes()).await.expect("read failed");
            let length = response.kvs.first().map(|pair| pair.value.len());
            assert_eq!(length, Some(VALUE_BYTES), "{key} on {endpoint}");
        }
    }
}

#[test]
fn a_followers_disk_fills_up() {
    reeve_testing::tier::require!(Release);
    let _permit = scheduler::exclusive();
    fill_one_disk("a_followers_disk_fills_up", false);
}

#[test]
fn the_leaders_disk_fills_up() {
    let _permit = scheduler::exclusive();
    fill_one_disk("the_leaders_disk_fills_up", true);
}
