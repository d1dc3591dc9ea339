//! Origins across an upgrade: next to members of release 0.8.0, and the refusal of 0.7.0.

use std::path::Path;

use super::{Operator, SAME_TOKEN, await_ready, contents, put};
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
    // Without lease checkpoints, 0.8.0 starts with an older command format than both releases know.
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
fn a_member_of_0_7_0_is_refused() {
    let _permit = scheduler::shared();
    let Some(old) = programs::fetched("released/cf40ecef/reeve") else {
        return;
    };
    let mut cluster = Plan::new(3).program(old).without_proxies().start();

    replace(&mut cluster, 0, &programs::under_test());
    for server in &cluster.members {
        assert_logs(server, &["upgrade the whole cluster through 0.8.0"]);
    }
    put(&cluster.members[1], "without the upgraded member");
}
