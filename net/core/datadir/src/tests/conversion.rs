//! The layouts of earlier releases.

use super::Verdict::Serves;
use super::{PAGE_FILE, Placement, SEGMENTS, Site, put, reeve};
use crate::files::{self, exists, is_same_file};
use crate::names::{CONVERT, FIRST_ETCD_SEGMENT, LOG, Layout, PAGES, RECORD, WAL};
use std::fs;

fn refusal(layout: &Layout) -> String {
    layout.inspect().start(true).unwrap_err().to_string()
}

fn assert_converts(layout: &Layout) {
    assert_eq!(reeve(layout), Serves);
    assert!(layout.convert().unwrap());
    assert_eq!(reeve(layout), Serves);
    assert!(layout.database().symlink_metadata().unwrap().is_file());
    assert_eq!(layout.reeve_wal(), layout.member.join(WAL));
    assert!(!exists(&layout.reeve_wal().join(FIRST_ETCD_SEGMENT)));
    assert!(!layout.convert().unwrap());
}

#[test]
fn a_failed_conversion_leaves_the_old_layout() {
    for obstacle in ["wal/0000000000000002.part", "reeve.pages.snapshot-1-9"] {
        let site = Site::old(Placement::Member);
        let obstacle = site.layout.member.join(obstacle);
        fs::create_dir(&obstacle).unwrap();
        let before = site.contents();
        site.layout.convert().unwrap_err();
        assert_eq!(site.contents(), before);
        fs::remove_dir(obstacle).unwrap();
        assert_converts(&site.layout);
    }
}

#[test]
fn deleted_markers_are_reported_until_the_operator_keeps_the_data() {
    for deleted in ["snap", "snap/db", WAL, &format!("wal/{FIRST_ETCD_SEGMENT}")] {
        let site = Site::old(Placement::Member);
        files::remove(&site.layout.member.join(deleted)).unwrap();
        let refusal = refusal(&site.layout);
        assert!(refusal.contains("was deleted") && refusal.contains(CONVERT));
        put(&site.layout.member.join(CONVERT), b"");
        assert_converts(&site.layout);
    }
}

#[test]
fn markers_without_data_and_two_wals_are_refused() {
    let site = Site::old(Placement::Member);
    put(&site.layout.member.join(WAL).join(SEGMENTS[0]), b"restored");
    assert!(refusal(&site.layout).contains("both wal/ and reeve-wal/"));

    let site = Site::old(Placement::Member);
    for name in [LOG, PAGES] {
        files::remove(&site.layout.member.join(name)).unwrap();
    }
    assert!(refusal(&site.layout).contains("only the markers"));
}

#[test]
fn a_directory_without_markers_is_converted_only_on_request() {
    let site = Site::unmarked(Placement::Member);
    let before = site.contents();
    assert!(!site.layout.convert().unwrap());
    assert_eq!(site.contents(), before);
    site.layout.inspect().request_conversion().run().unwrap();
    assert_converts(&site.layout);
}

#[test]
fn a_wal_behind_a_symbolic_link_stays_where_it_is() {
    let site = Site::old(Placement::Link);
    assert_converts(&site.layout);
    site.layout
        .inspect()
        .remove_downgrade_links()
        .run()
        .unwrap();
    assert_eq!(reeve(&site.layout), Serves);
    assert!(is_same_file(
        &site.layout.etcd_wal(),
        site.other_disk.as_ref().unwrap().path()
    ));
}

#[test]
fn the_downgrade_links_follow_the_page_file_until_they_are_removed() {
    let site = Site::converted(Placement::Member);
    let (layout, link) = (&site.layout, site.layout.member.join(PAGES));
    assert_eq!(
        files::names(&layout.member).unwrap(),
        [LOG, RECORD, PAGES, "snap", WAL]
    );
    assert!(is_same_file(&link, &layout.database()) && layout.inspect().has_wal_link());
    files::replace(&layout.database(), PAGE_FILE).unwrap();
    assert!(!is_same_file(&link, &layout.database()));
    layout.refresh_downgrade_links().unwrap();
    assert!(is_same_file(&link, &layout.database()));
    layout.inspect().remove_downgrade_links().run().unwrap();
    assert!(!layout.inspect().has_downgrade_links() && layout.member.join(LOG).is_file());
    // Markers must never replace the page file.
    layout.inspect().write_markers().run().unwrap();
    assert_eq!(reeve(layout), Serves);
}
