//! Migrations from etcd that an earlier release began and this build completes.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::{PREVIOUS, RECENT, answers, assert_same, dump, release_build, unpack, workload};
use crate::data_directory::{count, put, reeveutl, shell};
use crate::members::{Plan, url};
use reeve_testing::command::Running;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::server::{Launch, Membership};
use reeve_testing::{run, scheduler};

/// The fixtures of an in-place migration, each with the name of a temporary file in `member`. A directory of that name stops the
/// release before it installs its files, or just before it has finished.
const INTERRUPTED: [(&str, &str); 2] = [("elected", "reeve.tmp"), ("installing", "reeve.new")];

/// The fixture with the data of an etcd and the copy that `reeveutl migrate` has made of it.
const FOLLOWING: &str = "following";

const PEER_PORT: u16 = super::PEER_PORT + 90;

fn launch(program: &Path, data: &Path) -> Launch {
    let membership = Membership {
        name: "m1".to_owned(),
        peer_url: url(PEER_PORT),
        initial_cluster: format!("m1={}", url(PEER_PORT)),
    };
    let launch = Launch::program(program.to_path_buf()).data_dir(data);
    let launch = launch.peer_port(PEER_PORT).membership(membership);
    launch.argument("--bcrypt-cost=4")
}

/// Creates the fixtures with the server under test and the `reeveutl` next to it.
pub fn record(folder: &Path) {
    let (oracle, release) = (
        Oracle::find("record").expect("no etcd"),
        programs::under_test(),
    );
    let data = folder.join(FOLLOWING).join("etcd");
    let mut etcd = launch(&oracle.etcd(), &data).start();
    run(workload::populate(&etcd.endpoint()));
    let mut command = Command::new(release.with_file_name("reeveutl"));
    command.args(["migrate", &format!("--from=http://{}", etcd.endpoint())]);
    command.arg("--data-dir").arg(data.with_file_name("copy"));
    let mut tool = Running::start(&mut command);
    tool.wait_for_log("following etcd");
    tool.process.signal(Signal::TERM);
    // Its output ends when it exits.
    tool.stderr.finished();
    put(&etcd, "not in the copy yet");
    // Until it restarts, etcd responds from a cache of the hashes that it computed while compacting.
    etcd.terminate();
    etcd.restart();
    let state = run(dump::state(&etcd.endpoint()));
    etcd.terminate();
    for (fixture, obstacle) in INTERRUPTED {
        let copy = format!("mkdir {fixture}; cp -a {FOLLOWING}/etcd {fixture}");
        shell(folder, &copy);
        let data = folder.join(fixture).join("etcd");
        let obstacle = data.join("member").join(obstacle);
        fs::create_dir(&obstacle).expect("mkdir failed");
        let exit = launch(&release, &data).run_until_exit();
        assert!(exit.stderr.contains("Is a directory"), "{}", exit.stderr);
        fs::remove_dir(obstacle).expect("rmdir failed");
    }
    fs::write(folder.join("migration.answers"), state).expect("failed to write the file");
}

#[test]
fn an_interrupted_migration_is_completed() {
    let test = "released::migration";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    for release in RECENT {
        complete_migrations(test, release);
    }
}

fn complete_migrations(test: &str, release: &str) {
    let expected = answers(release, "migration");
    let assert_migrated = |data: &Path, label: &str| {
        let server = launch(&programs::under_test(), data).start();
        assert_same(&run(dump::state(&server.endpoint())), &expected, label);
        shell(
            data,
            "test ! -L member/snap/db; test ! -e member/reeve.pages",
        );
    };
    for (fixture, _) in INTERRUPTED {
        let folder = unpack(release, fixture);
        let data = folder.path().join("etcd");
        assert!(data.join("member/reeve.import").is_dir());
        assert_migrated(&data, fixture);
    }
    let (Some(oracle), Some(tool)) = (Oracle::find(test), programs::built_program("reeveutl"))
    else {
        return;
    };
    let folder = unpack(release, FOLLOWING);
    assert!(folder.path().join("copy/member.migrating").is_dir());
    let mut etcd = launch(&oracle.etcd(), &folder.path().join("etcd")).start();
    let from = etcd.endpoint();
    let command = format!("migrate --from=http://{from} --data-dir=copy --cut-over");
    reeveutl(&tool, folder.path(), &command);
    etcd.terminate();
    assert_migrated(&folder.path().join("copy"), FOLLOWING);
}

#[test]
fn a_rolling_migration_mixes_the_previous_release_with_this_build() {
    let test = "released::rolling_migration";
    let _permit = scheduler::shared();
    let (Some(oracle), Some(older)) = (Oracle::find(test), release_build(test, PREVIOUS)) else {
        return;
    };
    let mut cluster = Plan::new(3)
        .program(oracle.etcd())
        .without_proxies()
        .start();
    cluster.wait_for_etcd_versions();
    put(&cluster.members[0], "key");
    // The first two are a quorum, so they elect the seed between them.
    let newer = programs::under_test();
    for (server, program) in cluster.members.iter_mut().zip([&older, &newer]) {
        server.terminate();
        *server = server.launch().with_program(program).spawn();
    }
    cluster.kill(2);
    for server in &mut cluster.members[..2] {
        assert!(server.wait_until_ready(), "timed out: {}", server.printed());
    }
    cluster.members[2] = cluster.members[2].launch().with_program(&older).start();
    cluster.await_caught_up();
    assert!(cluster.members.iter().all(|server| count(server) == 1));
}
