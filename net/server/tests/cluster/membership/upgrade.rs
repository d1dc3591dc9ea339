//! A rolling upgrade from the previous release without downtime, and the way back, which the first setting ends.

use std::path::Path;

use crate::faults::{assert_writes, start_workload};
use crate::history::assert_consistent;
use crate::members::{Cluster, Plan};
use reeve_api::settingspb::{ChangeRequest, ChangeResponse, settings_methods};
use reeve_client::settings::Setting;
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::{programs, run, scheduler};

fn replace(cluster: &mut Cluster, member: usize, program: &Path) {
    let server = &mut cluster.members[member];
    server.terminate();
    *server = server.launch().with_program(program).start();
}

fn change(
    cluster: &Cluster,
    member: usize,
    request: &ChangeRequest,
) -> Result<ChangeResponse, tonic::Status> {
    run(async {
        let mut client = Client::connect(&cluster.members[member].endpoint()).await;
        client.call(settings_methods::CHANGE, request).await
    })
}

#[test]
fn a_cluster_is_upgraded_member_by_member() {
    let test = "a_cluster_is_upgraded_member_by_member";
    let _permit = scheduler::shared();
    let (true, Some(old)) = (
        programs::only_for_reeve(test),
        programs::fetched("released/ad4777cb/reeve"),
    ) else {
        return;
    };
    let new = programs::under_test();
    let mut random = Random::with_logged_seed(test);
    let plan = Plan::new(3).program(old.clone()).stable_leader();
    let mut cluster = plan.without_proxies().start();
    let workload = start_workload(&cluster, &mut random);
    let set = ChangeRequest {
        reset: None,
        set: Setting::Quota.parse("8GiB").ok(),
    };
    let reset = ChangeRequest {
        reset: Some(Setting::Quota.marker()),
        set: None,
    };

    replace(&mut cluster, 0, &new);
    assert_writes(&workload, &mut cluster, "with one upgraded member");
    replace(&mut cluster, 1, &new);
    cluster.make_leader(0);
    let refusal = change(&cluster, 0, &set).unwrap_err();
    assert!(
        refusal.message().contains(cluster.members[2].name()),
        "{refusal}"
    );
    replace(&mut cluster, 2, &new);
    assert_writes(&workload, &mut cluster, "with all members upgraded");

    // Neither the upgrade nor a change without effect ends the way back.
    change(&cluster, 0, &reset).unwrap();
    replace(&mut cluster, 1, &old);
    assert_writes(&workload, &mut cluster, "after a rollback");
    replace(&mut cluster, 1, &new);

    change(&cluster, 2, &set).unwrap();
    cluster.await_caught_up();
    cluster.members[1].terminate();
    let exit = cluster.members[1]
        .launch()
        .with_program(&old)
        .run_until_exit();
    assert_ne!(exit.code, Some(0));
    assert!(
        exit.stderr.contains("start this member with the release"),
        "{}",
        exit.stderr
    );

    cluster.restart(1);
    assert_consistent(test, &workload.finish(), &cluster);
}
