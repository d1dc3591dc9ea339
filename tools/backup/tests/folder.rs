//! Backups in a directory.
#![allow(clippy::unwrap_used, clippy::panic)]

use reeve_backup::{BackupError, Options, run};
use reeve_bbolt::{FileWriter, schema};
use ring::digest::{SHA256, digest};
use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

fn snapshot(revision: i64) -> Vec<u8> {
    let write = |writer: &mut FileWriter| {
        writer.bucket(schema::KEY).unwrap();
        let revision = schema::RevisionKey {
            main: revision,
            ..schema::RevisionKey::default()
        };
        writer.put(&revision.encode(), b"\x0a\x01k").unwrap();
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
    }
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
            async |path: &Path| std::fs::write(path, bytes).map_err(|error| error.to_string());
        let refused = block_on(run(options(&place), fetch)).unwrap_err();
        assert!(matches!(refused, BackupError::Damaged(_)), "{refused}");
        assert_eq!(names(&place), [""; 0]);
    }
    let fails = async |path: &Path| {
        std::fs::write(path, &good[..100]).unwrap();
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
    let fetch = async |path: &Path| {
        count.set(count.get() + 1);
        // A second process cannot take the lock.
        let other = Box::pin(run(options(directory.path()), async |_: &Path| Ok(()))).await;
        assert!(matches!(other, Err(BackupError::Busy(_))), "{other:?}");
        std::fs::write(path, snapshot(count.get())).map_err(|error| error.to_string())
    };
    let options = Options {
        every: Some(Duration::from_secs(1)),
        keep: Some(2),
        ..options(directory.path())
    };
    let all = block_on(async {
        let wait_for_backups = async {
            while count.get() < 4 {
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
