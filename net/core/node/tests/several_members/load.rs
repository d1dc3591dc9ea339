//! Members whose WAL and checkpoints follow their load, as in the server.

use super::*;
use reeve_node::ProposalRefusal;
use reeve_simulated_disk::{IoOutcome, Request};

const SHORTEST: u64 = 128 << 10;
const LONGEST: u64 = 2 << 20;

fn elastic_cluster() -> Cluster {
    Cluster::configured(3, 0, 1 << 20, LONGEST, |cluster| {
        cluster.shortest_segment = Some(SHORTEST);
        cluster.checkpoint_entries = 1 << 40;
    })
}

fn pass_seconds(cluster: &mut Cluster, seconds: u64) {
    (0..seconds * 1000 / TICK_MS).for_each(|_| cluster.tick());
}

fn wal_bytes(cluster: &Cluster, id: MemberId) -> u64 {
    let device = &cluster.devices[&id];
    let files = device.files().into_iter();
    let segments = files.filter(|path| path.starts_with("/wal"));
    segments
        .map(|path| device.read_file(&path).unwrap().len() as u64)
        .sum()
}

/// The applied index of the newest checkpoint in a copy of the page file.
fn checkpointed_index(cluster: &Cluster, id: MemberId) -> u64 {
    let mut disk = cluster.devices[&id].copy().attach();
    reeve_engine::pages::newest_applied(&mut disk, Path::new("/pages")).unwrap()
}

fn overwrite(cluster: &mut Cluster, times: u64) {
    let leader = cluster.leader().unwrap();
    (0..times).for_each(|number| _ = cluster.put(leader, b"key", &[number as u8; 100]));
}

/// Proposes a put on the leader and retries while it waits for space, as the server does.
fn try_put(cluster: &mut Cluster, value: &[u8]) -> Result<(), ProposalRefusal> {
    let leader = cluster.leader().unwrap();
    let put = Body::Put(Put {
        key: b"large",
        value,
        ..Put::default()
    });
    let (_, command) = cluster.command(leader, &put);
    for _ in 0..5 {
        let outcome = cluster.node(leader).propose(command.clone());
        cluster.settle();
        if outcome != Err(ProposalRefusal::AwaitsRoom) {
            return outcome;
        }
    }
    panic!("the put waits for space forever");
}

fn incompressible(bytes: usize) -> Vec<u8> {
    reeve_tier::Random::new(1).bytes(bytes)
}

#[test]
fn an_idle_member_checkpoints_shrinks_its_wal_and_then_writes_nothing() {
    let mut cluster = elastic_cluster();
    overwrite(&mut cluster, 600);
    assert!(wal_bytes(&cluster, 1) > LONGEST);
    pass_seconds(&mut cluster, 1);
    for id in 1..=3 {
        let applied = cluster.node(id).state().applied_index;
        assert_eq!(checkpointed_index(&cluster, id), applied);
    }
    pass_seconds(&mut cluster, 90);
    let operations = |cluster: &Cluster| [1, 2, 3].map(|id| cluster.devices[&id].operations());
    let before = operations(&cluster);
    pass_seconds(&mut cluster, 400);
    assert_eq!(operations(&cluster), before);
    assert_eq!(
        [1, 2, 3].map(|id| wal_bytes(&cluster, id)),
        [2 * SHORTEST; 3]
    );
}

/// A file backup copies the page file at any moment, and the WAL half a minute later.
#[test]
fn under_a_trickle_a_copy_of_the_page_file_is_recent_and_a_later_wal_continues_it() {
    let mut cluster = elastic_cluster();
    let mut seconds = Vec::new();
    for second in 0..120_usize {
        for _ in 0..1000 / TICK_MS {
            overwrite(&mut cluster, 1);
            cluster.tick();
        }
        let copied = checkpointed_index(&cluster, 1);
        seconds.push((cluster.node(1).state().applied_index, copied));
        let before = |delay: usize| second.checked_sub(delay).map_or((0, 0), |at| seconds[at]);
        assert!(copied >= before(4).0, "second {second}: {seconds:?}");
        let start = cluster.node(1).consensus().start_point().index;
        assert!(start <= before(30).1, "second {second}: {start}");
    }
    assert!(cluster.node(1).consensus().start_point().index > 100);
    seconds.dedup_by_key(|(_, copied)| *copied);
    assert!(seconds.len() <= 36, "{} checkpoints", seconds.len());
}

/// With a member down, the others retain old segments, which no checkpoint can release.
#[test]
fn sparse_writes_share_checkpoints_and_reach_the_page_file_in_five_seconds() {
    for (interval_s, has_member_down) in [(2, false), (10, false), (10, true)] {
        let mut cluster = elastic_cluster();
        let leader = cluster.leader().unwrap();
        if has_member_down {
            cluster.partitioned.insert(cluster.follower());
            overwrite(&mut cluster, 100);
        }

        let mut seconds = Vec::new();
        for second in 0..120 {
            overwrite(&mut cluster, u64::from(second % interval_s == 0));
            let applied = cluster.node(leader).state().applied_index;
            pass_seconds(&mut cluster, 1);
            let copied = checkpointed_index(&cluster, leader);
            seconds.push((applied, copied));
            let old = seconds.iter().rev().nth(4);
            assert!(
                old.is_none_or(|(applied, _)| *applied <= copied),
                "{seconds:?}"
            );
        }

        // Leaving a segment, which holds only 16 such writes here, can cost another checkpoint.
        seconds.dedup_by_key(|(_, copied)| *copied);
        assert!(seconds.len() <= 38, "{interval_s} s: {seconds:?}");
    }
}

/// A single member on whose page file each operation takes `latency_ms`.
fn single_member(latency_ms: u64, adjust_options: fn(&mut NodeOptions)) -> Cluster {
    let cluster = Cluster::configured(1, 0, 1 << 20, LONGEST, |cluster| {
        cluster.shortest_segment = Some(SHORTEST);
        cluster.checkpoint_entries = 1 << 40;
        cluster.adjust_options = adjust_options;
    });
    cluster.devices[&1].set_fault_injector(move |request: &Request<'_>| {
        let is_slow = request.path == Path::new("/pages");
        IoOutcome::after(u64::from(is_slow) * latency_ms * 1_000_000)
    });
    cluster
}

/// Puts `value` 200 times per second. Returns the applied and the checkpointed index after each half second.
fn write_steadily(cluster: &mut Cluster, value: &[u8], seconds: u64) -> Vec<(u64, u64)> {
    let put = Body::Put(Put {
        key: b"key",
        value,
        ..Put::default()
    });
    let mut samples = Vec::new();
    for step in 1..=seconds * 200 {
        cluster.now_ms += 5;
        cluster.propose(1, &put);
        cluster.settle();
        if step.is_multiple_of(100) {
            let applied = cluster.node(1).state().applied_index;
            samples.push((applied, checkpointed_index(cluster, 1)));
        }
    }
    samples
}

fn assert_at_most_five_seconds_old(samples: &[(u64, u64)]) {
    let mut pairs = samples.iter().zip(&samples[10..]);
    let is_fresh = pairs.all(|((applied, _), (_, copied))| applied <= copied);
    assert!(is_fresh, "{samples:?}");
}

#[test]
fn a_busy_member_keeps_its_page_file_five_seconds_old() {
    let mut cluster = single_member(10, |_| {});
    assert_at_most_five_seconds_old(&write_steadily(&mut cluster, b"value", 16));
}

/// At the lowest rate, each of these checkpoints would take over two seconds. Throttling does not count as the disk's time.
#[test]
fn a_throttled_checkpoint_ends_before_the_page_file_is_five_seconds_old() {
    let mut cluster = single_member(0, |options| options.checkpoints.pace = 8 << 10);
    assert_at_most_five_seconds_old(&write_steadily(&mut cluster, &incompressible(5000), 13));
}

/// Each checkpoint takes at least 0.8 s here: its pages, the bitmap, an fsync and the meta page.
#[test]
fn a_busy_member_gives_checkpoints_only_a_tenth_of_a_slow_disk() {
    let mut cluster = single_member(200, |_| {});
    write_steadily(&mut cluster, b"value", 10);

    let mut samples = write_steadily(&mut cluster, b"value", 16);
    samples.dedup_by_key(|(_, copied)| *copied);
    assert!((2..=3).contains(&samples.len()), "{samples:?}");
}

#[test]
fn the_leader_retains_the_entries_that_a_follower_lacks() {
    let mut cluster = elastic_cluster();
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.partitioned.insert(follower);
    overwrite(&mut cluster, 300);
    pass_seconds(&mut cluster, 40);
    cluster.partitioned.clear();
    cluster.wait_for_agreement(&[1, 2, 3]);
    let lines = cluster.reports.iter().chain(&cluster.notices);
    let snapshots: Vec<_> = lines.filter(|line| line.contains("snapshot")).collect();
    assert!(snapshots.is_empty(), "{snapshots:?}");
    pass_seconds(&mut cluster, 30);
    assert_eq!(wal_bytes(&cluster, leader), 2 * SHORTEST);
}

#[test]
fn an_entry_longer_than_the_segments_is_replicated_without_a_retransmission() {
    let mut cluster = elastic_cluster();
    let value = incompressible(900 << 10);
    // No time passes, so no heartbeat could make the leader send the entry again.
    try_put(&mut cluster, &value).unwrap();
    assert!((1..=3).all(|id| cluster.value(id, b"large").as_ref() == Some(&value)));
}

/// Followers get no warning from admission control.
#[test]
fn a_value_larger_than_the_free_space_of_a_small_store_reaches_every_member() {
    let mut cluster = Cluster::with_segments(3, 0, 0, 16 << 20);
    let value = incompressible(10 << 20);
    try_put(&mut cluster, &value).unwrap();
    assert!((1..=3).all(|id| cluster.value(id, b"large").as_ref() == Some(&value)));
}

#[test]
fn a_leader_with_a_full_disk_rejects_an_entry_longer_than_its_segments() {
    let mut cluster = elastic_cluster();
    let leader = cluster.leader().unwrap();
    let device = &cluster.devices[&leader];
    device.set_capacity(device.used());
    let refusal = try_put(&mut cluster, &incompressible(900 << 10));
    assert_eq!(refusal, Err(ProposalRefusal::NoSpace));
    pass_seconds(&mut cluster, 3);
    overwrite(&mut cluster, 1);
}

/// The entry must not reach the WAL, where it would block the records of checkpoints.
#[test]
fn a_follower_with_a_full_disk_does_not_accept_an_entry_longer_than_its_segments() {
    let mut cluster = elastic_cluster();
    let follower = cluster.follower();
    let device = cluster.devices[&follower].clone();
    device.set_capacity(device.used());
    let last = cluster.node(follower).consensus().last_point();
    try_put(&mut cluster, &incompressible(900 << 10)).unwrap();
    pass_seconds(&mut cluster, 3);
    assert_eq!(cluster.node(follower).consensus().last_point(), last);
    device.set_capacity(u64::MAX);
    cluster.wait_for_agreement(&[1, 2, 3]);
}

#[test]
fn a_follower_with_a_full_disk_keeps_up_in_its_two_short_segments() {
    let mut cluster = elastic_cluster();
    let follower = cluster.follower();
    let device = &cluster.devices[&follower];
    device.set_capacity(device.used());
    for _ in 0..30 {
        overwrite(&mut cluster, 20);
        cluster.tick();
    }
    cluster.wait_for_agreement(&[1, 2, 3]);
    assert_eq!(wal_bytes(&cluster, follower), 2 * SHORTEST);
}
