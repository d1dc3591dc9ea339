//! Snapshots over a connection that keeps its order, as TCP does, and that can be slow, stall or be replaced.

use super::catch_up::Race;
use super::*;

const KIND_PROBE_REPORT: u8 = 3;
const PROBE_SEQUENCE: u64 = u64::MAX;

/// A transfer whose parts wait in the leader's queue until the test moves them.
struct Link {
    race: Race,
    /// How often each part has reached the receiver, by sequence number.
    arrivals: BTreeMap<u64, u32>,
}

impl Link {
    fn new(values: u32, adjust_options: fn(&mut NodeOptions)) -> Self {
        let mut race = Race::new(values, |cluster| cluster.adjust_options = adjust_options);
        race.cluster.bulk_queue = Some(VecDeque::new());
        let arrivals = BTreeMap::new();
        Link { race, arrivals }
    }

    /// About 100 parts, of which 20 fit in the window.
    fn with_small_parts() -> Self {
        Link::new(20, |options| {
            options.snapshots = SnapshotOptions {
                part_bytes: 4000,
                window_bytes: 80_000,
                ..SnapshotOptions::default()
            };
        })
    }

    fn queue(&mut self) -> &mut VecDeque<(MemberId, NodeMessage)> {
        self.race.cluster.bulk_queue.as_mut().unwrap()
    }

    /// Delivers up to this many parts, and the probes between them. Then lets `ticks` pass.
    fn carry(&mut self, mut parts: usize, ticks: u32) {
        while parts > 0
            && let Some((from, message)) = self.queue().pop_front()
        {
            let sequence = u64::from_le_bytes(*message.bytes[28..].first_chunk().unwrap());
            // The first part is small, and is repeated until it is acknowledged.
            if sequence != PROBE_SEQUENCE && sequence != 0 {
                *self.arrivals.entry(sequence).or_default() += 1;
                parts -= 1;
            }
            self.race.cluster.deliver_node_message(from, &message);
        }
        (0..ticks).for_each(|_| self.race.cluster.tick());
    }

    fn carry_until(&mut self, parts: usize) {
        for _ in 0..1000 {
            if self.arrivals.len() >= parts {
                return;
            }
            self.carry(1, 1);
        }
        panic!("the transfer has stalled");
    }

    /// Completes the transfer at one part per `ticks`. Returns the number of duplicates that the receiver got.
    fn finish(mut self, ticks: u32) -> u32 {
        for _ in 0..1000 {
            if !self.race.lines("has the snapshot").is_empty() {
                break;
            }
            self.carry(1, ticks);
        }
        self.race.assert_first_attempt_succeeded();
        assert!(self.arrivals.len() > 100);
        self.arrivals.values().map(|count| count - 1).sum()
    }
}

#[test]
fn a_slow_link_with_a_dropout_carries_each_part_once() {
    let mut link = Link::with_small_parts();
    link.carry_until(10);
    link.carry(0, 50);
    // Each part takes longer than the sender waits before it probes.
    assert_eq!(link.finish(7), 0);
}

#[test]
fn parts_that_wait_for_the_receivers_disk_are_not_resent() {
    let link = Link::with_small_parts();
    link.race.delay_snapshot_syncs(6);
    assert_eq!(link.finish(1), 0);
}

#[test]
fn the_parts_of_a_replaced_connection_are_resent() {
    let mut link = Link::with_small_parts();
    link.carry_until(10);

    // For 3 s, the host drops the messages and reports that.
    let (leader, follower) = (link.race.leader, link.race.follower);
    for _ in 0..30 {
        if link.queue().drain(..).count() > 0 {
            link.race.cluster.node(leader).peer_unreachable(follower);
        }
        link.carry(0, 1);
    }
    assert_eq!(link.finish(1), 0);
}

#[test]
fn a_part_that_is_lost_without_notice_is_resent_once() {
    let mut link = Link::with_small_parts();
    link.carry_until(10);
    link.queue().remove(5).unwrap();
    // Several probes are queued before the first one gets its report.
    link.carry(0, 30);
    assert_eq!(link.finish(2), 0);
}

/// The host also reports the loss of the peer's other connection.
#[test]
fn a_report_of_lost_messages_resends_no_part_that_is_on_its_way() {
    let mut link = Link::with_small_parts();
    link.carry_until(10);
    let (leader, follower) = (link.race.leader, link.race.follower);
    link.race.cluster.node(leader).peer_unreachable(follower);
    link.carry(0, 30);
    assert_eq!(link.finish(1), 0);
}

#[test]
fn the_window_is_as_large_as_the_receiver_allows() {
    for (are_reports_lost, window) in [(false, 5 << 20), (true, 3584 << 10)] {
        let mut link = Link::new(300, |options| {
            options.snapshots = SnapshotOptions::default().with_memory(Some(320 << 20));
        });
        if are_reports_lost {
            let reports = (link.race.follower, KIND_PROBE_REPORT);
            link.race.cluster.drop_filters.insert(reports);
        }
        link.carry_until(1);
        link.carry(0, 3);
        let queued: usize = link.queue().iter().map(|(_, part)| part.bytes.len()).sum();
        assert!(
            (window..window + (66 << 10)).contains(&queued),
            "{window}: {queued}"
        );
    }
}
