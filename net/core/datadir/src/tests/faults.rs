//! Every operation is interrupted before each of its steps, renames and directory fsyncs. No server may then start on less than all
//! the data, and running the operation again must complete it.

use super::Verdict::{Refuses, Resumes, Serves, ServesNothing, ServesPart};
use super::operations::{self, Operation, is_rebuilt};
use super::{BBOLT_FILE, PAGE_FILE, PLACEMENTS, Placement, SEGMENTS, Site, etcd, reeve};
use crate::files;
use crate::names::{CONVERT, IMPORT, Layout, RECORD, RESTORING, ROLLBACK};
use crate::test_faults::with_faults;

/// After a crash, every call fails. After an I/O error, the operation's error handling runs.
fn interrupt(
    setup: fn(Placement) -> Site,
    operation: Operation,
    is_safe: impl Fn(&Site) -> bool,
    is_complete: impl Fn(&Site) -> bool,
) {
    for placement in PLACEMENTS {
        let site = setup(placement);
        let calls = with_faults(0..0, || operation(&site.layout).unwrap()).len();
        assert!(
            is_complete(&site),
            "{placement:?}: {:#?}",
            site.contents().keys()
        );
        for failing in (0..calls).flat_map(|call| [call..usize::MAX, call..call + 1]) {
            let site = setup(placement);
            with_faults(failing.clone(), || drop(operation(&site.layout)));
            let context = || format!("{placement:?}, {failing:?}: {:#?}", site.contents().keys());
            assert!(is_safe(&site), "unsafe after {}", context());
            let rerun = operation(&site.layout);
            assert!(is_complete(&site), "{rerun:?} after {}", context());
        }
    }
}

fn is_converted(site: &Site) -> bool {
    let layout = &site.layout;
    (reeve(layout), etcd(layout)) == (Serves, Refuses)
        && layout.pages() == layout.database()
        && layout.reeve_wal() == layout.etcd_wal()
        && !layout.member.join(CONVERT).exists()
}

fn has_one_owner(site: &Site) -> bool {
    matches!(
        (reeve(&site.layout), etcd(&site.layout)),
        (Serves | Resumes | Refuses, Refuses) | (Resumes | Refuses, Serves)
    )
}

fn is_etcds(site: &Site) -> bool {
    let is_staging = |name: &&str| site.layout.member.join(name).exists();
    (reeve(&site.layout), etcd(&site.layout)) == (Resumes, Serves)
        && ![IMPORT, ROLLBACK].iter().any(is_staging)
}

#[test]
fn an_import_resumes_or_leaves_the_directory_to_etcd() {
    let is_safe = |site: &Site| has_one_owner(site) && reeve(&site.layout) != Refuses;
    let is_complete = |site: &Site| is_converted(site) && site.keeps("etcd-original", BBOLT_FILE);
    interrupt(Site::etcd, operations::start, is_safe, is_complete);
}

#[test]
fn an_import_is_undone() {
    let fenced = |placement| {
        let site = Site::etcd(placement);
        operations::fence(&site.layout).unwrap();
        site
    };
    interrupt(fenced, operations::roll_back, has_one_owner, is_etcds);
}

#[test]
fn a_conversion_always_leaves_a_directory_that_serves() {
    let serves = |site: &Site| reeve(&site.layout) == Serves;
    let keeps_etcd_out = |site: &Site| serves(site) && etcd(&site.layout) == Refuses;
    interrupt(Site::old, operations::start, keeps_etcd_out, is_converted);
    interrupt(
        Site::unmarked,
        operations::start_twice,
        serves,
        is_converted,
    );
}

#[test]
fn a_rollback_resumes_from_every_layout() {
    let is_complete = |site: &Site| {
        let keeps_segment = |name: &&str| site.keeps("reeve-original", name.as_bytes());
        let is_linked = site.other_disk.is_some();
        is_etcds(site)
            && site.keeps("reeve-original", PAGE_FILE)
            && (is_linked || SEGMENTS.iter().all(keeps_segment))
    };
    for setup in [Site::reeve, Site::old, Site::converted] {
        interrupt(setup, operations::roll_back, has_one_owner, is_complete);
    }
}

/// Only the first two releases leave a directory in which etcd would create a database.
#[test]
fn a_database_that_etcd_created_does_not_complete_a_rollback() {
    let site = Site::unmarked(Placement::Member);
    super::put(&site.layout.member.join(ROLLBACK).join("db"), BBOLT_FILE);
    super::put(&site.layout.database(), &BBOLT_FILE[..20]);
    let before = site.contents();
    let refusal = operations::roll_back(&site.layout).unwrap_err().to_string();
    assert!(refusal.contains("both etcd and Reeve"), "{refusal}");
    assert_eq!(site.contents(), before);
}

#[test]
fn a_restore_is_atomic() {
    let is_safe = |site: &Site| match reeve(&site.layout) {
        Serves | Refuses => true,
        ServesNothing => site.contents().values().all(Vec::is_empty),
        Resumes | ServesPart => false,
    };
    let is_complete =
        |site: &Site| is_converted(site) && !site.data.path().join(RESTORING).exists();
    let empty = |placement| {
        let mut site = Site::empty(placement);
        if let Some(disk) = &site.other_disk {
            site.layout = Layout::new(site.data.path(), Some(&disk.path().join("wal")));
        }
        site
    };
    interrupt(empty, operations::restore, is_safe, is_complete);
}

#[test]
fn a_restored_wal_moves_to_the_wal_directory_only_before_the_first_start() {
    let restored = |placement| {
        let mut site = Site::empty(placement);
        operations::restore(&Layout::new(site.data.path(), None)).unwrap();
        if let Some(disk) = &site.other_disk {
            site.layout = Layout::new(site.data.path(), Some(disk.path()));
        }
        site
    };
    let is_safe = |site: &Site| matches!(reeve(&site.layout), Serves | Resumes);
    interrupt(restored, operations::start, is_safe, is_converted);
    for obstacle in [format!("member/{RECORD}"), format!("log/{}", SEGMENTS[0])] {
        let site = restored(Placement::Flag);
        super::put(&site.data.path().join(obstacle), b"old");
        assert_eq!(reeve(&site.layout), Refuses);
    }
}

#[test]
fn a_rebuild_starts_empty_only_under_the_new_identity() {
    let is_safe = |site: &Site| match reeve(&site.layout) {
        Serves | Refuses | Resumes => true,
        ServesNothing => is_rebuilt(&site.layout),
        // The cluster has removed the old member before the new record is written.
        ServesPart => site.data.path().join("member.new").join(RECORD).exists(),
    };
    let is_complete = |site: &Site| {
        let is_kept = |content: &[u8]| {
            site.keeps("damaged-", content) || site.keeps("member.damaged-", content)
        };
        reeve(&site.layout) == ServesNothing
            && is_rebuilt(&site.layout)
            && is_kept(PAGE_FILE)
            && SEGMENTS.iter().all(|name| is_kept(name.as_bytes()))
            && site.other_disk.is_some() == site.layout.etcd_wal().is_symlink()
    };
    interrupt(Site::reeve, operations::rebuild, is_safe, is_complete);
}

#[test]
fn the_parent_of_each_new_directory_is_fsynced() {
    let site = Site::empty(Placement::Member);
    let (root, inner) = (site.data.path(), site.data.path().join("a"));
    let synced = || with_faults(0..0, || files::create_directory(&inner.join("b")).unwrap());
    assert_eq!(synced(), [files::parent(root), root, &inner]);
    assert_eq!(synced(), [inner.as_path()], "even if the directory exists");
}
