//! Compatibility with earlier releases: their data must always open, and members of the latest one must work in a cluster with
//! this build.
//!
//! Each directory named after a release's commit holds archived data directories and the dumps that the release produced for them.
//! `released/build` builds such a release, and `released/record` creates the directory.

mod dump;
mod jump;
mod large;
mod layout;
mod migration;
mod v2;
mod workload;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use flate2::read::GzDecoder;
use tempfile::TempDir;

use crate::data_directory::{count, put};
use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::{Cluster, Plan, name, url};
use crate::membership;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Membership};
use reeve_testing::{programs, run, scheduler, wait_until};

/// Each release with its fixtures. The first release had no separate layout for large stores, and only the second changed it.
const RELEASES: [(&str, &[(&str, usize)]); 10] = [
    ("694e89e", FIXTURES.split_at(3).0),
    ("c491ea5", &FIXTURES),
    (OLD_LAYOUT, FIXTURES.split_at(3).0),
    ("dc5831dd", FIXTURES.split_at(3).0),
    ("ccc0ad4e", FIXTURES.split_at(3).0),
    ("04166ff7", FIXTURES.split_at(3).0),
    ("402ec8fb", FIXTURES.split_at(3).0),
    ("f75a381d", FIXTURES.split_at(3).0),
    ("cf40ecef", FIXTURES.split_at(3).0),
    (PREVIOUS, FIXTURES.split_at(3).0),
];

/// The last release that kept its data outside `member/snap` and `member/wal`.
const OLD_LAYOUT: &str = "5540004e";

/// The latest release.
const PREVIOUS: &str = "ad4777cb";

/// The releases with packed values, v2 keys and in-place migration from etcd.
const RECENT: [&str; 8] = [
    OLD_LAYOUT, "dc5831dd", "ccc0ad4e", "04166ff7", "402ec8fb", "f75a381d", "cf40ecef", PREVIOUS,
];

/// Each fixture and its number of members:
///
/// - `stopped`: a member that was shut down cleanly.
/// - `killed`: a member that was killed.
/// - `three`: three members, of which one was shut down and two were killed.
/// - `large`: a killed member with the layout of a large store.
const FIXTURES: [(&str, usize); 4] = [("stopped", 1), ("killed", 1), ("three", 3), ("large", 1)];

/// The first peer port of the fixtures' members, whose peer URLs are stored in their data. These ports are above the range that
/// other tests use and below the ephemeral range.
const PEER_PORT: u16 = 30_100;

fn fixtures_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/released")
}

/// The launch settings of the members whose data directories are in `folder`.
fn launches(program: &Path, folder: &Path, members: usize) -> Vec<Launch> {
    let port = |member: usize| PEER_PORT + 10 * members as u16 + member as u16;
    let listed = (0..members).map(|member| format!("{}={}", name(member), url(port(member))));
    let initial_cluster = listed.collect::<Vec<_>>().join(",");
    let launch = |member| {
        Launch::program(program.to_path_buf())
            .data_dir(folder.join(name(member)))
            .peer_port(port(member))
            .membership(Membership {
                name: name(member),
                peer_url: url(port(member)),
                initial_cluster: initial_cluster.clone(),
            })
            .argument("--checkpoint-bytes=1048576")
            .argument("--enable-v2")
    };
    (0..members).map(launch).collect()
}

fn temporary() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir")
}

fn unpack(release: &str, fixture: &str) -> TempDir {
    let folder = temporary();
    let archive = fixtures_dir().join(format!("{release}/{fixture}.tar.gz"));
    let archive = File::open(&archive).expect("failed to open the file");
    let unpacked = tar::Archive::new(GzDecoder::new(archive)).unpack(folder.path());
    unpacked.expect("invalid archive");
    folder
}

/// The dump that was recorded with a fixture.
fn answers(release: &str, fixture: &str) -> String {
    let path = fixtures_dir().join(format!("{release}/{fixture}.answers"));
    fs::read_to_string(path).expect("failed to read the file")
}

fn state(endpoint: &str, has_v2_keys: bool) -> String {
    let v3 = run(dump::state(endpoint));
    if has_v2_keys {
        v3 + &v2::state(endpoint)
    } else {
        v3
    }
}

/// The server of a release. Prints a skip notice if it has not been built.
fn release_build(test: &str, release: &str) -> Option<PathBuf> {
    let builds = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("released");
    let program = builds.join(release).join("reeve");
    if !program.is_file() {
        reeve_testing::skip(&format!(
            "{test}: no build of {release}; net/server/tests/cluster/released/build builds it"
        ));
        return None;
    }
    programs::only_for_reeve(test).then_some(program)
}

/// The server of the latest release. Prints a skip notice if it has not been built.
pub fn previous_release(test: &str) -> Option<PathBuf> {
    release_build(test, PREVIOUS)
}

/// Asserts that two texts are equal, and reports the first line that differs.
fn assert_same(found: &str, expected: &str, label: &str) {
    let mut lines = found.lines().zip(expected.lines());
    let first_difference = lines.find(|(found, expected)| found != expected);
    assert_eq!(first_difference, None, "{label}");
    assert_eq!(
        found.len(),
        expected.len(),
        "{label}: the line counts differ"
    );
}

#[test]
fn data_from_earlier_releases_opens_intact() {
    let test = "data_from_earlier_releases_opens_intact";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    for (release, fixtures) in RELEASES {
        for &(fixture, members) in fixtures {
            let (folder, mut expected) = (unpack(release, fixture), answers(release, fixture));
            let (data, is_recent) = (folder.path().join(name(0)), RECENT.contains(&release));
            assert!(fixture != "stopped" || large::has_packed_values(&data) == is_recent);
            assert!(fixture != "large" || large::has_layout(&data));
            let program = programs::under_test();
            let launches = launches(&program, folder.path(), members);
            let mut cluster = Cluster::start(program, launches, None);
            // Start three times: on the release's data, on the same data after this build has opened it, and after this build has
            // written to it.
            for ordinal in ["first", "second", "third"] {
                for endpoint in cluster.endpoints() {
                    let label = format!("{release}, {fixture}, {ordinal} start");
                    assert_same(&state(&endpoint, is_recent), &expected, &label);
                }
                if ordinal == "third" {
                    break;
                }
                if ordinal == "second" {
                    let first = cluster.endpoints().remove(0);
                    run(workload::resume(&first));
                    expected = state(&first, is_recent);
                }
                for member in 0..members {
                    cluster.members[member].terminate();
                    cluster.respawn(member);
                }
                for server in &cluster.members {
                    assert!(server.wait_until_ready(), "timed out");
                }
            }
            // Members with peers are converted only after a checkpoint has recorded the upgrade of the cluster.
            let database = data.join("member/snap/db").symlink_metadata();
            let is_converted = database.is_ok_and(|database| database.is_file());
            assert!(
                is_converted || (members > 1 && !is_recent),
                "{release}, {fixture}"
            );
        }
    }
}

/// Creates a release's fixtures. `released/record` runs this with the release as the server under test.
#[test]
fn record() {
    let Some(folder) = std::env::var_os("REEVE_RECORD") else {
        return;
    };
    let folder = PathBuf::from(folder);
    migration::record(&folder);
    jump::record(&folder);
    // `large` is worth its size only for a release that changes that layout.
    let has_large = std::env::var_os("REEVE_RECORD_LARGE").is_some();
    for &(fixture, members) in &FIXTURES[..3 + usize::from(has_large)] {
        let program = programs::under_test();
        let launches = launches(&program, &folder.join(fixture), members);
        let mut cluster = Cluster::start(program, launches, None);
        let first = cluster.endpoints().remove(0);
        if fixture == "large" {
            run(large::grow_and_shrink(
                &first,
                cluster.members[0].data_dir(),
            ));
        }
        run(workload::populate(&first));
        v2::populate(&first);
        let responses: Vec<String> = cluster
            .endpoints()
            .iter()
            .map(|endpoint| state(endpoint, true))
            .collect();
        assert!(responses.iter().all(|response| *response == responses[0]));
        fs::write(folder.join(format!("{fixture}.answers")), &responses[0])
            .expect("failed to write the file");
        for member in 0..members {
            if matches!(fixture, "stopped" | "three") && member == 0 {
                cluster.members[member].terminate();
            } else {
                cluster.members[member].kill();
            }
        }
    }
}

/// Long enough for the leader to learn every member's command format.
const UPGRADE_DELAY: Duration = Duration::from_secs(3);

/// Replaces the members of the latest release with this build one at a time, under client load. That release has the same formats
/// as this build, so it then replaces them all again.
#[test]
fn a_release_is_upgraded_member_by_member() {
    let test = "a_release_is_upgraded_member_by_member";
    let _permit = scheduler::shared();
    let Some(older) = previous_release(test) else {
        return;
    };
    let mut random = Random::with_logged_seed(test);
    let folder = temporary();
    let secret = folder.path().join("secret");
    fs::write(&secret, "secret").expect("failed to write the file");
    let secret = format!("--peer-secret-file={}", secret.display());
    let plan = Plan::new(3).program(older.clone()).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument(&secret));
    let workload = start_workload(&cluster, &mut random);
    let leader = cluster.leader();
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    let replace = |cluster: &mut Cluster, member: usize, program: &Path| {
        cluster.members[member].terminate();
        let launch = cluster.members[member].launch();
        cluster.members[member] = launch.with_program(program).start();
    };
    let newer = programs::under_test();
    replace(&mut cluster, first, &newer);
    assert_writes(&workload, &mut cluster, "led by the release");
    cluster.make_leader(first);
    assert_writes(&workload, &mut cluster, "led by this build");
    // Any member can be rolled back as long as one member still runs the old release.
    replace(&mut cluster, first, &older);
    assert_writes(&workload, &mut cluster, "after one rollback");
    for member in [first, second, leader] {
        replace(&mut cluster, member, &newer);
        assert_writes(&workload, &mut cluster, "after the next upgrade");
        cluster.make_leader(member);
    }
    thread::sleep(UPGRADE_DELAY);
    cluster.assert_all_running();

    for member in [first, second, leader] {
        replace(&mut cluster, member, &older);
        assert_writes(&workload, &mut cluster, "after the next downgrade");
        cluster.make_leader(member);
        assert_writes(&workload, &mut cluster, "led by a downgraded member");
    }
    cluster.assert_all_running();
    assert_consistent(test, &workload.finish(), &cluster);
}

#[test]
fn a_member_joins_a_cluster_of_the_other_release() {
    let _permit = scheduler::shared();
    let Some(older) = previous_release("released::joins") else {
        return;
    };

    let newer = programs::under_test();
    for (founder, joiner) in [(&older, &newer), (&newer, &older)] {
        let plan = Plan::new(1).program(founder.clone());
        let mut cluster = plan.without_proxies().start();
        put(&cluster.members[0], "before");

        let launch = membership::new_member(&cluster, 1).with_program(joiner);
        let endpoint = cluster.members[0].endpoint();
        let added = membership::add(&endpoint, launch.peer_listen_port(), true);
        cluster.start_member(launch);
        membership::promote(&endpoint, added.id);

        put(&cluster.members[1], "after");
        assert!(cluster.members.iter().all(|server| count(server) == 2));
    }
}

/// An offer has the bytes of an acknowledgement, and the two releases tell them apart in different ways.
#[test]
fn a_follower_commits_the_offers_of_the_other_release() {
    let _permit = scheduler::shared();
    let Some(older) = previous_release("released::offers") else {
        return;
    };
    let programs = [older, programs::under_test()];
    let mut cluster = Plan::new(2).without_proxies().start_with(|member, launch| {
        let launch = launch.with_program(&programs[member]);
        launch.argument("--follower-commit=always")
    });

    for (leader, follower) in [(0, 1), (1, 0)] {
        cluster.make_leader(leader);
        let follower = &cluster.members[follower];
        let commits_after_put = || {
            put(follower, "key");
            follower.metric("reeve_follower_commits_total")
        };
        wait_until!(
            Duration::from_secs(60),
            commits_after_put() > 0,
            "no offer was committed"
        );
    }
}
