//! Clusters with members of release 0.3.0, which state no origin, and of later releases.

use std::path::{Path, PathBuf};

use super::{OUTVOTED, Operator, SAME_TOKEN, TIMEOUT, assert_kept_out, await_ready, contents, put};
use crate::bad_input::{assert_logs, identifiers};
use crate::members::{Cluster, Plan};
use reeve_testing::{programs, scheduler, wait};

fn old_server() -> Option<PathBuf> {
    programs::fetched("released/ccc0ad4e/reeve")
}

fn replace(cluster: &mut Cluster, member: usize, program: &Path) {
    let server = &mut cluster.members[member];
    server.terminate();
    *server = server.launch().with_program(program).spawn();
}

#[test]
fn a_restored_cluster_is_upgraded_and_rolled_back() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("origin::upgrade") else {
        return;
    };
    let releases = [
        old_server(),
        programs::fetched("released/04166ff7/reeve"),
        programs::fetched("released/402ec8fb/reeve"),
        programs::fetched("released/f75a381d/reeve"),
        programs::fetched("released/cf40ecef/reeve"),
    ];
    for old in releases.into_iter().flatten() {
        upgrade_and_roll_back(&operator, old);
    }
}

fn upgrade_and_roll_back(operator: &Operator, old: PathBuf) {
    let new = programs::under_test();
    // Releases before 0.7.0 cannot read lease checkpoints.
    let plan = Plan::new(3).program(old.clone()).without_proxies();
    let mut cluster =
        plan.start_with(|_, launch| launch.argument("--feature-gates=LeaseCheckpoint=false"));
    put(&cluster.members[0], "before");
    operator.ctl(&cluster.members[0], "snapshot save backup");
    // Next to 0.3.0, only the first member records the start of the restored log.
    replace(&mut cluster, 0, &new);
    await_ready(&mut cluster, &[0]);
    // Release 0.3.0 states no origin, so it would get the entry of a revision jump, and stop.
    let backup = "backup --bump-revision=0";
    operator.restore_all(&mut cluster, &[0, 1, 2], backup, SAME_TOKEN);
    let upgrade = [(1, &new), (0, &old), (0, &new), (2, &new)];
    let rollback = [(1, &old), (2, &old), (0, &old)];
    for (member, program) in upgrade.into_iter().chain(rollback) {
        replace(&mut cluster, member, program);
        await_ready(&mut cluster, &[member]);
        put(&cluster.members[member], "after");
        let other = &cluster.members[(member + 1) % 3];
        assert_eq!(contents(other), contents(&cluster.members[member]));
        let printed = cluster.printed();
        assert!(!printed.contains("mismatch"), "{printed}");
    }
}

#[test]
fn a_member_that_replayed_the_log_on_a_backup_is_found_during_the_upgrade() {
    let _permit = scheduler::shared();
    let (Some(operator), Some(old)) = (Operator::new("origin::replayed"), old_server()) else {
        return;
    };
    let new = programs::under_test();
    let mut cluster = Plan::new(3).program(old).without_proxies().start();
    let (_, ids) = identifiers(&cluster);
    put(&cluster.members[0], "before");
    operator.ctl(&cluster.members[0], "snapshot save backup");
    operator.restore_all(&mut cluster, &[2], "backup", SAME_TOKEN);
    assert_ne!(contents(&cluster.members[2]), contents(&cluster.members[0]));

    replace(&mut cluster, 0, &new);
    await_ready(&mut cluster, &[0]);
    cluster.make_leader(0);
    let alarm = format!("memberID:{} alarm:CORRUPT", ids[2]);
    wait::until_ok(TIMEOUT, || {
        let alarms = operator.ctl(&cluster.members[1], "alarm list");
        alarms.contains(&alarm).then_some(()).ok_or(alarms)
    });
    replace(&mut cluster, 1, &new);
    await_ready(&mut cluster, &[1]);
    replace(&mut cluster, 2, &new);
    assert_logs(&cluster.members[2], &[OUTVOTED]);
    assert_kept_out(&cluster.members[2]);
    put(&cluster.members[1], "after");
}

#[test]
fn an_upgraded_member_stays_out_of_a_cluster_that_its_wiped_peers_have_founded() {
    let _permit = scheduler::shared();
    let Some(old) = old_server() else {
        return;
    };
    let new = programs::under_test();
    let mut cluster = Plan::new(3).program(old).without_proxies().start();
    put(&cluster.members[0], "before");
    for member in 0..3 {
        replace(&mut cluster, member, &new);
        await_ready(&mut cluster, &[member]);
    }
    (0..3).for_each(|member| cluster.kill(member));
    for member in [0, 1] {
        std::fs::remove_dir_all(cluster.members[member].data_dir()).expect("a data directory");
        cluster.respawn(member);
    }
    await_ready(&mut cluster, &[0, 1]);
    put(&cluster.members[0], "after");
    let founded = contents(&cluster.members[0]);
    cluster.respawn(2);
    assert_logs(&cluster.members[2], &[OUTVOTED]);
    assert_eq!(contents(&cluster.members[0]), founded);
}
