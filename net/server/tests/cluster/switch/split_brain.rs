//! Operator mistakes that must not lead to two clusters, or to a cluster that silently lacks etcd's data.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use reeve_datadir::layout::Layout;
use reeve_import::election::Stage;
use reeve_import::switch::Switch;

use super::rolling::{FORWARDING, WAITING, await_serving, etcd_cluster, replace, restore};
use super::{
    as_reeve, assert_exits, await_log, await_true, ctl, has_logged, oracle, tool, try_ctl,
};
use reeve_testing::http1::Http;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::scheduler;
use reeve_testing::server::Server;

const FORCE: &str = "--force-new-cluster";

pub(super) fn copy_directory(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    let [from, to] = [from, to].map(|path| path.display().to_string());
    let (succeeded, printed) = tool(Path::new("cp"), &["-a", &from, &to]);
    assert!(succeeded, "{printed}");
}

/// Retries a command, which can fail during a leader election or while a member starts.
pub(super) fn await_success(oracle: &Oracle, server: &Server, command: &str) {
    await_true(command, || try_ctl(oracle, server, command).code == Some(0));
}

/// The response to `GET /members` on the peer port, which may not be open yet.
fn get_members(server: &Server) -> io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", server.peer_port()))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"GET /members HTTP/1.0\r\n\r\n")?;
    io::read_to_string(stream)
}

fn open(server: &Server) -> Switch {
    Switch::open(Layout::new(server.data_dir(), None)).expect("the member's files")
}

#[test]
fn a_member_with_an_empty_directory_does_not_replace_the_data() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::empty") else {
        return;
    };
    let reeve = programs::under_test();
    let mut cluster = etcd_cluster(&oracle, 3);
    let data = cluster.members[0].data_dir().to_owned();
    await_success(&oracle, &cluster.members[0], "put a 1");
    (0..3).for_each(|member| cluster.kill(member));
    fs::remove_dir_all(&data).expect("a directory");

    // The empty member starts first, and bootstraps with the IDs of the etcd cluster.
    replace(&mut cluster, 0, &reeve);
    await_true("a member list", || {
        get_members(&cluster.members[0]).is_ok_and(|response| response.contains("peerURLs"))
    });
    assert_exits(as_reeve(&cluster.members[1]), "not imported from etcd");
    cluster.kill(0);

    // A member with data starts first.
    replace(&mut cluster, 1, &reeve);
    await_log(&cluster.members[1], WAITING);
    let empty = cluster.members[0]
        .launch()
        .data_dir(data.with_file_name("empty"));
    assert_exits(empty, "would bootstrap an empty cluster");

    // The member that has bootstrapped needs a snapshot.
    replace(&mut cluster, 2, &reeve);
    await_serving(&mut cluster, &[1, 2]);
    cluster.restart(0);
    for server in &cluster.members {
        assert_eq!(ctl(&oracle, server, "get a --consistency=s"), "a\n1\n");
    }
}

/// kubeadm rolls a member back by restoring a copy of its data directory, which has no fence.
#[test]
fn etcd_on_a_copy_is_stopped_and_its_writes_are_not_discarded() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::copied") else {
        return;
    };
    let reeve = programs::under_test();
    let mut cluster = etcd_cluster(&oracle, 3);
    replace(&mut cluster, 0, &reeve);
    await_log(&cluster.members[0], FORWARDING);
    await_success(&oracle, &cluster.members[1], "put a 1");
    cluster.kill(1);
    let etcd = cluster.members[1].launch();
    let (data, copy) = (etcd.folder(), etcd.folder().with_file_name("copy"));
    copy_directory(data, &copy);
    // This directory blocks a temporary file, so that member 1 fails after it has voted and before it joins.
    fs::create_dir(data.join("member/reeve.new")).expect("a directory");
    assert_exits(as_reeve(&cluster.members[1]), "reeve.new");
    await_serving(&mut cluster, &[0]);
    copy_directory(&copy, data);
    assert_exits(etcd.clone(), "permanently removed");
    assert!(cluster.members[2].is_running(), "it was never replaced");

    // While the seed is down, nothing keeps etcd from regaining its quorum.
    cluster.kill(0);
    cluster.members[1] = etcd.clone().start();
    // The second put makes the commit index of the first one durable.
    for command in ["put b 1", "put b 2"] {
        await_success(&oracle, &cluster.members[1], command);
    }
    (1..3).for_each(|member| cluster.kill(member));
    cluster.restart(0);
    for server in &cluster.members[1..] {
        assert_exits(as_reeve(server), "entries that the Reeve cluster lacks");
    }

    // The operator decides to keep the data of the Reeve cluster.
    fs::remove_dir_all(data).expect("a directory");
    let learner = as_reeve(&cluster.members[1]).start();
    assert_eq!(ctl(&oracle, &learner, "get a z --consistency=s"), "a\n1\n");
}

#[test]
fn a_forced_member_does_not_elect_a_second_seed() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::forced_follower") else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 3);
    // Restored members have equal logs.
    let snapshot = cluster.members[0].data_dir().with_file_name("snapshot");
    let snapshot = snapshot.display().to_string();
    ctl(
        &oracle,
        &cluster.members[0],
        &format!("snapshot save {snapshot}"),
    );
    (0..3).for_each(|member| cluster.kill(member));
    (0..2).for_each(|member| restore(&oracle, &cluster.members[member].launch(), &snapshot));
    let mut candidate = open(&cluster.members[0]);
    candidate.import(&mut |_| {}).expect("an import");
    candidate.advance(Stage::Fenced).expect("a fence");
    candidate.complete(None).expect("a complete import");
    let vote = Stage::Follows(candidate.report().member);
    open(&cluster.members[1]).advance(vote).expect("a vote");
    drop(candidate);

    // Reading a FIFO blocks, which holds member 0 in standby without a status, as a long import does.
    let status = cluster.members[0]
        .data_dir()
        .join("member/reeve.import/switch.json");
    let saved = fs::read(&status).expect("the status");
    fs::remove_file(&status).expect("the status");
    assert!(tool(Path::new("mkfifo"), &[&status.display().to_string()]).0);
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], "found an etcd data directory");
    let forced = as_reeve(&cluster.members[1]).argument(FORCE);
    let waiting = forced.clone().spawn();
    await_log(&waiting, "waiting for a member to report");
    let mut peer = Http::connect(&format!("127.0.0.1:{}", waiting.peer_port()));
    assert!(peer.request("GET", "/members", &[], "").body.is_empty());

    fs::write(&status, saved).expect("the FIFO");
    await_log(&waiting, "has voted for member");
    assert!(!has_logged(&cluster.members[0], "this member's data"));
    drop(waiting);
    cluster.kill(0);
    assert_eq!(
        ctl(&oracle, &forced.start(), "member list").lines().count(),
        1
    );
}
