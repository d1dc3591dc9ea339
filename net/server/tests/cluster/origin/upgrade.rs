//! Origins across an upgrade: next to members of the previous release, and in data of release 0.3.0, which recorded only an index.

use std::path::Path;

use super::{OUTVOTED, Operator, SAME_TOKEN, await_ready, contents, put};
use crate::bad_input::assert_logs;
use crate::members::{Cluster, Plan};
use reeve_testing::{programs, scheduler};

const PREVIOUS: &str = "released/ad4777cb/reeve";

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
    let Some(old) = programs::fetched(PREVIOUS) else {
        return;
    };
    let new = programs::under_test();
    // Without lease checkpoints, the cluster agrees on an older command format than both releases know.
    let plan = Plan::new(3).program(old.clone()).without_proxies();
    let mut cluster =
        plan.start_with(|_, launch| launch.argument("--feature-gates=LeaseCheckpoint=false"));
    put(&cluster.members[0], "before");
    operator.ctl(&cluster.members[0], "snapshot save backup");
    replace(&mut cluster, 0, &new);
    await_ready(&mut cluster, &[0]);
    operator.restore_all(&mut cluster, &[0, 1, 2], "backup", SAME_TOKEN);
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
fn an_upgraded_member_stays_out_of_a_cluster_that_its_wiped_peers_have_founded() {
    let _permit = scheduler::shared();
    let Some(old) = programs::fetched("released/ccc0ad4e/reeve") else {
        return;
    };
    // Later releases refuse peers that are older than this one.
    let Some(bridge) = programs::fetched("released/cf40ecef/reeve") else {
        return;
    };
    let mut cluster = Plan::new(3).program(old).without_proxies().start();
    put(&cluster.members[0], "before");
    for program in [bridge, programs::under_test()] {
        for member in 0..3 {
            replace(&mut cluster, member, &program);
            await_ready(&mut cluster, &[member]);
        }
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
