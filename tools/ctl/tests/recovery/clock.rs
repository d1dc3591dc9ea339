//! Times across clock steps, restarts and partitions.

use crate::cluster::{Store, launch, three_members};
use crate::fake_clock::{Clock, library};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, fails, has_programs, now, output_of, reevectl,
    reeveutl, succeeds, wait_until,
};
use reeve_api::journalpb::{JournalRequest, JournalResponse, journal_methods};
use reeve_backup::archive::{format_time, parse_time};
use reeve_testing::process;
use reeve_testing::server::Server;
use rustix::process::Signal;

/// A server whose system clock can be stepped, and its archiver.
struct Site {
    server: Server,
    archive: Archive,
    archiver: Archiver,
    clock: Clock,
    _directory: tempfile::TempDir,
}

impl Site {
    fn start() -> Option<Site> {
        library().filter(|_| has_programs())?;
        let (directory, clock) = (directory(), Clock::new());
        let server = clock.attach(launch()).start();
        let archive = Archive::at(&directory.path().join("archive"));
        let archiver = Archiver::start([&server], &archive, &[]);
        archiver.wait_for_output("Snapshot stored");
        Some(Site {
            server,
            archive,
            archiver,
            clock,
            _directory: directory,
        })
    }

    fn put(&self, value: &str) -> i64 {
        Store::new(&self.server).put("key", value)
    }

    /// Checks the revision that a restore and both kinds of undo select for a time.
    #[track_caller]
    fn assert_revision_at(&self, time: &str, revision: i64) {
        let output = succeeds(dry_run(&self.archive, time));
        assert_contains(&output, &[&format!("would restore revision {revision} ")]);
        assert_undo_selects(&self.server, time, &[], revision);
        assert_undo_selects(
            &self.server,
            time,
            &["--from", &self.archive.place],
            revision,
        );
    }

    #[track_caller]
    fn assert_refused(&self, time: &str, parts: &[&str]) {
        assert_contains(&fails(dry_run(&self.archive, time)), parts);
        assert_contains(&fails(undo(&self.server, time, &[])), parts);
    }
}

fn dry_run(archive: &Archive, time: &str) -> std::process::Command {
    reeveutl(&[
        "snapshot",
        "restore",
        &archive.place,
        "--dry-run",
        "--to-time",
        time,
    ])
}

fn undo(server: &Server, time: &str, flags: &[&str]) -> std::process::Command {
    let args = ["undo", "key", "--dry-run", "--to-time", time];
    reevectl([server], &[&args, flags].concat())
}

#[track_caller]
fn assert_undo_selects(server: &Server, time: &str, flags: &[&str], revision: i64) {
    let output = succeeds(undo(server, time, flags));
    assert_contains(&output, &[&format!("Comparing revision {revision} ")]);
    assert!(!output.contains("Warning"), "{output}");
}

fn shifted(time: &str, ms: i64) -> String {
    format_time(parse_time(time).unwrap() + ms)
}

#[test]
fn a_clock_that_was_briefly_ahead_does_not_move_later_writes() {
    let Some(mut site) = Site::start() else {
        return;
    };
    site.clock.set_offset(3600);
    site.put("ahead");
    let skipped = now();
    site.put("still ahead");
    site.clock.set_offset(0);
    let (good, time) = (site.put("good"), now());
    site.archive.wait_for(site.put("mistake"));
    site.assert_revision_at(&time, good);
    site.assert_refused(&skipped, &["the cluster's clock skipped"]);
    assert_eq!(
        site.archiver.output().matches("the clock stepped").count(),
        2
    );
    let audit = succeeds(
        site.archive
            .ctl(&["audit"], &["--values", "--until", &time]),
    );
    assert!(
        audit.contains("value=good") && !audit.contains("mistake"),
        "{audit}"
    );
    succeeds(site.archive.ctl(&["backup", "verify"], &[]));
}

#[test]
fn a_restart_with_the_clock_behind_keeps_earlier_times() {
    let Some(mut site) = Site::start() else {
        return;
    };
    let (good, time) = (site.put("good"), now());
    site.put("mistake");
    site.server.terminate();
    site.clock.set_offset(-86_400);
    site.server.restart();
    site.archive.wait_for(site.put("behind"));
    let restored = succeeds(dry_run(&site.archive, &time));
    assert_contains(&restored, &[&format!("would restore revision {good} ")]);
    let choice = format!("Select --to-revision={good} by the cluster's clock");
    assert_contains(&fails(undo(&site.server, &time, &[])), &[&choice]);
    assert_eq!(site.archive.histories().len(), 1);
}

#[test]
fn a_step_back_at_a_restart_covers_the_time_after_the_archivers_last_read() {
    let Some(mut site) = Site::start() else {
        return;
    };
    let good = site.put("good");
    site.archive.wait_for(good);
    site.server.terminate();
    let time = now();
    std::thread::sleep(std::time::Duration::from_millis(500));
    site.clock.set_offset(-3600);
    site.server.restart();
    site.archive.wait_for(site.put("mistake"));
    let output = succeeds(dry_run(&site.archive, &time));
    assert_contains(&output, &[&format!("would restore revision {good} ")]);
}

#[test]
fn a_restart_with_the_clock_behind_is_a_step_even_if_the_last_write_is_older() {
    let Some(mut site) = Site::start() else {
        return;
    };
    site.put("good");
    let written = now();
    wait_until("the idle archive to advance", || {
        site.archive
            .end()
            .is_some_and(|(_, end)| end > shifted(&written, 4000))
    });
    site.archiver.signal(Signal::STOP);
    site.server.terminate();
    let idle_ms = parse_time(&now()).unwrap() - parse_time(&written).unwrap();
    // The clock returns to just after the write.
    site.clock.set_offset(-idle_ms / 1000);
    site.server.restart();
    let mistake = site.put("mistake");
    site.archiver.signal(Signal::CONT);
    site.archive.wait_for(mistake);
    let text = output_of(&mut dry_run(&site.archive, &shifted(&written, 3900))).stdout;
    assert!(!text.contains(&format!("revision {mistake} ")), "{text}");
    assert_contains(
        &succeeds(site.archive.ctl(&["backup", "status"], &[])),
        &["the clock stepped"],
    );
}

/// `switch` makes a member whose clock is 3 s behind the leader, and returns it. Its next write then has an earlier time than a
/// moment at which the cluster was still idle.
fn assert_undo_leaves_out_the_mistake(good: i64, switch: impl FnOnce() -> Server) {
    std::thread::sleep(std::time::Duration::from_secs(4));
    let time = now();
    let leader = switch();
    Store::new(&leader).put("key", "mistake");
    wait_until("the time to repeat", || shifted(&now(), -3000) > time);
    let output = output_of(&mut undo(&leader, &time, &[]));
    let text = output.stdout + &output.stderr;
    // On a slow machine, the mistake is later than the time by both clocks.
    let answers = [
        format!("--to-revision={good}"),
        format!("Comparing revision {good} "),
    ];
    assert!(answers.iter().any(|answer| text.contains(answer)), "{text}");
}

#[test]
fn undo_notices_a_restart_with_the_clock_behind_on_an_idle_cluster() {
    let Some(mut site) = Site::start() else {
        return;
    };
    assert_undo_leaves_out_the_mistake(site.put("good"), || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        site.server.terminate();
        site.clock.set_offset(-3);
        site.server.restart();
        site.server
    });
}

#[test]
fn undo_notices_a_crash_with_the_clock_behind_on_an_idle_cluster() {
    let Some(mut site) = Site::start() else {
        return;
    };
    assert_undo_leaves_out_the_mistake(site.put("good"), || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        site.server.kill();
        site.clock.set_offset(-3);
        site.server.restart();
        site.server
    });
}

#[test]
fn undo_notices_a_new_leader_with_the_clock_behind_on_an_idle_cluster() {
    if library().is_none() || !has_programs() {
        return;
    }
    let mut clock = Clock::new();
    let mut servers = three_members();
    let leader = servers
        .iter()
        .position(|server| Store::new(server).is_leader());
    let mut behind = servers.remove((leader.unwrap() + 1) % 3);
    behind.terminate();
    clock.set_offset(-3);
    let behind = clock.attach(behind.launch()).start();
    let good = Store::new(&behind).put("key", "good");
    assert_undo_leaves_out_the_mistake(good, || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        let id = Store::new(&behind).range(0).header.unwrap().member_id;
        succeeds(reevectl(&servers, &["move-leader", &format!("{id:x}")]));
        behind
    });
}

#[test]
fn a_time_that_the_clock_repeats_is_refused_with_its_revisions() {
    let Some(mut site) = Site::start() else {
        return;
    };
    let (first, time) = (site.put("first"), now());
    site.put("second");
    site.clock.set_offset(-3600);
    wait_until("an idle cluster to record the step", || {
        site.archiver.output().contains("the clock stepped")
    });
    // Return to about five seconds before the time.
    let elapsed_ms = parse_time(&now()).unwrap() - parse_time(&time).unwrap();
    let offset_seconds = elapsed_ms / 1000 + 5;
    site.clock.set_offset(-offset_seconds);
    let second = site.put("before the time repeats");
    wait_until("the time to repeat", || {
        shifted(&now(), -offset_seconds * 1000) > time
    });
    site.archive.wait_for(site.put("after"));
    let candidates = format!("--to-revision={first} or --to-revision={second}");
    site.assert_refused(&time, &["is ambiguous", &candidates]);
}

#[test]
fn a_small_step_does_not_hide_the_quiet_time_before_a_later_restart() {
    let Some(mut site) = Site::start() else {
        return;
    };
    site.put("first");
    site.clock.set_offset(-2);
    let good = site.put("good");
    // The step may have been reversed, which leaves the first seconds of the pause uncertain.
    std::thread::sleep(std::time::Duration::from_secs(4));
    let time = site.clock.read();
    site.server.terminate();
    site.server.restart();
    site.put("mistake");
    let mut command = undo(&site.server, &time, &[]);
    command.envs(site.clock.environment());
    assert_contains(
        &succeeds(command),
        &[&format!("Comparing revision {good} ")],
    );
}

#[test]
fn times_survive_a_graceful_restart_and_a_crash() {
    let Some(mut site) = Site::start() else {
        return;
    };
    let mut points = Vec::new();
    for is_graceful in [true, false] {
        // The archiver misses the last writes before the restart.
        site.archiver.signal(Signal::STOP);
        points.push((site.put("good"), now()));
        site.put("mistake");
        if is_graceful {
            site.server.terminate();
            site.server.restart();
            site.archiver.signal(Signal::CONT);
        } else {
            site.archiver.signal(Signal::CONT);
            site.archive.wait_for(site.put("archived"));
            site.server.kill();
            site.server.restart();
        }
        site.archive.wait_for(site.put("after"));
        if is_graceful {
            assert_eq!(
                site.archive.histories().len(),
                1,
                "{}",
                site.archiver.output()
            );
        }
    }
    for (revision, time) in points {
        site.assert_revision_at(&time, revision);
    }
}

#[test]
fn a_member_that_was_cut_off_reports_the_leaders_times() {
    if !has_programs() {
        return;
    }
    let (place, servers) = (directory(), three_members());
    let archive = Archive::at(place.path());
    let is_follower = |server: &&Server| !Store::new(server).is_leader();
    let followers: Vec<&Server> = servers.iter().filter(is_follower).collect();
    let (cut_off, store) = (followers[0], Store::new(followers[1]));
    let archiver = Archiver::start([cut_off], &archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    process::signal(cut_off.pid(), Signal::STOP);
    let points: Vec<_> = (0..3).map(|_| (store.put("key", &now()), now())).collect();
    let last = store.put("key", "mistake");
    process::signal(cut_off.pid(), Signal::CONT);
    archive.wait_for(last);
    for (revision, time) in &points {
        assert_contains(
            &succeeds(dry_run(&archive, time)),
            &[&format!("would restore revision {revision} ")],
        );
        assert_undo_selects(cut_off, time, &[], *revision);
    }
    let read = |server, start_index| {
        let request = JournalRequest {
            start_index,
            limit: 4,
            ..JournalRequest::default()
        };
        let response: JournalResponse = Store::new(server).call(journal_methods::READ, &request);
        (response.cluster_identity, response.entries)
    };
    let start_index = read(cut_off, 0).1[0].index - 3;
    for server in &servers {
        assert_eq!(read(server, start_index), read(cut_off, start_index));
    }
}

#[test]
fn a_time_zone_that_cannot_be_loaded_is_refused() {
    if !has_programs() {
        return;
    }
    let archive = Archive::at(directory().path());
    let error = |time| {
        let mut command = dry_run(&archive, time);
        command.env("TZ", "Asia/Nowhere");
        fails(command)
    };
    assert_contains(&error("18:30"), &["time zone \"Asia/Nowhere\" is unknown"]);
    assert!(!error("2026-12-30T18:30:00+09:00").contains("local time"));
}
