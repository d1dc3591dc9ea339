//! Members that catch up slowly, while the cluster goes on writing.

use super::*;
use reeve_engine::disk::Action;
use reeve_engine::pages::PageSource;
use reeve_node::PageFiles;
use reeve_simulated_disk::{IoOutcome, Request};
use std::cell::Cell;
use std::rc::Rc;

const KIND_PART: u8 = 1;
static VALUE: [u8; 20_000] = [7; 20_000];

/// Page files whose host reports this much free space.
#[derive(Debug)]
pub(super) struct WithFreeSpace(pub(super) SimulatedPageFiles, pub(super) Option<u64>);

impl PageFiles for WithFreeSpace {
    fn path(&self) -> &Path {
        self.0.path()
    }

    fn sizes(&self) -> StoreOptions {
        self.0.sizes()
    }

    fn source(&self, path: &Path) -> std::io::Result<Box<dyn PageSource>> {
        self.0.source(path)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.1
    }
}

/// Three voters, of which `follower` is about to get a snapshot.
pub(super) struct Race {
    pub(super) cluster: Cluster,
    pub(super) leader: MemberId,
    pub(super) follower: MemberId,
}

impl Race {
    pub(super) fn new(values: u32, configure: impl FnOnce(&mut Cluster)) -> Self {
        let cluster = Cluster::configured(3, 0, 0, 256 << 10, |cluster| {
            cluster.checkpoint_log_bytes = 256 << 10;
            cluster.comparison_ticks = 0;
            configure(cluster);
        });
        Race::in_cluster(cluster, values)
    }

    /// Writes `values` that the follower misses.
    fn in_cluster(mut cluster: Cluster, values: u32) -> Self {
        let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
        cluster.partitioned.insert(follower);
        for number in 0..values {
            cluster.put(leader, &number.to_be_bytes(), &VALUE);
        }
        for _ in 0..2 {
            cluster.put(leader, b"checkpoint", b"");
            (0..10).for_each(|_| cluster.tick());
        }
        cluster.partitioned.clear();
        Race {
            cluster,
            leader,
            follower,
        }
    }

    /// A transfer of 15 s, which exceeds all fixed limits.
    fn with_free_space(bytes: u64) -> Self {
        Race::new(30, |cluster| {
            cluster.free_bytes = Some(bytes);
            cluster.adjust_options = |options| {
                options.checkpoints.keep_bytes = 0;
                options.snapshots = SnapshotOptions {
                    part_bytes: 4000,
                    bytes_per_tick: 4000,
                    age_ticks: 50,
                    log_bytes: 0,
                    pinned_bytes: 0,
                    ..SnapshotOptions::default()
                };
            };
        })
    }

    pub(super) fn delay_snapshot_syncs(&self, seconds: u64) {
        self.cluster.devices[&self.follower].set_fault_injector(move |request: &Request<'_>| {
            let is_slow = request.action == Action::Sync && is_snapshot(request);
            IoOutcome::after(u64::from(is_slow) * seconds * 1_000_000_000)
        });
    }

    pub(super) fn lines(&self, phrase: &str) -> Vec<&String> {
        let all = self.cluster.reports.iter().chain(&self.cluster.notices);
        all.filter(|line| line.contains(phrase)).collect()
    }

    /// Calls `each_tick` until `phrase` is logged once more. Returns the number of ticks.
    fn run_until(&mut self, phrase: &str, each_tick: impl Fn(&mut Race)) -> u64 {
        let before = self.lines(phrase).len();
        for ticks in 0..2000 {
            if self.lines(phrase).len() > before {
                return ticks;
            }
            each_tick(self);
            self.cluster.tick();
        }
        panic!("never logged: {phrase}\n{:#?}", self.lines(""));
    }

    /// Fails unless the write completes at once.
    fn write(&mut self) {
        self.cluster.put(self.leader, b"load", &VALUE);
    }

    pub(super) fn assert_first_attempt_succeeded(&mut self) {
        self.cluster
            .wait_for_agreement(&[self.leader, self.follower]);
        assert_eq!(
            self.lines("sending a snapshot").len(),
            1,
            "{:#?}",
            self.lines("")
        );
        assert_eq!(self.cluster.notices, [""; 0]);
        assert_eq!(self.cluster.node(self.leader).catching_up().count(), 0);
    }
}

fn is_snapshot(request: &Request<'_>) -> bool {
    request.path.to_string_lossy().contains("snapshot")
}

#[test]
fn a_slow_receiver_that_the_quorum_needs_installs_its_first_snapshot() {
    let mut race = Race::new(5, |_| {});
    let term = race.cluster.node(race.leader).status().term;
    race.cluster
        .partitioned
        .insert(1 + 2 + 3 - race.leader - race.follower);
    race.delay_snapshot_syncs(12);
    race.cluster.propose(
        race.leader,
        &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 500 }),
    );
    assert!(race.run_until("has caught up", |_| {}) > 240);
    race.assert_first_attempt_succeeded();
    assert_eq!(race.cluster.node(race.leader).status().term, term);
    assert!(race.cluster.node(race.follower).lessor().contains(9));
}

#[test]
fn a_receiver_waits_for_a_leader_that_reads_slowly() {
    let mut race = Race::new(20, |cluster| cluster.cache_bytes = 64 << 10);
    race.cluster.background_load_ms = u64::MAX;
    (0..300).for_each(|_| race.cluster.tick());
    assert!(race.lines("installed").is_empty());
    race.cluster.background_load_ms = 1;
    race.assert_first_attempt_succeeded();
}

#[test]
fn a_receiver_writes_as_it_receives() {
    let mut race = Race::new(600, |cluster| {
        cluster.adjust_options = |options| {
            options.snapshots = SnapshotOptions::default();
            options.snapshots.bytes_per_tick = 1 << 20;
        };
    });
    let written = Rc::new(Cell::new(0));
    let counter = Rc::clone(&written);
    race.cluster.devices[&race.follower].set_fault_injector(move |request: &Request<'_>| {
        if request.action == Action::Write && is_snapshot(request) {
            counter.set(counter.get() + request.length);
        }
        IoOutcome::IMMEDIATE_SUCCESS
    });
    race.cluster.wait_until(|_| written.get() > 4 << 20);
    let status = race.cluster.node(race.leader).catching_up().next().unwrap();
    assert!(status.sent_bytes < 10 << 20, "{status:?}");
    race.assert_first_attempt_succeeded();
}

#[test]
fn the_log_is_retained_and_progress_is_reported_while_there_is_space() {
    let mut race = Race::with_free_space(16 << 20);
    race.run_until("is receiving the snapshot", Race::write);
    let status = race.cluster.node(race.leader).catching_up().next().unwrap();
    assert_eq!((status.member, status.stage), (race.follower, "snapshot"));
    let seconds = race.run_until("has caught up", Race::write) / 10;
    // The estimate includes the unused parts of pages.
    assert!(
        (seconds..=3 * seconds).contains(&status.seconds_left.unwrap()),
        "{status:?}, {seconds} s"
    );
    assert!(race.lines("receiving a snapshot from")[0].contains(" s left"));
    race.assert_first_attempt_succeeded();
}

#[test]
fn the_log_is_retained_through_a_pause_after_the_snapshot() {
    let mut race = Race::new(5, |_| {});
    race.delay_snapshot_syncs(1);
    // The parts are small enough to arrive, but the entries are not.
    race.run_until("sending a snapshot", Race::write);
    race.write();
    race.cluster.loses_large_packets = Some(race.leader);
    race.run_until("has the snapshot", |_| {});
    race.cluster.loses_large_packets = None;
    race.cluster.partitioned.insert(race.follower);
    for _ in 0..2 {
        race.run_until("is receiving the log", Race::write);
    }
    let status = race.cluster.node(race.leader).catching_up().next().unwrap();
    assert_eq!((status.stage, status.seconds_left), ("log", None));
    race.cluster.partitioned.clear();
    race.assert_first_attempt_succeeded();
}

#[test]
fn a_transfer_that_takes_half_of_the_free_space_backs_off_until_writes_stop() {
    let mut race = Race::with_free_space(3 << 20);
    let mut pauses = Vec::new();
    for _ in 0..3 {
        race.run_until("too slow to catch up", Race::write);
        pauses.push(
            race.run_until("sending a snapshot", Race::write)
                .div_ceil(10),
        );
    }
    assert_eq!(pauses, [2, 4, 8]);
    let warning = &race.cluster.notices[0];
    assert!(
        warning.contains("exceed 1.6 MB") && warning.contains("needs at least 0.2 MB/s"),
        "{warning}"
    );
    race.run_until("too slow to catch up", Race::write);
    assert!(race.run_until("sending a snapshot", |_| {}) <= 21);
}

#[test]
fn retried_writes_do_not_abort_a_transfer_that_the_quorum_needs() {
    let mut race = Race::with_free_space(3 << 20);
    let other = 1 + 2 + 3 - race.leader - race.follower;
    race.cluster.partitioned.insert(other);
    let appended = Cell::new(0);
    race.run_until("has the snapshot", |race| {
        let put = Put {
            key: b"retried",
            value: &VALUE,
            ..Put::default()
        };
        let (_, command) = race.cluster.command(race.leader, &Body::Put(put));
        if race.cluster.node(race.leader).propose(command).is_ok() {
            appended.set(appended.get() + VALUE.len());
        }
    });
    assert!(appended.get() > 2 << 20, "the log never exceeded its space");
    assert_eq!(race.lines("sending a snapshot").len(), 1);
}

#[test]
fn a_lagging_peer_gets_the_log_only_while_it_fits_in_the_free_space() {
    for (free_bytes, snapshots) in [(16 << 20, 0), (1 << 20, 1)] {
        let mut race = Race::new(100, |cluster| {
            cluster.shortest_segment = Some(64 << 10);
            cluster.keep_entries = 1 << 20;
            cluster.free_bytes = Some(free_bytes);
        });
        race.cluster
            .wait_for_agreement(&[race.leader, race.follower]);
        assert_eq!(race.lines("sending a snapshot").len(), snapshots);
    }
}

#[test]
fn a_lagging_peer_gets_the_log_while_that_is_much_smaller_than_the_store() {
    for (stored, snapshots) in [(1000_u32, 0), (0, 1)] {
        let mut cluster = Cluster::configured(3, 0, 0, 256 << 10, |cluster| {
            (cluster.range_bytes, cluster.cache_bytes) = (1 << 30, 1 << 30);
            cluster.checkpoint_log_bytes = 256 << 10;
            cluster.shortest_segment = Some(64 << 10);
            cluster.keep_entries = 10;
        });
        let leader = cluster.leader().unwrap();
        for number in 0..stored {
            cluster.put(leader, &(number + 100).to_be_bytes(), &VALUE);
        }
        (0..20).for_each(|_| cluster.tick());

        let mut race = Race::in_cluster(cluster, 60);
        race.cluster
            .wait_for_agreement(&[race.leader, race.follower]);
        assert_eq!(race.lines("sending a snapshot").len(), snapshots);
    }
}

#[test]
fn a_leader_whose_disk_fills_up_releases_the_log() {
    let mut race = Race::with_free_space(1 << 30);
    race.run_until("is receiving the snapshot", Race::write);
    let device = &race.cluster.devices[&race.leader];
    device.set_capacity(device.used());
    race.run_until("no disk space to retain the log", Race::write);
}

#[test]
fn a_transfer_without_progress_ends_and_both_members_log_why() {
    let mut race = Race::with_free_space(1 << 30);
    race.delay_snapshot_syncs(3600);
    race.run_until("aborted: it has stopped making progress", |_| {});
    race.run_until("aborted: the leader sends another one", |_| {});

    let mut race = Race::new(5, |_| {});
    race.delay_snapshot_syncs(1);
    race.run_until("sending a snapshot", |_| {});
    race.cluster.drop_filters.insert((race.leader, KIND_PART));
    race.run_until("aborted: the leader has stopped sending it", |_| {});
    assert_eq!(race.lines("abandoned the transfer").len(), 1);
}
