//! The decision of a start on every combination of files, including those that only an operator's `cp` and `rm` produce.

use super::{BBOLT_FILE, PAGE_FILE, Placement, SEGMENTS, Site, put};
use crate::layout::Kind;
use crate::names::{
    FENCE, FENCED, FIRST_ETCD_SEGMENT, LOG, PAGES, PAGES_LINK, RECORD, WAL, WAL_MARKER,
};
use crate::{Reason, Refusal, Start, files};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Absent,
    Empty,
    /// A file with this content.
    File(&'static [u8]),
    Link(&'static str),
    /// A directory with one file.
    Holds(&'static str, &'static [u8]),
}

use Part::{Absent, Empty, File, Holds, Link};

const REEVE_WAL: Part = Holds(SEGMENTS[0], b"reeve");
const ETCD_WAL: Part = Holds(FIRST_ETCD_SEGMENT, b"etcd");
const CORRUPT: Part = File(b"corrupt");

/// `log` is the `--wal-dir`, unless it is absent.
const DIMENSIONS: [(&str, &[Part]); 5] = [
    (
        "member/snap/db",
        &[
            Absent,
            File(PAGE_FILE),
            File(BBOLT_FILE),
            File(FENCE),
            Link(PAGES_LINK),
            CORRUPT,
        ],
    ),
    ("member/reeve.pages", &[Absent, File(PAGE_FILE)]),
    (
        "member/wal",
        &[
            Absent,
            REEVE_WAL,
            ETCD_WAL,
            Holds(FIRST_ETCD_SEGMENT, WAL_MARKER),
        ],
    ),
    (
        "member/reeve-wal",
        &[Absent, Empty, REEVE_WAL, File(b"guard"), Link(WAL)],
    ),
    ("log", &[Absent, Empty, REEVE_WAL, ETCD_WAL]),
];

const OPERATIONS: [(&str, Part); 7] = [
    ("nothing", Absent),
    ("member/reeve.convert", File(b"")),
    ("member/reeve.import", Empty),
    ("member/reeve.rollback", Empty),
    ("member.restoring", Empty),
    ("member.migrating", Empty),
    ("member.new", Holds(RECORD, b"new")),
];

fn create(path: &Path, part: Part) {
    match part {
        Absent => {}
        Empty => fs::create_dir_all(path).unwrap(),
        File(content) => put(path, content),
        Holds(name, content) => put(&path.join(name), content),
        Link(target) => {
            fs::create_dir_all(files::parent(path)).unwrap();
            symlink(target, path).unwrap();
        }
    }
}

fn combinations() -> Vec<Vec<Part>> {
    let extend = |found: Vec<Vec<Part>>, (_, parts): &(&str, &[Part])| {
        let longer = |head: &Vec<Part>| {
            parts
                .iter()
                .map(|part| [&head[..], &[*part]].concat())
                .collect::<Vec<_>>()
        };
        found.iter().flat_map(longer).collect()
    };
    DIMENSIONS.iter().fold(vec![Vec::new()], extend)
}

#[test]
fn an_empty_store_is_never_served_next_to_data() {
    let mut counts = [0; 4];
    for parts in combinations() {
        let site = Site::empty(if parts[4] == Absent {
            Placement::Member
        } else {
            Placement::Flag
        });
        let root = site.data.path();
        fs::create_dir(&site.layout.member).unwrap();
        for ((name, _), part) in DIMENSIONS.iter().zip(&parts) {
            create(&root.join(name), *part);
        }
        let has = |wanted: &[Part]| wanted.iter().any(|part| parts.contains(part));
        let (has_etcd, has_pages) = (has(&[File(BBOLT_FILE), ETCD_WAL]), has(&[File(PAGE_FILE)]));
        let before = site.contents();
        for (name, part) in OPERATIONS {
            create(&root.join(name), part);
            let is_staged = name.starts_with("member.") || name.ends_with("rollback");
            let (outcome, is_right) = match site.layout.inspect().start(true) {
                Ok(Start::New(_)) => (
                    0,
                    !(has_etcd || has_pages || has(&[REEVE_WAL, CORRUPT]) || is_staged),
                ),
                Ok(Start::Restart) => (
                    1,
                    has(&[REEVE_WAL]) && !has_etcd && !name.ends_with("rollback"),
                ),
                Ok(Start::Import) => (
                    2,
                    !has_pages || (has(&[File(FENCE)]) && name.ends_with("import")),
                ),
                Ok(Start::FinishRebuild(_) | Start::MoveWal) => (3, false),
                Err(_) => (3, true),
            };
            assert!(is_right, "outcome {outcome} for {parts:?} with {name}");
            counts[outcome] += 1;
            files::remove(&root.join(name)).unwrap();
        }
        assert_eq!(site.contents(), before, "the inspection changed {parts:?}");
    }
    assert!(counts.iter().all(|count| *count > 20), "{counts:?}");
}

#[test]
fn the_marker_of_a_diverged_member_lasts_as_long_as_its_data() {
    let site = Site::reeve(Placement::Member);
    let (layout, marker) = (&site.layout, site.layout.member.join(FENCED));
    put(&marker, b"it differs at entry 7\n");
    let refusal = layout.inspect().start(true).unwrap_err();
    assert!(matches!(refusal, Refusal::At(_, Reason::Diverged(_))));
    assert!(
        refusal.to_string().contains("at entry 7. This"),
        "{refusal}"
    );
    files::remove(&layout.etcd_wal()).unwrap();
    let refusal = layout.inspect().start(true).unwrap_err();
    assert!(matches!(refusal, Refusal::At(_, Reason::LostWal(_))));
    files::remove(&layout.snap()).unwrap();
    super::operations::start(layout).unwrap();
    assert!(!marker.exists());
}

#[test]
fn markers_are_not_mistaken_for_etcd() {
    let site = Site::old(Placement::Member);
    let (layout, pages) = (&site.layout, site.layout.member.join(PAGES));
    assert_eq!(layout.kind(), Kind::Reeve);
    // Replace the link with a copy of its target, as `cp -L` does.
    fs::remove_file(layout.database()).unwrap();
    fs::copy(&pages, layout.database()).unwrap();
    assert_eq!(layout.kind(), Kind::Reeve);
    put(&layout.database(), b"etcd's");
    assert_eq!(layout.kind(), Kind::Both);
    fs::remove_file(&pages).unwrap();
    files::remove(&layout.member.join(LOG)).unwrap();
    assert_eq!(layout.kind(), Kind::Etcd);
}

#[test]
fn the_wal_tells_a_corrupt_page_file_from_an_etcd_database() {
    let site = Site::empty(Placement::Member);
    let layout = &site.layout;
    put(&layout.database(), b"corrupt");
    assert_eq!(layout.kind(), Kind::Etcd);
    layout.inspect().existing_pages().unwrap_err();
    create(&layout.reeve_wal(), REEVE_WAL);
    assert_eq!(layout.kind(), Kind::Reeve);
    assert_eq!(
        layout.inspect().existing_pages().unwrap(),
        layout.database()
    );
    // An etcd snapshot was copied over the page file.
    put(&layout.database(), BBOLT_FILE);
    assert_eq!(layout.kind(), Kind::Both);
}

#[test]
fn a_member_directory_that_is_a_mount_point_is_not_rebuilt() {
    let mounted = crate::names::Layout::of_member("/dev/shm".into(), None);
    let refusal = mounted.inspect().begin_rebuild(Vec::new()).unwrap_err();
    assert!(matches!(refusal, Refusal::At(_, Reason::Irreplaceable)));
}
