//! The restore procedures of etcd's and Kubernetes' guides and their usual mistakes, with either tool on each host.

use std::path::{Path, PathBuf};

use super::{
    OUTVOTED, Operator, SAME_TOKEN, assert_kept_out, assert_stops_serving, await_ready, contents,
    put, rebuild_third,
};
use crate::bad_input::{assert_logs, identifiers};
use crate::data_directory::{assert_refused, count, shell};
use crate::members::{Cluster, Plan, statuses};
use reeve_testing::programs::{self, Oracle};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{assert_success, run, scheduler};

const BUMP: &str = "--bump-revision 1000000000 --mark-compacted";

/// The operator, and the paths of `etcdutl` and `reeveutl`. Returns `None` if the test is skipped.
fn tools(test: &str) -> Option<(Operator, [PathBuf; 2])> {
    let operator = Operator::new(test)?;
    let tools = [Oracle::find(test)?.etcdutl(), operator.reeveutl.clone()];
    Some((operator, tools))
}

/// Saves the snapshot `backup`, and writes a key that it lacks. Returns the snapshot's contents.
fn back_up(operator: &Operator, server: &Server) -> String {
    for command in [
        "put a 1",
        "put a 2",
        "compact 3",
        "lease grant 9000",
        "user add app --no-password",
        "snapshot save backup",
    ] {
        operator.ctl(server, command);
    }
    let saved = contents(server);
    put(server, "mistake");
    saved
}

fn kill_all(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(Server::kill);
}

fn with_wal_dir(launch: Launch) -> Launch {
    let wal = launch.folder().with_file_name("wal");
    launch.argument(format!("--wal-dir={}", wal.display()))
}

/// The directory that holds `data` and `wal`.
fn host(server: &Server) -> &Path {
    server.data_dir().parent().expect("no parent")
}

#[test]
fn etcds_procedure_works_with_either_tool_on_each_host() {
    let _permit = scheduler::shared();
    let Some((operator, [etcdutl, reeveutl])) = tools("runbooks::etcd") else {
        return;
    };
    let Some(old_etcdctl) = programs::fetched("etcd-3.4/etcdctl") else {
        return;
    };
    let mut cluster = Plan::new(3)
        .without_proxies()
        .start_with(|_, launch| launch.argument("--corrupt-check-time=100ms"));
    operator.ctl(&cluster.members[0], "snapshot save empty");
    back_up(&operator, &cluster.members[0]);
    let term = |cluster: &Cluster| {
        run(statuses(&cluster.endpoints()))
            .iter()
            .flatten()
            .map(|status| status.raft_term)
            .max()
    };
    for (tools, source, keys) in [
        ([&etcdutl, &etcdutl, &reeveutl], "backup".to_owned(), 1),
        (
            [&reeveutl, &etcdutl, &reeveutl],
            format!("backup {BUMP}"),
            1,
        ),
        ([&etcdutl, &reeveutl, &etcdutl], format!("empty {BUMP}"), 0),
        ([&old_etcdctl, &reeveutl, &etcdutl], "backup".to_owned(), 1),
    ] {
        let old_term = term(&cluster);
        for (server, tool) in cluster.members.iter_mut().zip(tools) {
            operator.restore_with(tool, server, &source, "etcd-cluster-1");
        }
        (0..2).for_each(|member| cluster.respawn(member));
        await_ready(&mut cluster, &[0, 1]);
        assert!(term(&cluster).is_none_or(|new| Some(new) > old_term));
        // The last host is late.
        put(&cluster.members[0], "later");
        cluster.restart(2);
        assert_eq!(count(&cluster.members[2]), keys + 1, "{source}");
        for server in &cluster.members[..2] {
            assert_eq!(contents(server), contents(&cluster.members[2]));
        }
        assert_eq!(operator.ctl(&cluster.members[0], "alarm list"), "");
    }
}

/// The guide's commands have no membership flags, and an earlier edition used `etcdctl`.
#[test]
fn kubernetes_procedure_works_with_either_tool() {
    let _permit = scheduler::shared();
    let Some((operator, tools)) = tools("runbooks::kubernetes") else {
        return;
    };
    let mut server = Launch::under_test().start();
    let saved = back_up(&operator, &server);
    for tool in tools.iter().chain([&operator.reevectl]) {
        server.kill();
        shell(host(&server), "rm -r data");
        let restore = format!(
            "--data-dir {} snapshot restore backup",
            server.data_dir().display()
        );
        for command in ["--write-out=table snapshot status backup", &restore] {
            let output = operator.run(tool, command);
            assert_success!(output.code, "{command}: {}", output.stderr);
        }
        server.restart();
        assert_eq!(contents(&server), saved);
    }
}

#[test]
fn a_second_restore_host_by_host_is_not_undone() {
    let _permit = scheduler::shared();
    let Some((operator, tools)) = tools("runbooks::twice") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start();
    let saved = back_up(&operator, &cluster.members[0]);
    operator.restore_all(&mut cluster, &[0, 1, 2], "backup", SAME_TOKEN);
    for tool in tools.iter().rev() {
        put(&cluster.members[0], "mistake");
        cluster.await_caught_up();
        for member in 0..3 {
            operator.restore_with(tool, &mut cluster.members[member], "backup", SAME_TOKEN);
            cluster.respawn(member);
            match member {
                0 => assert_logs(&cluster.members[0], &["this member was restored again"]),
                1 => assert_stops_serving(&mut cluster.members[2]),
                _ => await_ready(&mut cluster, &[0, 1, 2]),
            }
        }
        for server in &cluster.members {
            assert_eq!(contents(server), saved);
        }
    }
}

#[test]
fn a_wrong_snapshot_keeps_out_only_its_host_until_it_is_corrected() {
    let _permit = scheduler::shared();
    let Some((operator, [etcdutl, _])) = tools("runbooks::wrong_snapshot") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start();
    let saved = back_up(&operator, &cluster.members[0]);
    operator.ctl(&cluster.members[0], "snapshot save wrong");
    for (server, snapshot) in cluster
        .members
        .iter_mut()
        .zip(["wrong", "backup", "backup"])
    {
        operator.restore_with(&etcdutl, server, snapshot, "new");
    }
    (0..3).for_each(|member| cluster.respawn(member));
    await_ready(&mut cluster, &[1, 2]);
    assert_kept_out(&cluster.members[0]);
    operator.restore_with(&etcdutl, &mut cluster.members[0], "backup", "new");
    cluster.restart(0);
    assert_eq!(contents(&cluster.members[0]), saved);
}

#[test]
fn empty_members_join_one_restored_member() {
    let _permit = scheduler::shared();
    let Some((operator, tools)) = tools("runbooks::empty_members") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start();
    let saved = back_up(&operator, &cluster.members[0]);
    for tool in tools.iter().rev() {
        kill_all(&mut cluster);
        operator.restore_with(tool, &mut cluster.members[0], "backup", SAME_TOKEN);
        cluster.respawn(0);
        assert_logs(&cluster.members[0], &["failed to reach the peer"]);
        // This could be a wiped member that has served with the third. Only the flag or a serving peer rules that out.
        shell(host(&cluster.members[2]), "rm -r data/member");
        let exit = cluster.members[2].launch().run_until_exit();
        assert!(exit.stderr.contains("has never had a leader"), "{exit:?}");
        for (server, state) in cluster.members[1..].iter_mut().zip(["existing", "new"]) {
            shell(host(server), "rm -r data");
            *server = server
                .launch()
                .argument(format!("--initial-cluster-state={state}"))
                .start();
            assert_eq!(contents(server), saved);
        }
    }
}

#[test]
fn the_wal_directory_may_be_named_only_after_the_restore() {
    let _permit = scheduler::shared();
    let Some((operator, tools)) = tools("runbooks::wal_dir") else {
        return;
    };
    let plain = Launch::under_test();
    let separate = with_wal_dir(plain.clone());
    let mut server = separate.clone().start();
    let saved = back_up(&operator, &server);
    let host = host(&server).to_owned();
    for tool in tools.iter().rev() {
        operator.restore_with(tool, &mut server, "backup", SAME_TOKEN);
        let exit = separate.clone().run_until_exit();
        let obstacle = format!("{}/wal: th", host.display());
        assert!(exit.stderr.contains(&obstacle), "the old WAL: {exit:?}");
        shell(&host, "rm -r wal");
        server = separate.clone().start();
        assert_eq!(contents(&server), saved);
        server.kill();
        shell(&host, "rm -r wal; ! ls data/member/wal/*.wal 2>/dev/null");

        let source = format!("backup --wal-dir={}/wal", host.display());
        operator.restore_with(tool, &mut server, &source, SAME_TOKEN);
        server.restart();
        assert_eq!(contents(&server), saved);

        operator.restore_with(tool, &mut server, "backup", SAME_TOKEN);
        shell(&host, "rm -r wal; mkdir wal");
        server = plain.clone().start();
        put(&server, "only in the WAL");
        server.kill();
        assert_refused(separate.clone(), "member/wal holds one");
        shell(&host, "mv data/member/wal/*.wal wal; rm -r data/member/wal");
        server = separate.clone().start();
        assert_eq!(count(&server), 2);
    }
}

#[test]
fn etcds_wal_is_applied_only_if_it_is_newer_than_the_restore() {
    let _permit = scheduler::shared();
    let Some((operator, [etcdutl, reeveutl])) = tools("runbooks::etcd_wal") else {
        return;
    };
    let mut etcd = with_wal_dir(Launch::program(etcdutl.with_file_name("etcd"))).start();
    let reeve = etcd.launch().with_program(&programs::under_test());
    back_up(&operator, &etcd);
    operator.restore_with(&reeveutl, &mut etcd, "backup", SAME_TOKEN);
    let exit = reeve.clone().run_until_exit();
    assert!(exit.stderr.contains("/wal: this WAL was not"), "{exit:?}");
    operator.restore_with(&etcdutl, &mut etcd, "backup", SAME_TOKEN);
    let exit = reeve.clone().run_until_exit();
    assert!(exit.stderr.contains("on top of a restored"), "{exit:?}");
    shell(host(&etcd), "rm -r wal");
    etcd = etcd.launch().start_serving();
    put(&etcd, "later");
    etcd.terminate();
    assert_eq!(count(&reeve.start()), 2);
}

#[test]
fn wider_access_needs_consent_only_if_etcd_saved_the_snapshot() {
    let _permit = scheduler::shared();
    let Some((operator, [etcdutl, _])) = tools("runbooks::access") else {
        return;
    };
    let etcd = Launch::program(etcdutl.with_file_name("etcd"));
    let mut server = etcd.environment("ETCD_ENABLE_V2", "true").start();
    server.wait_for_etcd_versions();
    let reeve = server.launch().with_program(&programs::under_test());
    operator.ctl(&server, "snapshot save etcd");
    operator.restore_with(&etcdutl, &mut server, "etcd", SAME_TOKEN);
    let consent = "--accept-wider-access=enable-v2";
    let exit = reeve.clone().run_until_exit();
    assert!(exit.stderr.contains(consent), "{exit:?}");
    server = reeve.clone().argument(consent).start();
    put(&server, "key");
    operator.ctl(&server, "snapshot save backup");
    let saved = contents(&server);
    operator.restore_with(&etcdutl, &mut server, "backup", SAME_TOKEN);
    assert_eq!(contents(&reeve.start()), saved);
}

#[test]
fn a_rebuild_names_the_wal_of_a_member_that_was_left_out() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("runbooks::left_out") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start_with(|member, launch| {
        if member == 2 {
            with_wal_dir(launch)
        } else {
            launch
        }
    });
    let (_, ids) = identifiers(&cluster);
    back_up(&operator, &cluster.members[0]);
    kill_all(&mut cluster);
    operator.restore_all(&mut cluster, &[0, 1], "backup", "new");
    cluster.respawn(2);
    assert_logs(&cluster.members[2], &[OUTVOTED, "any --wal-dir"]);
    cluster.kill(2);
    let server = &cluster.members[2];
    shell(host(server), "rm -r data");
    let exit = server.launch().subcommand("rebuild").run_until_exit();
    assert!(exit.stderr.contains("/wal belongs to cluster"), "{exit:?}");
    shell(host(server), "rm -r wal");
    rebuild_third(&mut cluster, ids[2]);
}
