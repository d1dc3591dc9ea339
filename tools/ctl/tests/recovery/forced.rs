//! The tools after a recovery that leaves a gap in the revisions.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, now, reevectl, succeeds,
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
    let forced = forced.argument(format!("--force-new-cluster-bump-exactly={AMOUNT}"));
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
    let list = ["history", "app/", "--prefix", "--from", from];
    let flag = format!("--history={history}");
    assert_contains(&succeeds(reevectl([], &list)), &["app/other", &flag]);
    let earlier = succeeds(reevectl([], &[&list[..], &[flag.as_str()]].concat()));
    assert_contains(&earlier, &["app/key"]);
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

#[test]
fn an_archive_restores_both_sides_of_the_jump_after_a_restore() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    let (good, good_time) = (store.put("key", "good"), now());
    let mut seen = store.put("key", "bad");
    archive.wait_for(seen);
    archiver.stop();
    drop(server);

    // The second recovery starts from the archive of the first.
    let mut points = vec![(good, good_time, "key=good".to_owned())];
    for round in ["first", "second"] {
        let target = format!("--to-revision={}", points[points.len() - 1].0);
        let launch = launch();
        succeeds(archive.recovery_command(&launch, &[&target]));
        let server = launch.start();
        let archiver = Archiver::start([&server], &archive, &[]);
        archiver.wait_for_output("Snapshot stored");

        let store = Store::new(&server);
        let revision = store.put("key", round);
        assert!(revision > seen + 1, "{revision} after {seen}");
        points.push((revision, now(), format!("key={round}")));
        seen = store.put("key", "bad");
        archive.wait_for(seen);
        archiver.stop();
    }

    succeeds(archive.ctl(&["backup", "verify"], &[]));
    for (revision, time, contents) in points {
        for target in [
            format!("--to-revision={revision}"),
            format!("--to-time={time}"),
        ] {
            let (restored, _) = archive.restore(&[&target]);
            assert_eq!(Store::new(&restored).contents(), [&*contents], "{target}");
        }
    }
    archive.refusal(&[&format!("--to-revision={AMOUNT}")]);
}
