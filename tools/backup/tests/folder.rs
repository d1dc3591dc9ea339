//! Backups in a directory.
#![allow(clippy::unwrap_used, clippy::panic)]

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message as _;
use reeve_api::journalpb::ClusterLineage;
use reeve_backup::{BackupError, ClusterLabel, Fetched, Freshness, Job, Options};
use reeve_bbolt::{FileWriter, schema};
use std::cell::Cell;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

fn snapshot(revision: i64) -> Vec<u8> {
    snapshot_of(0, revision)
}

fn snapshot_of(identity: u64, revision: i64) -> Vec<u8> {
    let lineage = ClusterLineage {
        identity,
        ..ClusterLineage::default()
    };
    let write = |writer: &mut FileWriter| {
        writer.bucket(schema::KEY).unwrap();
        let revision = schema::RevisionKey {
            main: revision,
            ..schema::RevisionKey::default()
        };
        writer.put(&revision.encode(), b"\x0a\x01k").unwrap();
        if identity != 0 {
            writer.bucket(schema::META).unwrap();
            writer
                .put(schema::LINEAGE, &lineage.encode_to_vec())
                .unwrap();
        }
        writer.finish().unwrap()
    };
    let layout = write(&mut FileWriter::measuring());
    let mut writer = FileWriter::writing(layout);
    write(&mut writer);
    let mut bytes = writer.take();
    let hash = digest(&SHA256, &bytes);
    bytes.extend_from_slice(hash.as_ref());
    bytes
}

fn options(directory: &Path) -> Options {
    Options {
        place: directory.to_str().unwrap().to_owned(),
        every: None,
        keep: None,
        s3_endpoint: None,
        s3_region: String::new(),
        work_dir: None,
        allow_stale: false,
    }
}

fn current(cluster: ClusterLabel) -> Fetched {
    let freshness = Freshness::Confirmed { revision: 1 };
    Fetched { cluster, freshness }
}

/// Backs up a cluster with the default label.
async fn run(
    options: Options,
    write: impl AsyncFn(&mut dyn Write) -> Result<(), String>,
) -> Result<(), BackupError> {
    let cluster = ClusterLabel::default();
    let fetch = async |file: &mut dyn Write| write(file).await.map(|()| current(cluster));
    reeve_backup::run(options, &Job::default(), async || Some(cluster), fetch).await
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(work)
}

fn names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| !name.ends_with(".lock")).collect();
    names.sort();
    names
}

#[test]
fn a_snapshot_that_cannot_be_restored_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join("made/for/it");
    let good = snapshot(5);
    let mut cut = good.clone();
    cut.truncate(cut.len() - 512);
    let mut changed = good.clone();
    changed[9000] ^= 1;
    let mut empty = vec![0; 16384];
    empty.extend_from_slice(digest(&SHA256, &empty.clone()).as_ref());
    for bytes in [&cut, &changed, &empty, &Vec::new()] {
        let fetch =
            async |file: &mut dyn Write| file.write_all(bytes).map_err(|error| error.to_string());
        let refused = block_on(run(options(&place), fetch)).unwrap_err();
        assert!(matches!(refused, BackupError::Damaged(_)), "{refused}");
        assert_eq!(names(&place), [""; 0]);
    }
    let fails = async |file: &mut dyn Write| {
        file.write_all(&good[..100]).unwrap();
        Err("connection lost".to_owned())
    };
    let refused = block_on(run(options(&place), fails)).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "failed to fetch a snapshot: connection lost"
    );
    assert_eq!(names(&place), [""; 0]);
}

#[test]
fn backups_follow_the_schedule_and_retention() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("backup-mine.db"), "").unwrap();
    let count = Cell::new(0);
    let fetch = async |file: &mut dyn Write| {
        count.set(count.get() + 1);
        // A second process cannot take the lock.
        let other = Box::pin(run(options(directory.path()), async |_: &mut dyn Write| {
            Ok(())
        }))
        .await;
        assert!(matches!(other, Err(BackupError::Busy(_))), "{other:?}");
        file.write_all(&snapshot(count.get()))
            .map_err(|error| error.to_string())
    };
    let options = Options {
        every: Some(Duration::from_secs(1)),
        keep: Some(2),
        ..options(directory.path())
    };
    let all = block_on(async {
        let wait_for_backups = async {
            // The lock is free once the fourth backup is complete.
            let lock = directory.path().join(".reeve-backup.lock");
            while count.get() < 4 || std::fs::File::open(&lock).unwrap().try_lock().is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            ended = run(options, fetch) => panic!("{ended:?}"),
            () = wait_for_backups => names(directory.path()),
        }
    });
    assert!(all.contains(&"backup-mine.db".to_owned()), "{all:?}");
    let backups: Vec<&String> = all.iter().filter(|name| name.contains("Z-r")).collect();
    assert!(
        backups.len() == 2 && backups[1].ends_with("-r4.db"),
        "{all:?}"
    );
}

async fn back_up(options: Options, cluster: u64, revision: i64) -> Result<(), BackupError> {
    let cluster = ClusterLabel(cluster);
    let fetch = async |file: &mut dyn Write| {
        file.write_all(&snapshot(revision)).unwrap();
        Ok(current(cluster))
    };
    reeve_backup::run(options, &Job::default(), async || Some(cluster), fetch).await
}

fn revisions(directory: &Path) -> Vec<i64> {
    let revision = |name: &String| name.strip_suffix(".db")?.split_once("Z-r")?.1.parse().ok();
    let mut revisions: Vec<i64> = names(directory).iter().filter_map(revision).collect();
    revisions.sort_unstable();
    revisions
}

#[test]
fn keep_deletes_only_the_backups_of_its_own_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let keep = |count| Options {
        keep: Some(count),
        ..options(directory.path())
    };
    // Release 0.2.0 did not record the cluster.
    std::fs::write(
        directory.path().join("backup-20200101T000000Z-r1.db"),
        snapshot(1),
    )
    .unwrap();
    block_on(back_up(keep(2), 7, 2)).unwrap();
    // The first of these usually has the second and the revision of the other cluster's backup.
    for revision in 2..=5 {
        block_on(back_up(keep(2), 8, revision)).unwrap();
    }
    assert_eq!(revisions(directory.path()), [1, 2, 4, 5]);
    block_on(back_up(keep(1), 7, 9)).unwrap();
    assert_eq!(revisions(directory.path()), [1, 4, 5, 9]);
    // Each of the three labeled backups has one marker.
    assert_eq!(names(directory.path()).len(), 7);
}

#[test]
fn a_clone_that_is_behind_does_not_lose_its_backups_to_the_original() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        keep: Some(2),
        ..options(directory.path())
    };
    // The clone overtakes the original in the end.
    for (host, revision) in [
        ("a", 10),
        ("b", 5),
        ("a", 11),
        ("a", 12),
        ("b", 20),
        ("b", 21),
    ] {
        let job = Job {
            endpoints: vec![host.to_owned()],
            ..Job::default()
        };
        let fetch = async |file: &mut dyn Write| {
            file.write_all(&snapshot(revision)).unwrap();
            Ok(current(ClusterLabel(7 << 32)))
        };
        block_on(reeve_backup::run(
            options.clone(),
            &job,
            async || None,
            fetch,
        ))
        .unwrap();
    }
    assert_eq!(revisions(directory.path()), [5, 11, 12, 20, 21]);
}

#[test]
fn clones_with_the_same_endpoints_do_not_delete_each_others_backups() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        keep: Some(1),
        ..options(directory.path())
    };
    for revision in (1..=10).flat_map(|round| [100 + round, round]) {
        block_on(back_up(options.clone(), 7 << 32, revision)).unwrap();
    }
    assert_eq!(revisions(directory.path()).len(), 20);
}

#[test]
fn keep_deletes_nothing_next_to_the_archive_of_a_clone() {
    // The archive is of a clone, of the cluster itself, or of an unrelated cluster.
    for (archived, kept) in [((7_u64 << 32) + 1, 2), (7 << 32, 1), (8 << 32, 1)] {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            keep: Some(1),
            ..options(directory.path())
        };
        block_on(back_up(options.clone(), 7 << 32, 1)).unwrap();
        let history = format!("20260101T000000.000Z-7-{archived:016x}");
        let file = "000000000000-000000000005_r2_t1_0000000000000000_00000000.snapshot";
        std::fs::write(directory.path().join(format!("{history}_{file}")), "x").unwrap();
        block_on(back_up(options, 7 << 32, 2)).unwrap();
        assert_eq!(revisions(directory.path()).len(), kept);
    }
}

#[test]
fn keep_deletes_nothing_until_the_archive_of_an_adopted_original_has_expired() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        keep: Some(1),
        ..options(directory.path())
    };
    let (original, clone) = (7_u64 << 32, (7_u64 << 32) + 1);
    let file = "000000000000-000000000005_r2_t1_0000000000000000_00000000.snapshot";
    let names = [
        format!("19700101T000000.000Z-7-{original:016x}_{file}"),
        format!("19700101T000000.001Z-7-{clone:016x}_{file}"),
        format!("{clone:016x}_{original:016x}_1_t1.replaces"),
    ];
    for name in &names {
        std::fs::write(directory.path().join(name), "x").unwrap();
    }
    // Both copies report the original's identity, so the second backup may be of the original, which has returned.
    for revision in [3, 9] {
        block_on(back_up(options.clone(), original, revision)).unwrap();
    }
    assert_eq!(revisions(directory.path()), [3, 9]);
    std::fs::remove_file(directory.path().join(&names[0])).unwrap();
    block_on(back_up(options, original, 10)).unwrap();
    assert_eq!(revisions(directory.path()), [10]);
}

#[test]
fn clusters_behind_proxies_with_one_address_keep_their_backups_and_schedule() {
    let directory = tempfile::tempdir().unwrap();
    let label = ClusterLabel::of_endpoints(7, &["proxy".to_owned()]);
    let back_up = async |identity, revision, every| {
        let options = Options {
            keep: Some(1),
            every,
            ..options(directory.path())
        };
        let fetch = async |file: &mut dyn Write| {
            assert!(every.is_none(), "no backup is due");
            file.write_all(&snapshot_of(identity, revision)).unwrap();
            Ok(current(label))
        };
        reeve_backup::run(options, &Job::default(), async || Some(label), fetch).await
    };
    block_on(async {
        back_up(1, 10, None).await.unwrap();
        let schedule = back_up(1, 11, Some(Duration::from_secs(3600)));
        let waited = tokio::time::timeout(Duration::from_millis(300), schedule);
        waited.await.unwrap_err();
        back_up(2, 20, None).await.unwrap();
        back_up(2, 21, None).await.unwrap();
    });
    assert_eq!(revisions(directory.path()), [10, 21]);
}

#[test]
fn a_sleeping_schedule_does_not_block_a_manual_backup() {
    let directory = tempfile::tempdir().unwrap();
    let schedule = Options {
        every: Some(Duration::from_secs(3600)),
        ..options(directory.path())
    };
    // Another cluster's backup does not postpone the schedule.
    block_on(back_up(options(directory.path()), 8 << 32, 1)).unwrap();
    let manual = async {
        while revisions(directory.path()).len() < 2
            || back_up(options(directory.path()), 7, 3).await.is_err()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    block_on(async {
        tokio::select! {
            ended = back_up(schedule, 7, 2) => panic!("{ended:?}"),
            done = tokio::time::timeout(Duration::from_secs(60), manual) => done.unwrap(),
        }
    });
    assert_eq!(revisions(directory.path()), [1, 2, 3]);
}

/// The member was current, but a load balancer has sent the request for the snapshot to another one.
#[test]
fn a_stale_snapshot_is_kept_apart_unless_it_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let back_up = |revision, allow_stale| {
        let options = Options {
            keep: Some(1),
            allow_stale,
            ..options(directory.path())
        };
        let fetch = async |file: &mut dyn Write| {
            file.write_all(&snapshot(revision)).unwrap();
            Ok(Fetched {
                cluster: ClusterLabel(7),
                freshness: Freshness::Confirmed { revision: 9 },
            })
        };
        block_on(reeve_backup::run(
            options,
            &Job::default(),
            async || None,
            fetch,
        ))
    };
    back_up(9, false).unwrap();

    let refused = back_up(8, false).unwrap_err();
    let BackupError::Stale { path, .. } = &refused else {
        panic!("{refused}")
    };
    assert_eq!(std::fs::read(path).unwrap(), snapshot(8));
    assert_eq!(revisions(directory.path()), [9]);

    back_up(8, true).unwrap();
    assert!(revisions(directory.path()).contains(&8));
}
