//! Tests of retention and merging, with simulated clocks and a bucket that misbehaves.

use super::block::{Block, BlockReader, Header};
use super::cleanup::Cleanup;
use super::name::{ArchiveFile, Kind};
use super::retention::Now;
use super::storage::Storage;
use super::*;
use crate::Recipients;
use crate::storage::{PARALLEL_FILES, READ_BYTES};
use reeve_testing::s3_mock::{Mock, error};
use std::time::{Duration, Instant};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// The time at which the tests' first history starts, in seconds.
const START: i64 = 1000 * DAY;

fn history(cluster: u64, second: i64) -> HistoryId {
    HistoryId {
        started_ms: (START + second) * 1000,
        cluster_id: 7,
        identity: cluster,
    }
}

fn at(index: u64, second: i64) -> Position {
    Position {
        index,
        digest: index,
        revision: index as i64,
        time_ms: (START + second) * 1000,
    }
}

struct Fixture {
    mock: Mock,
    storage: Storage,
    cleanup: Cleanup,
    started: Instant,
    current: HistoryId,
    retention: i64,
}

impl Fixture {
    async fn new(retention: i64) -> Self {
        let mock = Mock::start();
        Fixture {
            storage: Storage::in_mock(&mock).await,
            mock,
            cleanup: Cleanup::new(None),
            started: Instant::now(),
            current: history(7, 0),
            retention,
        }
    }

    fn put(&self, file: ArchiveFile, headers: &[Header], contents: &[u8]) -> String {
        let encode = |header: &Header| Block::encode(*header, contents, &Recipients::default());
        let blocks: Vec<_> = headers
            .iter()
            .map(|header| encode(header).unwrap().bytes)
            .collect();
        self.mock
            .state()
            .objects
            .insert(file.to_string(), blocks.concat());
        file.to_string()
    }

    /// Stores a snapshot of two blocks.
    fn snapshot(&self, history: HistoryId, end: Position) -> String {
        let file = ArchiveFile::new(history, Kind::Snapshot, 0, end);
        self.put(file, &[Header::of_snapshot(history, end, 8); 2], b"data")
    }

    fn changes(&self, history: HistoryId, start: Position, end: Position) -> String {
        let file = ArchiveFile::new(history, Kind::Changes, start.index, end);
        self.put(file, &[Header::of_changes(history, start, end)], b"data")
    }

    /// Stores a snapshot at each of these seconds, from this index on, and the changes between them.
    fn write(&self, history: HistoryId, first_index: u64, seconds: &[i64]) -> Vec<String> {
        let points = (first_index..)
            .zip(seconds)
            .map(|(index, second)| at(index, *second));
        let points: Vec<Position> = points.collect();
        for pair in points.windows(2) {
            self.changes(history, pair[0], pair[1]);
        }
        points
            .iter()
            .map(|end| self.snapshot(history, *end))
            .collect()
    }

    /// Stores a file of changes every half second.
    fn write_small_files(&self, count: u64) {
        for index in 1..=count {
            self.changes(
                self.current,
                at(index, index as i64 / 2),
                at(index + 1, (index as i64 + 1) / 2),
            );
        }
    }

    async fn catalog(&self) -> Catalog {
        Catalog::new(self.storage.list().await.unwrap())
    }

    /// Runs the cleanup when both wall clocks show `second` and the process has run for `uptime` seconds.
    async fn run(&self, second: i64, uptime: i64) -> Result<(), ArchiveError> {
        let now = Now {
            history: self.current,
            cluster_ms: (START + second) * 1000,
            local_ms: (START + second) * 1000,
            instant: self.started + Duration::from_secs(uptime as u64),
        };
        let retention = Duration::from_secs(self.retention as u64);
        self.cleanup
            .run(&self.storage, &self.catalog().await, now, retention)
            .await
    }

    /// Runs the cleanup, and returns the revisions that can still be restored.
    async fn ranges_after(&self, second: i64, uptime: i64) -> Vec<(i64, i64)> {
        self.run(second, uptime).await.unwrap();
        let catalog = self.catalog().await;
        let ranges = catalog.histories.iter().flat_map(History::ranges);
        ranges
            .map(|(first, last)| (first.revision, last.revision))
            .collect()
    }

    async fn is_broken(&self) -> bool {
        self.cleanup
            .is_broken(self.catalog().await.history(self.current).unwrap())
    }

    fn cut_in_half(&self, name: &str) {
        let mut state = self.mock.state();
        let bytes = state.objects.get_mut(name).unwrap();
        bytes.truncate(bytes.len() / 2);
    }
}

fn every_six_hours(days: i64) -> Vec<i64> {
    (0..=4 * days).map(|number| number * 6 * HOUR).collect()
}

#[tokio::test]
async fn retention_keeps_what_a_restore_to_the_cutoff_needs() {
    let fixture = Fixture::new(DAY).await;
    fixture.write(fixture.current, 1, &every_six_hours(3));
    // After a start, files stay up to 13 hours longer than the retention requires.
    assert_eq!(fixture.ranges_after(3 * DAY, 0).await, [(6, 13)]);
    assert_eq!(
        fixture.ranges_after(3 * DAY + 13 * HOUR, 13 * HOUR).await,
        [(9, 13)]
    );
    assert_eq!(fixture.ranges_after(4 * DAY, DAY).await, [(13, 13)]);
}

#[tokio::test]
async fn a_clock_step_deletes_nothing() {
    for step in [HOUR, 6 * HOUR, 30 * DAY, 3650 * DAY] {
        let mut fixture = Fixture::new(HOUR / 2).await;
        fixture.write(fixture.current, 1, &[0, 10, 20]);
        assert_eq!(fixture.ranges_after(20, 0).await, [(1, 3)]);
        assert_eq!(fixture.ranges_after(20 + step, 10).await, [(1, 3)]);
        // The clock stays ahead, and the archiver restarts.
        fixture.write(fixture.current, 3, &[20, 30 + step, 40 + step]);
        fixture.cleanup = Cleanup::new(None);
        assert_eq!(fixture.ranges_after(50 + step, 30).await, [(1, 5)]);
        assert_eq!(fixture.ranges_after(HOUR + step, HOUR).await, [(5, 5)]);

        // One snapshot was taken while the clock was behind.
        let fixture = Fixture::new(HOUR / 2).await;
        fixture.write(fixture.current, 1, &[0, 10 - step.min(900 * DAY), 20]);
        assert_eq!(fixture.ranges_after(20, 0).await, [(1, 3)]);
    }
}

#[tokio::test]
async fn the_last_intact_snapshot_stays_and_a_corrupt_one_is_replaced() {
    let fixture = Fixture::new(HOUR).await;
    let snapshots = fixture.write(fixture.current, 1, &[0, 10, 20]);
    fixture.run(20, 0).await.unwrap();
    // This removes exactly the second block.
    fixture.cut_in_half(&snapshots[2]);
    assert_eq!(fixture.ranges_after(2 * HOUR, 2 * HOUR).await, [(1, 3)]);
    assert_eq!(fixture.ranges_after(2 * HOUR, 2 * HOUR).await, [(2, 3)]);
    assert!(fixture.is_broken().await);

    let replacement = fixture.snapshot(fixture.current, at(3, 20));
    assert!(!fixture.is_broken().await);
    assert_eq!(fixture.ranges_after(4 * HOUR, 4 * HOUR).await, [(3, 3)]);
    assert!(!fixture.mock.state().objects.contains_key(&snapshots[2]));

    // Nothing expires on an idle cluster, but its snapshot is read back.
    fixture.cut_in_half(&replacement);
    fixture.run(11 * HOUR, 11 * HOUR).await.unwrap();
    assert!(fixture.is_broken().await);
}

#[tokio::test]
async fn only_earlier_states_of_the_same_cluster_expire() {
    let mut fixture = Fixture::new(HOUR).await;
    fixture.current = history(7, 300);
    fixture.write(history(7, 0), 1, &[0, 1]);
    fixture.write(history(8, 100), 3, &[100, 101, 102]);
    fixture.write(history(7, 200), 90, &[200, 201]);
    fixture.changes(fixture.current, at(10, 300), at(10, 301));
    let all = [(1, 2), (3, 5), (90, 91)];
    assert_eq!(fixture.ranges_after(400, 0).await, all);
    // The current history has no snapshot yet, as in a full destination. The last state that can be restored stays.
    assert_eq!(fixture.ranges_after(DAY, DAY).await, [(3, 5), (91, 91)]);
    fixture.snapshot(fixture.current, at(10, 301));
    assert_eq!(
        fixture.ranges_after(DAY, DAY).await,
        [(3, 5), (91, 91), (10, 10)]
    );
    assert_eq!(fixture.catalog().await.histories[0].size().0, 5);
}

#[tokio::test]
async fn changes_without_a_snapshot_expire_except_for_the_last_file() {
    let mut fixture = Fixture::new(HOUR).await;
    fixture.write(history(7, 0), 1, &[0, 1]);
    fixture.current = history(7, DAY);
    for day in 1..4 {
        let index = 10 + day as u64;
        fixture.changes(
            fixture.current,
            at(index, day * DAY),
            at(index + 1, (day + 1) * DAY),
        );
    }
    for (uptime, files) in [(0, 3), (HOUR, 1)] {
        fixture.run(9 * DAY, uptime).await.unwrap();
        assert_eq!(fixture.catalog().await.histories[1].size().0, files);
    }
    assert_eq!(fixture.ranges_after(9 * DAY, DAY).await, [(2, 2)]);
}

#[tokio::test]
async fn refused_deletes_stop_merging_until_they_work_again() {
    let fixture = Fixture::new(DAY).await;
    fixture.write_small_files(59);
    fixture.mock.state().refuses_deletes = true;
    for uptime in (0..600).step_by(10) {
        let refused = fixture.run(30, uptime).await.unwrap_err().to_string();
        assert!(refused.contains("The archive grows"), "{refused}");
    }
    // Each of the three periods that have passed was merged at most once, and then their three results.
    assert!(
        fixture.mock.count("PUT") <= 4,
        "{}",
        fixture.mock.count("PUT")
    );
    fixture.mock.state().refuses_deletes = false;
    for _ in 0..2 {
        fixture.run(600, 600).await.unwrap();
    }
    assert_eq!(fixture.mock.state().objects.len(), 1);
}

#[tokio::test]
async fn one_undeletable_file_does_not_stop_merging() {
    let fixture = Fixture::new(DAY).await;
    fixture.write_small_files(59);
    let held = fixture.mock.state().objects.keys().next().unwrap().clone();
    fixture.mock.inject(move |request| {
        error(403, "AccessDenied")
            .filter(|_| request.method == "DELETE" && request.path.ends_with(&held))
    });
    for uptime in [0, 10, 20] {
        fixture.run(40, uptime).await.unwrap_err();
    }
    assert_eq!(fixture.mock.state().objects.len(), 5);
}

#[tokio::test]
async fn a_slow_bucket_gets_a_bounded_number_of_parallel_requests() {
    let fixture = Fixture::new(DAY).await;
    fixture.write_small_files(40);
    fixture.mock.state().delay = Duration::from_millis(100);
    fixture.run(600, 0).await.unwrap();
    let state = fixture.mock.state();
    assert_eq!(state.objects.len(), 1);
    assert!(
        (2..=PARALLEL_FILES).contains(&state.max_concurrent),
        "{}",
        state.max_concurrent
    );
}

#[tokio::test]
async fn a_merge_that_is_stored_wrongly_deletes_nothing() {
    let fixture = Fixture::new(DAY).await;
    fixture.write_small_files(5);
    let before = fixture.mock.state().objects.clone();
    fixture.mock.inject(|request| request.body.pop().and(None));
    fixture.run(600, 0).await.unwrap();
    assert_eq!(fixture.mock.count("PUT"), 1);
    assert_eq!(fixture.mock.state().objects, before);
}

#[tokio::test]
async fn a_block_that_is_larger_than_a_response_is_read() {
    let fixture = Fixture::new(DAY).await;
    // Hashes do not compress.
    let hash = |number: u64| twox_hash::XxHash3_64::oneshot(&number.to_le_bytes()).to_le_bytes();
    let contents: Vec<[u8; 8]> = (0..(3 * READ_BYTES + 4096) / 8).map(hash).collect();
    let (history, start, end) = (fixture.current, at(1, 0), at(2, 1));
    let file = ArchiveFile::new(history, Kind::Changes, 1, end);
    fixture.put(
        file,
        &[Header::of_changes(history, start, end)],
        contents.as_flattened(),
    );
    let listed = fixture.catalog().await.histories[0].changes[0];
    assert!(listed.bytes > 3 * READ_BYTES);
    let block = BlockReader::new(&fixture.storage, listed)
        .next()
        .await
        .unwrap()
        .unwrap();
    assert!(block.contents(&crate::Identities::default()).unwrap() == contents.as_flattened());
}
