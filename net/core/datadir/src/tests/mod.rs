//! The operations on real directories whose files hold only what tells them apart.

mod conversion;
mod faults;
mod operations;
mod permissions;
mod states;

use crate::Start;
use crate::layout::has_reeve_segments;
use crate::names::{FIRST_ETCD_SEGMENT, LOG, Layout, PAGES, RECORD, WAL};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const SEGMENTS: [&str; 2] = ["0000000000000001.wal", "0000000000000002.wal"];
const ETCD_SNAPSHOT: &str = "0000000000000002-0000000000000009.snap";
const PAGE_FILE: &[u8] = b"................................reevepgs, with the data";
const BBOLT_FILE: &[u8] = b"................\xed\xda\x0c\xed, with the data";

/// Where the WAL is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placement {
    Member,
    /// `--wal-dir` names a directory next to `member`.
    Flag,
    /// A symbolic link leads to another file system.
    Link,
}

const PLACEMENTS: [Placement; 3] = [Placement::Member, Placement::Flag, Placement::Link];

/// A data directory that is removed when it is dropped.
struct Site {
    layout: Layout,
    data: TempDir,
    other_disk: Option<TempDir>,
}

fn put(path: &Path, content: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

impl Site {
    fn empty(placement: Placement) -> Self {
        let data = tempfile::tempdir_in("/dev/shm").unwrap();
        let wal_dir = (placement == Placement::Flag).then(|| data.path().join("log"));
        Site {
            layout: Layout::new(data.path(), wal_dir.as_deref()),
            other_disk: (placement == Placement::Link).then(|| tempfile::tempdir().unwrap()),
            data,
        }
    }

    /// Creates the WAL directory, which is `member/<name>` unless there is a `--wal-dir`.
    fn wal(&self, name: &str) -> PathBuf {
        let path = self.layout.member.join(name);
        fs::create_dir_all(&self.layout.member).unwrap();
        if let Some(disk) = &self.other_disk {
            symlink(disk.path(), &path).unwrap();
        }
        self.layout.wal_dir.clone().unwrap_or(path)
    }

    fn etcd(placement: Placement) -> Self {
        let site = Site::empty(placement);
        put(&site.wal(WAL).join(FIRST_ETCD_SEGMENT), b"etcd");
        put(&site.layout.database(), BBOLT_FILE);
        put(&site.layout.snap().join(ETCD_SNAPSHOT), b"etcd");
        site
    }

    fn with_reeve_files(placement: Placement, pages: &str, wal: &str) -> Self {
        let site = Site::empty(placement);
        let wal = site.wal(wal);
        for name in SEGMENTS {
            put(&wal.join(name), name.as_bytes());
        }
        put(&site.layout.member.join(pages), PAGE_FILE);
        put(&site.layout.member.join(RECORD), b"old");
        site
    }

    fn reeve(placement: Placement) -> Self {
        let site = Site::with_reeve_files(placement, "snap/db", WAL);
        site.layout.convert().unwrap();
        site
    }

    /// As the first two releases leave it.
    fn unmarked(placement: Placement) -> Self {
        Site::with_reeve_files(placement, PAGES, LOG)
    }

    /// As 5540004e leaves it.
    fn old(placement: Placement) -> Self {
        let site = Site::unmarked(placement);
        let without_wal_dir = Layout::of_member(site.layout.member.clone(), None);
        without_wal_dir.inspect().write_markers().run().unwrap();
        site
    }

    /// With the downgrade links.
    fn converted(placement: Placement) -> Self {
        let site = Site::old(placement);
        assert!(site.layout.convert().unwrap());
        site
    }

    /// Every path, with the content of a file or the target of a link.
    fn contents(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut found = BTreeMap::new();
        let roots = self.other_disk.iter().chain([&self.data]);
        let mut pending: Vec<PathBuf> = roots.map(|root| root.path().to_owned()).collect();
        while let Some(path) = pending.pop() {
            let content = if let Ok(target) = path.read_link() {
                target.into_os_string().into_encoded_bytes()
            } else if path.is_dir() {
                pending.extend(
                    fs::read_dir(&path)
                        .unwrap()
                        .map(|entry| entry.unwrap().path()),
                );
                Vec::new()
            } else {
                fs::read(&path).unwrap()
            };
            found.insert(path, content);
        }
        found
    }

    /// Whether a file with this content is below a directory whose name starts with `prefix`.
    fn keeps(&self, prefix: &str, content: &[u8]) -> bool {
        let is_kept = |path: &Path| path.to_string_lossy().contains(&format!("/{prefix}"));
        (self.contents().iter()).any(|(path, found)| is_kept(path) && found == content)
    }
}

/// What a server would do if it were started now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Refuses,
    Resumes,
    Serves,
    ServesNothing,
    ServesPart,
}

fn reeve(layout: &Layout) -> Verdict {
    let state = layout.inspect();
    let has = |path: &Path, content: &[u8]| fs::read(path).is_ok_and(|found| found == content);
    let has_segment = |name: &&str| has(&state.reeve_wal().join(name), name.as_bytes());
    match state.start(true) {
        Err(_) => Verdict::Refuses,
        Ok(Start::Import | Start::MoveWal | Start::FinishRebuild(_)) => Verdict::Resumes,
        Ok(Start::New(_)) => Verdict::ServesNothing,
        Ok(Start::Restart)
            if has(&state.pages().path, PAGE_FILE) && SEGMENTS.iter().all(has_segment) =>
        {
            Verdict::Serves
        }
        Ok(Start::Restart) => Verdict::ServesPart,
    }
}

/// etcd opens its database first, and creates one if there is none.
fn etcd(layout: &Layout) -> Verdict {
    let Ok(database) = fs::read(layout.database()) else {
        return Verdict::ServesNothing;
    };
    let wal = layout.etcd_wal();
    let files = [
        wal.join(FIRST_ETCD_SEGMENT),
        layout.snap().join(ETCD_SNAPSHOT),
    ];
    let is_complete = (files.iter()).all(|path| fs::read(path).is_ok_and(|found| found == b"etcd"));
    if database != BBOLT_FILE {
        Verdict::Refuses
    } else if is_complete && !has_reeve_segments(&wal) {
        Verdict::Serves
    } else {
        Verdict::ServesPart
    }
}
