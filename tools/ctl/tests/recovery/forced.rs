//! The tools after `--force-new-cluster-bump-amount`, which leaves a gap of a billion revisions.

use crate::archive::archived_server;
use crate::cluster::Store;
use crate::tools::{
    Archive, assert_contains, directory, fails, has_programs, now, reevectl, succeeds,
};

const AMOUNT: i64 = 1_000_000_000;

#[test]
fn backups_history_and_undo_work_on_both_sides_of_a_bump() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (mut server, store, archiver) = archived_server(&archive, &[]);
    let (good, good_time) = (store.put("app/key", "good"), now());
    let last = store.put("app/key", "bad");
    archive.wait_for(last);
    let [old_history] = &archive.history_ids()[..] else {
        panic!("{:?}", archive.histories());
    };

    // The archiver runs through the forced start, and begins a new history.
    server.kill();
    let forced = server.launch().argument("--force-new-cluster");
    let forced = forced.argument(format!("--force-new-cluster-bump-amount={AMOUNT}"));
    let server = forced.start();
    let store = Store::new(&server);
    let (first, first_time) = (store.put("app/other", "1"), now());
    assert_eq!(first, last + AMOUNT + 1);
    archive.wait_for(store.put("app/other", "2"));
    archiver.stop();
    succeeds(archive.ctl(&["backup", "verify"], &[]));

    assert_eq!(Store::new(&archive.restore(&[]).0).state(), store.state());
    let before = archive.restore(&[&format!("--to-revision={good}")]).0;
    assert_eq!(Store::new(&before).contents(), ["app/key=good"]);
    archive.refusal(&[&format!("--to-revision={}", AMOUNT / 2)]);

    let history = succeeds(reevectl([&server], &["history", "app/key"]));
    assert_contains(&history, &["bad"]);
    let undo = |flags: &[&str]| reevectl([&server], &[&["undo", "app/", "--yes"], flags].concat());
    succeeds(undo(&["--to-time", &first_time]));
    assert_eq!(store.contents(), ["app/key=bad", "app/other=1"]);
    for target in [
        format!("--to-time={good_time}"),
        format!("--to-revision={good}"),
    ] {
        assert_contains(&fails(undo(&[&target])), &["--from"]);
    }
    let (from, history) = (&archive.place, old_history);
    succeeds(undo(&[
        "--to-time",
        &good_time,
        "--from",
        from,
        "--history",
        history,
    ]));
    assert_eq!(store.contents(), ["app/key=good"]);
}
