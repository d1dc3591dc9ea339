//! Each path of a data directory in turn loses a permission. An operation must then complete, or fail before it has changed anything.

use super::operations::{self, Operation};
use super::{Placement, Site, put};
use crate::names::{RESTORING, WAL_LOCK};
use rustix::process::{Uid, geteuid};
use rustix::thread::set_thread_res_uid;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::Path;

const USER: u32 = 65534;

type Setup = fn(Placement) -> Site;

/// Runs `action` without root's privileges, which no mode restricts.
fn unprivileged<T>(action: impl FnOnce() -> T) -> T {
    if !geteuid().is_root() {
        return action();
    }
    set_thread_res_uid(Uid::ROOT, Uid::from_raw(USER), Uid::ROOT).unwrap();
    let result = action();
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT).unwrap();
    result
}

/// Adds what administrators and earlier attempts leave behind.
fn cluttered(setup: Setup, placement: Placement) -> Site {
    let site = setup(placement);
    let layout = &site.layout;
    for directory in [layout.member.clone(), layout.snap(), layout.reeve_wal()] {
        put(&directory.join("backup/file"), b"kept");
    }
    put(&layout.member.join("reeve.import/snap/db"), b"stale");
    put(&layout.reeve_wal().join(WAL_LOCK), b"");
    site
}

/// Returns how many restrictions were refused, and how many did not matter.
fn restrict_each_path(setup: Setup, operation: Operation) -> [usize; 2] {
    let mut counts = [0; 2];
    let mut restrictions = vec![(0o500, false), (0o300, false), (0o000, false)];
    // Only root can give a file to another user.
    if geteuid().is_root() {
        restrictions.extend([(0o755, true), (0o700, true), (0o1777, true)]);
    }
    for placement in [Placement::Member, Placement::Flag] {
        let paths = cluttered(setup, placement).contents().len();
        for (index, &(mode, is_foreign)) in
            (0..paths).flat_map(|index| restrictions.iter().map(move |one| (index, one)))
        {
            let site = unprivileged(|| cluttered(setup, placement));
            let before = site.contents();
            let path = before.keys().nth(index).unwrap();
            // The caller reads the files before it changes anything.
            if path.is_symlink() || (path.is_file() && mode & 0o004 == 0) {
                continue;
            }
            let handle = fs::File::open(path).unwrap();
            if is_foreign {
                let inner = before
                    .keys()
                    .filter(|inner| inner.parent() == Some(path) && mode == 0o1777);
                inner
                    .chain([path])
                    .for_each(|path| lchown(path, Some(0), None).unwrap());
            }
            let original = handle.metadata().unwrap().mode();
            handle
                .set_permissions(Permissions::from_mode(mode))
                .unwrap();
            let result = unprivileged(|| operation(&site.layout));
            handle
                .set_permissions(Permissions::from_mode(original))
                .unwrap();
            if let Err(failure) = &result {
                let after = site.contents();
                assert!(
                    after == before,
                    "{path:?}, {mode:o}: {failure}: {:#?}",
                    after.keys()
                );
            }
            counts[usize::from(result.is_ok())] += 1;
        }
    }
    counts
}

#[test]
fn a_lack_of_permission_is_found_before_anything_changes() {
    let operations: [(Setup, Operation); 4] = [
        (Site::etcd, operations::start),
        (Site::reeve, operations::roll_back),
        (Site::old, operations::roll_back),
        (Site::reeve, operations::rebuild),
    ];
    for (setup, operation) in operations {
        let counts = restrict_each_path(setup, operation);
        assert!(counts.iter().all(|count| *count > 5), "{counts:?}");
    }
}

#[test]
fn a_directory_in_snap_that_cannot_be_moved_stays_there() {
    let site = unprivileged(|| Site::etcd(Placement::Member));
    let foreign: &Path = &site.layout.snap().join("backup");
    fs::create_dir(foreign).unwrap();
    fs::set_permissions(foreign, Permissions::from_mode(0o555)).unwrap();
    unprivileged(|| {
        operations::start(&site.layout).and_then(|()| operations::roll_back(&site.layout))
    })
    .unwrap();
    assert!(foreign.is_dir());
    assert_eq!(super::etcd(&site.layout), super::Verdict::Serves);
}

#[test]
fn a_data_directory_that_cannot_be_listed_does_not_pass_for_empty() {
    let site = unprivileged(|| Site::empty(Placement::Member));
    let data = site.layout.member.parent().unwrap();
    put(&data.join(RESTORING).join("snap/db"), b"partly restored");
    fs::set_permissions(data, Permissions::from_mode(0o311)).unwrap();
    let start = unprivileged(|| site.layout.inspect().start(true));
    fs::set_permissions(data, Permissions::from_mode(0o700)).unwrap();
    assert!(start.is_err(), "{start:?}");
}
