//! A member whose page file holds a write that no other member has. The engine writes the file with valid checksums, so only the
//! corruption check between members can detect it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::command::{Body, Encoder, Header, Put};
use reeve_engine::disk::{FileDisk, Operation};
use reeve_engine::mvcc::{Budget, Events, ResponseMode, State, Step};
use reeve_engine::pages::{MappedSource, WritePlan, blocking};

use super::{await_listed, run};
use crate::bad_input::assert_logs;
use crate::members::{Cluster, Plan, name};
use crate::rebuild::{await_three_voters, members, write};
use reeve_testing::server::{EXIT_CORRUPT, Launch};
use reeve_testing::{assert_success, programs, scheduler};

/// The possible exit codes of a diverged member, at startup or while serving.
const FENCED_EXIT_CODES: [Option<i32>; 3] = [EXIT_CORRUPT, Some(1), Some(126)];
/// Address space for the page file.
const MMAP_BYTES: u64 = 1 << 40;

/// Adds a write to the page file of a stopped member, without advancing its applied index.
fn inject_write(pages: &Path) {
    let mut disk = FileDisk::for_this_host().expect("failed to set up disk I/O");
    let source = MappedSource::open(pages, MMAP_BYTES).expect("mmap failed");
    let options = StoreOptions::default();
    let opened = Store::open(&mut disk, pages, Box::new(source), &options, |_| true);
    let opened = opened.expect("failed to open the file");
    let mut store = opened.store;
    let space = Arc::clone(store.space());
    if let Some(request) = store.space_wanted() {
        let allocate = Operation::Allocate {
            file: opened.file,
            offset: request.offset,
            length: request.length,
        };
        blocking::perform(&mut disk, allocate).expect("the disk must have free space");
        store.space_granted(request);
    }
    let applier = space.with_pages(|| Applier::open(&store));
    let mut applier = applier.expect("the file must be intact");
    let before = applier.state();
    let put = Body::Put(Put {
        key: b"nobody else has this",
        value: b"v",
        ..Put::default()
    });
    let command = Encoder::new().encode(&Header::default(), &put);
    let (index, term) = (before.applied_index, before.applied_term);
    let command = command.expect("invalid command");
    let mut task =
        ApplyTask::new(index + 1, term, &command, ResponseMode::Unwanted).expect("invalid command");
    let step = space.with_pages(|| {
        let mut events = Events::new();
        task.step(
            &mut applier,
            &mut store,
            &mut Budget::unlimited(),
            &mut events,
        )
    });
    assert!(matches!(step, Ok(Step::Done(_))));
    let state = State {
        applied_index: index,
        ..applier.state()
    };
    let saved = space.with_pages(|| state.save(&mut store));
    saved.expect("the file must be intact");
    store.publish();
    let plan = WritePlan {
        file: opened.file,
        token: 1,
        sync_bytes: 1 << 20,
    };
    let mut job = store
        .begin_checkpoint((index, term), plan)
        .expect("checkpoint failed");
    blocking::run_job(&mut disk, &mut job);
    store
        .finish_write_out(job)
        .expect("failed to write the file");
}

/// The ID of `member`, according to the member at index `queried_member`.
fn id(cluster: &Cluster, queried_member: usize, member: usize) -> u64 {
    let listed = run(members(&cluster.endpoints()[queried_member]));
    let found = listed.iter().find(|entry| entry.name == name(member));
    found.expect("the member is not listed").id
}

#[test]
fn a_diverged_member_is_reported_fenced_and_rebuilt() {
    let _permit = scheduler::shared();
    let test = "a_diverged_member_is_reported_fenced_and_rebuilt";
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).start_with(|_, launch| {
        launch
            .argument("--corrupt-check-time=1h")
            .argument("--feature-gates=CompactHashCheck=true")
            .argument("--compact-hash-check-time=500ms")
    });
    let leader = cluster.leader();
    let (diverged, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let healthy = [leader, other];
    let endpoints = cluster.endpoints();
    run(write(&endpoints[leader], 0));
    let old_id = id(&cluster, leader, diverged);
    cluster.members[diverged].terminate();
    let data = cluster.members[diverged].data_dir().to_path_buf();
    inject_write(&data.join("member/snap/db"));
    cluster.respawn(diverged);
    run(write(&endpoints[leader], 500));

    let exit = cluster.members[diverged].wait_for_exit();
    assert!(FENCED_EXIT_CODES.contains(&exit.code), "{}", exit.stderr);
    let message = format!("{old_id:x} found data inconsistency with peers");
    assert!(exit.stderr.contains(&message), "{}", exit.stderr);
    assert!(data.join("member/reeve.fenced").exists());
    await_listed(&mut cluster, &healthy, &[old_id]);
    let divergence_line = format!("member {old_id:x} differs from the majority of the members");
    for member in healthy {
        assert_logs(&cluster.members[member], &[divergence_line.as_str()]);
    }
    // The other members keep serving, even after a restart.
    for member in healthy {
        run(write(&endpoints[member], 1000));
    }
    for member in healthy {
        cluster.kill(member);
    }
    for member in healthy {
        cluster.respawn(member);
    }
    cluster.leader();
    await_listed(&mut cluster, &healthy, &[old_id]);
    run(write(&endpoints[other], 1500));

    let exit = cluster.members[diverged].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    assert!(exit.stderr.contains("reeve rebuild"), "{}", exit.stderr);
    let rebuild = cluster.members[diverged].launch().subcommand("rebuild");
    let rebuild_exit = rebuild.run_until_exit();
    assert_success!(rebuild_exit.code, "{}", rebuild_exit.stderr);
    cluster.restart(diverged);
    await_three_voters(&mut cluster, leader, old_id);
    // The rebuilt member also lists the alarm, until an operator disarms it.
    await_listed(&mut cluster, &[0, 1, 2], &[old_id]);
    let disarmed = run(super::change_alarm(
        &endpoints[diverged],
        super::AlarmAction::Deactivate,
        old_id,
    ));
    assert_eq!(disarmed.expect("disarm failed").len(), 1);
    await_listed(&mut cluster, &[0, 1, 2], &[]);
    run(write(&endpoints[diverged], 2000));
    std::thread::sleep(Duration::from_secs(2));
    await_listed(&mut cluster, &[0, 1, 2], &[]);
    cluster.assert_all_running();
}

#[test]
fn a_fenced_member_is_listed_while_alarms_cannot_be_replicated() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_fenced_member_is_listed_while_alarms_cannot_be_replicated") {
        return;
    }
    // A cluster also keeps the first command format for as long as one of its members has never served.
    let mut cluster = Plan::new(3).without_proxies().start_with(|_, launch| {
        let launch = launch.environment("REEVE_COMMAND_FORMAT", "1");
        launch.argument("--corrupt-check-time=500ms")
    });
    let diverged_id = id(&cluster, 0, 2);
    cluster.members[2].terminate();
    inject_write(&cluster.members[2].data_dir().join("member/snap/db"));
    cluster.respawn(2);
    cluster.members[2].wait_for_exit();
    await_listed(&mut cluster, &[0, 1], &[diverged_id]);
}

#[test]
fn the_initial_corruption_check_stops_a_diverged_member() {
    let _permit = scheduler::shared();
    let test = "the_initial_corruption_check_stops_a_diverged_member";
    if !programs::only_for_reeve(test) {
        return;
    }
    // Keep the periodic check from detecting the divergence first.
    let mut cluster = Plan::new(3).stable_leader().start_with(|_, launch| {
        launch
            .argument("--feature-gates=InitialCorruptCheck=true")
            .argument("--corrupt-check-time=1h")
    });
    let leader = cluster.leader();
    let diverged = (leader + 1) % 3;
    let endpoints = cluster.endpoints();
    run(write(&endpoints[leader], 0));
    let diverged_id = id(&cluster, leader, diverged);
    let restart = |cluster: &mut Cluster| {
        cluster.members[diverged].terminate();
        run(write(&endpoints[leader], 500));
    };
    restart(&mut cluster);
    cluster.restart(diverged);
    let lines = cluster.members[diverged].stderr.lines_so_far().concat();
    let success_line = "initial corruption checking passed; no corruption";
    assert!(lines.contains(success_line), "{lines}");
    // The check must not have passed merely because no peer responded.
    assert!(!lines.contains("cannot fetch hash"), "{lines}");

    restart(&mut cluster);
    let data = cluster.members[diverged].data_dir().to_path_buf();
    let pages = data.join("member/snap/db");
    inject_write(&pages);
    cluster.respawn(diverged);
    let exit = cluster.members[diverged].wait_for_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    let message = format!("{diverged_id:x} found data inconsistency with peers");
    for message in [&message[..], "checkInitialHashKV failed", "reeve rebuild"] {
        assert!(exit.stderr.contains(message), "{}", exit.stderr);
    }
    run(write(&endpoints[leader], 1000));
    let rebuild_exit = cluster.members[diverged]
        .launch()
        .subcommand("rebuild")
        .run_until_exit();
    assert_success!(rebuild_exit.code, "{}", rebuild_exit.stderr);
    cluster.restart(diverged);
    await_three_voters(&mut cluster, leader, diverged_id);
}

#[test]
fn corruption_checks_follow_the_configured_interval() {
    let _permit = scheduler::shared();
    let test = "corruption_checks_follow_the_configured_interval";
    if !programs::only_for_reeve(test) {
        return;
    }
    let hourly = |_, launch: Launch| launch.argument("--corrupt-check-time=1h");
    let mut cluster = Plan::new(3)
        .stable_leader()
        .without_proxies()
        .start_with(hourly);
    let leader = cluster.leader();
    let (diverged, next) = ((leader + 1) % 3, (leader + 2) % 3);
    let endpoints = cluster.endpoints();
    run(write(&endpoints[leader], 0));
    cluster.members[diverged].terminate();
    let data = cluster.members[diverged].data_dir().to_path_buf();
    inject_write(&data.join("member/snap/db"));
    cluster.restart(diverged);
    run(write(&endpoints[leader], 500));
    // With the default interval, a check would have run by now.
    std::thread::sleep(Duration::from_secs(7));
    cluster.assert_all_running();
    // A new leader runs a check immediately.
    cluster.make_leader(next);
    let exit = cluster.members[diverged].wait_for_exit();
    assert!(FENCED_EXIT_CODES.contains(&exit.code), "{}", exit.stderr);
}
