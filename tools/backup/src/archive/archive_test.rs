//! Tests of merging, retention and the choice of a history.

use super::block::{Block, Header};
use super::change::{Changes, key_changes_hash};
use super::name::{ArchiveFile, Kind};
use super::*;
use crate::{Job, Options, Recipients};
use prost::Message as _;
use reeve_api::journalpb::Entry;
use reeve_api::mvccpb::{Event, KeyValue};
use std::path::Path;
use std::time::Duration;

const HISTORY: HistoryId = HistoryId {
    started_ms: 1000,
    cluster_id: 7,
    identity: 0,
};

/// In these tests, entry N makes revision N at second N.
fn position(index: u64) -> Position {
    Position {
        index,
        digest: index,
        revision: index as i64,
        time_ms: index as i64 * 1000,
    }
}

fn change(index: u64) -> Change {
    let Position {
        revision, time_ms, ..
    } = position(index);
    let kv = KeyValue {
        key: index.to_string().into(),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        ..KeyValue::default()
    };
    let events = vec![Event {
        kv: Some(kv),
        ..Event::default()
    }];
    let key_changes_hash = key_changes_hash(&events).unwrap();
    Change {
        entry: Entry {
            index,
            revision,
            time_ms,
            key_changes_hash,
            ..Entry::default()
        },
        events,
    }
}

async fn writer(directory: &Path) -> Writer {
    writer_with_keys(directory, Recipients::default()).await
}

async fn writer_with_keys(directory: &Path, recipients: Recipients) -> Writer {
    let options = Options {
        place: directory.to_str().unwrap().to_owned(),
        every: None,
        keep: None,
        s3_endpoint: None,
        s3_region: String::new(),
        work_dir: None,
        allow_stale: false,
    };
    Writer::open(
        &options,
        Job {
            recipients,
            ..Job::default()
        },
    )
    .await
    .unwrap()
}

async fn store(writer: &Writer, start: Position, end: Position, changes: Vec<Change>) {
    writer
        .append(
            Tail {
                history: HISTORY,
                position: start,
            },
            end,
            changes,
            None,
        )
        .unwrap();
    writer.store_next().await.unwrap();
}

async fn store_range(writer: &Writer, after: u64, last: u64) {
    store(
        writer,
        position(after),
        position(last),
        (after + 1..=last).map(change).collect(),
    )
    .await;
}

async fn merge(writer: &Writer, catalog: &Catalog) {
    let now = Tail {
        history: HISTORY,
        position: position(1000),
    };
    writer
        .merge_and_expire(catalog, now, Duration::MAX)
        .await
        .unwrap();
}

async fn indexes(mut reader: ChangeReader<'_>) -> Result<Vec<u64>, ArchiveError> {
    let mut indexes = Vec::new();
    while let Some(changes) = reader.next().await? {
        indexes.extend(changes.iter().map(|change| change.entry.index));
    }
    Ok(indexes)
}

async fn open(directory: &Path) -> Archive {
    Archive::open(directory.to_str().unwrap(), &ReadOptions::default())
        .await
        .unwrap()
}

#[tokio::test]
async fn overlapping_files_are_read_once_even_while_they_are_merged() {
    let directory = tempfile::tempdir().unwrap();
    let (writer, archive) = (writer(directory.path()).await, open(directory.path()).await);
    for (after, last) in [(1, 4), (4, 9), (9, 30), (2, 6), (6, 8), (8, 25)] {
        store_range(&writer, after, last).await;
    }
    let idle = Position {
        time_ms: 40_000,
        ..position(30)
    };
    store(&writer, position(30), idle, Vec::new()).await;
    let before = archive.catalog().await.unwrap();
    let reader = || {
        archive
            .changes_since(&before.histories[0], 0, Target::Latest)
            .unwrap()
    };
    assert_eq!(indexes(reader()).await.unwrap(), Vec::from_iter(2..=30));

    merge(&writer, &before).await;
    // A second archiver works from the same listing.
    merge(&writer, &before).await;
    let after = archive.catalog().await.unwrap();
    assert_eq!(
        (after.histories[0].size().0, after.histories[0].end),
        (1, idle)
    );
    assert_eq!(indexes(reader()).await.unwrap(), Vec::from_iter(2..=30));
}

#[tokio::test]
async fn an_idle_period_that_was_overestimated_hides_no_change() {
    let directory = tempfile::tempdir().unwrap();
    let (writer, archive) = (writer(directory.path()).await, open(directory.path()).await);
    let idle = Position {
        time_ms: 60_000,
        ..position(2)
    };
    store(&writer, position(1), idle, vec![change(2)]).await;
    store(&writer, idle, position(5), (3..=5).map(change).collect()).await;
    let catalog = archive.catalog().await.unwrap();
    let reader = archive.changes_since(&catalog.histories[0], 0, Target::Time(4500));
    assert_eq!(indexes(reader.unwrap()).await.unwrap(), [2, 3, 4]);
}

#[tokio::test]
async fn a_corrupt_file_matters_only_if_no_other_has_its_changes() {
    let directory = tempfile::tempdir().unwrap();
    let (writer, archive) = (writer(directory.path()).await, open(directory.path()).await);
    for (after, last) in [(1, 3), (3, 9), (2, 6), (6, 9)] {
        store_range(&writer, after, last).await;
    }
    let history = archive.catalog().await.unwrap().histories.remove(0);
    let reader = || archive.changes_since(&history, 0, Target::Latest).unwrap();
    let corrupt = |after_index| {
        let file = history
            .changes
            .iter()
            .find(|file| file.after_index == after_index)
            .unwrap();
        std::fs::write(directory.path().join(file.to_string()), "corrupt").unwrap();
    };
    corrupt(3);
    assert_eq!(indexes(reader()).await.unwrap(), Vec::from_iter(2..=9));
    let mut strict = reader();
    strict.is_strict = true;
    indexes(strict).await.unwrap_err();
    corrupt(6);
    let error = indexes(reader()).await.unwrap_err().to_string();
    assert!(error.ends_with("(--to-revision=6)"), "{error}");
}

#[tokio::test]
async fn a_change_that_differs_from_the_clusters_hash_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (writer, archive) = (writer(directory.path()).await, open(directory.path()).await);
    store_range(&writer, 1, 2).await;
    let mut altered = change(3);
    altered.events[0].kv.as_mut().unwrap().value = "other".into();
    store(&writer, position(2), position(3), vec![altered]).await;
    let catalog = archive.catalog().await.unwrap();
    let reader = archive
        .changes_since(&catalog.histories[0], 0, Target::Latest)
        .unwrap();
    let error = indexes(reader).await.unwrap_err().to_string();
    assert!(
        error.contains("revision 3 does not match the cluster's hash"),
        "{error}"
    );
    assert!(error.ends_with("(--to-revision=2)"), "{error}");
}

#[tokio::test]
async fn merging_leaves_a_corrupt_file_in_place_and_asks_for_a_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let writer = writer(directory.path()).await;
    for index in 1..6 {
        store_range(&writer, index, index + 1).await;
    }
    let corrupt = writer.catalog().await.unwrap().histories[0].changes[2];
    std::fs::write(directory.path().join(corrupt.to_string()), "").unwrap();
    for _ in 0..2 {
        merge(&writer, &writer.catalog().await.unwrap()).await;
    }
    let catalog = writer.catalog().await.unwrap();
    let ranges: Vec<_> = catalog.histories[0]
        .changes
        .iter()
        .map(|file| (file.after_index, file.end.index))
        .collect();
    assert_eq!(ranges, [(1, 3), (3, 4), (4, 6)]);
    let mut with_snapshot = catalog.histories[0].clone();
    with_snapshot
        .snapshots
        .push(ArchiveFile::new(HISTORY, Kind::Snapshot, 0, position(1)));
    assert!(writer.intact_snapshot(&with_snapshot).is_none());
}

#[tokio::test]
#[allow(deprecated, reason = "age-keygen generates X25519 keys by default")]
async fn a_snapshot_is_due_once_after_an_archiver_with_other_keys_has_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let with_new_key = async || {
        let key = age::x25519::Identity::generate().to_public().to_string();
        writer_with_keys(directory.path(), Recipients::parse(&[key]).unwrap()).await
    };
    let (old, new) = (with_new_key().await, with_new_key().await);
    let is_due_after_merging = async || {
        merge(&new, &new.catalog().await.unwrap()).await;
        new.take_end_of_other_keys(std::time::Instant::now() + Duration::from_secs(60))
    };
    store_range(&old, 1, 2).await;
    store_range(&new, 2, 3).await;
    assert!(
        !is_due_after_merging().await,
        "the blocks from before its start"
    );
    let start = std::time::Instant::now();
    store_range(&old, 3, 4).await;
    merge(&new, &new.catalog().await.unwrap()).await;
    assert!(
        !new.take_end_of_other_keys(start),
        "the other archiver may still run"
    );
    assert!(is_due_after_merging().await);
    store_range(&new, 4, 5).await;
    assert!(
        !is_due_after_merging().await,
        "the same blocks, merged again"
    );
}

/// The names of a history with a snapshot at each of these indexes, and changes between them. `shift` is added to its seconds.
fn listing(cluster_id: u64, indexes: &[u64], shift: i64) -> (HistoryId, Vec<(String, u64)>) {
    let at = |index| Position {
        time_ms: position(index).time_ms + shift * 1000,
        ..position(index)
    };
    let history = HistoryId {
        started_ms: at(indexes[0]).time_ms,
        cluster_id,
        identity: 0,
    };
    let snapshots = indexes
        .iter()
        .map(|index| ArchiveFile::new(history, Kind::Snapshot, 0, at(*index)));
    let changes = indexes
        .windows(2)
        .map(|pair| ArchiveFile::new(history, Kind::Changes, pair[0], at(pair[1])));
    (
        history,
        snapshots
            .chain(changes)
            .map(|file| (file.to_string(), 1))
            .collect(),
    )
}

#[test]
fn a_point_in_two_histories_must_be_chosen() {
    let (first, original) = listing(7, &[10, 50], 0);
    let (second, restored) = listing(7, &[30, 60], 100);
    let catalog = Catalog::new([original.clone(), restored].concat());
    let select =
        |target, wanted: Option<&str>| catalog.select(target, wanted).map(|history| history.id);
    assert!(matches!(
        select(Target::Latest, None),
        Err(ArchiveError::Ambiguous { .. })
    ));
    let wanted = second.to_string();
    assert_eq!(select(Target::Revision(55), Some(&wanted)).unwrap(), second);
    assert_eq!(select(Target::Time(40_000), None).unwrap(), first);
    // The second cluster may have lost the files of revision 20, and the first may have reached 55 without archiving it.
    for revision in [20, 40, 55] {
        assert!(matches!(
            select(Target::Revision(revision), None),
            Err(ArchiveError::Ambiguous { .. })
        ));
    }
    assert_eq!(
        select(Target::Revision(40), Some(&first.to_string())).unwrap(),
        first
    );
    assert!(matches!(
        select(Target::Time(70_000), None),
        Err(ArchiveError::OutOfRange { .. })
    ));

    let two_clusters = Catalog::new([original, listing(8, &[20, 40], 0).1].concat());
    assert!(matches!(
        two_clusters.select(Target::Latest, None),
        Err(ArchiveError::Ambiguous { .. })
    ));
}

#[test]
fn a_point_beyond_one_cluster_does_not_select_another_that_ran_with_it() {
    let (staging, names) = listing(8, &[5, 70], 0);
    let catalog = Catalog::new([listing(7, &[10, 50], 0).1, names].concat());
    for target in [
        Target::Time(51_000),
        Target::Revision(51),
        Target::Revision(9),
    ] {
        assert!(matches!(
            catalog.select(target, None),
            Err(ArchiveError::Ambiguous { .. })
        ));
        let selected = catalog.select(target, Some(&staging.to_string()));
        assert_eq!(selected.unwrap().id, staging);
    }
}

#[test]
fn histories_without_an_identity_belong_together_only_if_they_continue_each_other() {
    let lineages = |later: &[u64], shift| {
        let names = [listing(7, &[10, 50], 0).1, listing(7, later, shift).1];
        Catalog::new(names.concat()).current().len()
    };
    assert_eq!(lineages(&[55, 60], 0), 1, "after a gap");
    assert_eq!(lineages(&[11, 60], 0), 1, "two archivers");
    assert_eq!(lineages(&[1, 60], 100), 2, "after a wipe");
    assert_eq!(lineages(&[20, 22], 10), 2, "a drill");
}

#[test]
fn a_history_of_0_2_0_belongs_to_the_identity_that_its_cluster_got_later() {
    let (history, old) = listing(7, &[10, 50], 0);
    let lineages = |indexes: &[u64], shift, marked: Option<u64>| {
        let (id, mut names) = listing(7, indexes, shift);
        let with_identity = HistoryId { identity: 9, ..id }.to_string();
        for (name, _) in &mut names {
            *name = name.replace(&id.to_string(), &with_identity);
        }
        let marker = marked.map(|identity| Marker::Identity { history, identity });
        names.extend(marker.map(|marker| (marker.to_string(), 0)));
        Catalog::new([old.clone(), names].concat()).current().len()
    };
    assert_eq!(lineages(&[55, 60], 0, None), 1, "an upgrade with a gap");
    assert_eq!(lineages(&[55, 60], 0, Some(9)), 1, "a later gap");
    assert_eq!(lineages(&[55, 60], 0, Some(8)), 2, "a busier cluster");
    assert_eq!(lineages(&[20, 60], 0, None), 2, "a busier drill");
}

#[test]
fn a_fork_leaves_out_the_files_that_may_be_of_either_copy() {
    let (history, mut names) = listing(7, &[10, 20, 30, 40, 50], 0);
    let marker = Marker::Fork {
        history,
        after_index: 20,
        last_index: 35,
    };
    names.push((marker.to_string(), 0));
    let catalog = Catalog::new(names.clone());
    let ranges = catalog.histories[0].ranges().into_iter();
    let ranges: Vec<_> = ranges
        .map(|(first, last)| (first.index, last.index))
        .collect();
    assert_eq!(ranges, [(10, 20), (40, 50)]);
    assert_eq!(Writer::tails(&catalog), []);

    // The other copy may have lasted until then too.
    let catalog = Catalog::new([names, listing(7, &[60, 70], 0).1].concat());
    assert!(matches!(
        catalog.select(Target::Time(65_000), None),
        Err(ArchiveError::Ambiguous { .. })
    ));
}

/// The input is a file's name, a newline and its contents. If these start with a block's header instead of the magic bytes, the block
/// gets a valid checksum, so that mutations reach the changes.
#[test]
fn fuzz_changes_file() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    let archive = runtime.block_on(open(directory.path()));
    let name = ArchiveFile::new(HISTORY, Kind::Changes, 1, position(4)).to_string();
    let header = Header::of_changes(HISTORY, position(1), position(4));
    let contents = Changes {
        changes: (2..=4).map(change).collect(),
    }
    .encode_to_vec();
    // It fails for a mutated header that asks for encryption.
    let encode = |header, contents: &[u8]| Block::encode(header, contents, &Recipients::default());
    let block = encode(header, &contents).unwrap();
    let seeds = [
        [name.as_bytes(), b"\n", &block.bytes].concat(),
        [
            name.as_bytes(),
            b"\n",
            &header.encode_length_delimited_to_vec(),
            &contents,
        ]
        .concat(),
    ];
    let read = |input: &[u8]| {
        let (name, mut bytes) = input.split_at(input.iter().position(|byte| *byte == b'\n')?);
        let path = directory
            .path()
            .join(ArchiveFile::parse(str::from_utf8(name).ok()?, 0)?.to_string());
        bytes = &bytes[1..];
        if bytes.starts_with(b"REEVE") {
            std::fs::write(&path, bytes).unwrap();
        } else {
            let header = Header::decode_length_delimited(&mut bytes).ok()?;
            std::fs::write(&path, encode(header, bytes).ok()?.bytes).unwrap();
        }
        let found = runtime.block_on(async {
            let catalog = archive.catalog().await.ok()?;
            let reader =
                archive.changes_since(catalog.histories.first()?, 0, Target::Time(9000))?;
            Some(
                indexes(reader)
                    .await
                    .map_err(|error| error.to_string().len() as u64),
            )
        });
        std::fs::remove_file(path).unwrap();
        found
    };
    assert!(
        seeds
            .iter()
            .all(|seed| read(seed) == Some(Ok(vec![2, 3, 4])))
    );
    reeve_fuzz::run("changes file", &seeds, |input| match read(input) {
        Some(Ok(indexes)) => {
            assert!(indexes.is_sorted_by(|a, b| a < b));
            indexes.len() as u64
        }
        Some(Err(class)) => class,
        None => u64::MAX,
    });
}
