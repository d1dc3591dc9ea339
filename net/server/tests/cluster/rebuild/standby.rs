//! Repairs next to a permanent learner.

use super::self_repair::fence;
use super::{PROMOTION_TIMEOUT, await_three_voters, id_of, members};
use crate::members::{Cluster, Plan};
use crate::membership::{add, new_member};
use reeve_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, Member,
    lease_methods,
};
use reeve_testing::grpc::Client;
use reeve_testing::tier::{self, Tier};
use reeve_testing::{programs, run, scheduler, wait_until};

const TWO_LEARNERS: &str = "--max-learners=2";

fn await_log(cluster: &mut Cluster, member: usize, text: &str) {
    let has_text = |lines: &[String]| lines.iter().any(|line| line.contains(text));
    let log = &cluster.members[member].stderr;
    assert!(
        log.wait(PROMOTION_TIMEOUT, has_text),
        "{}",
        cluster.printed()
    );
}

#[test]
fn a_self_repair_waits_for_other_repairs_but_not_for_a_standby() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("standby::self_repair") {
        return;
    }
    let plan = Plan::new(3).without_proxies();
    let mut cluster =
        plan.start_with(|_, launch| launch.arguments(&["--self-repair", TWO_LEARNERS]));
    let endpoint = cluster.members[0].endpoint();
    let standby = new_member(&cluster, 3).argument(TWO_LEARNERS);
    let standby_id = add(&endpoint, standby.peer_listen_port(), true).id;
    let old_id = id_of(&cluster, 0, 2);

    // Another member holds the lock.
    let id = i64::from_be_bytes(*b"repair\0\0");
    let client = || Client::connect(&endpoint);
    let grant = LeaseGrantRequest { id, ttl: 3600 };
    let granted = run(async {
        client()
            .await
            .call::<LeaseGrantResponse>(lease_methods::LEASE_GRANT, &grant)
            .await
    });
    granted.expect("grant failed");
    fence(&mut cluster.members[2]);
    cluster.respawn(2);
    await_log(&mut cluster, 2, "another member is starting its repair");

    // Until the standby has caught up, it looks like another member's repair.
    let revoke = LeaseRevokeRequest { id };
    let revoked = run(async {
        client()
            .await
            .call::<LeaseRevokeResponse>(lease_methods::LEASE_REVOKE, &revoke)
            .await
    });
    revoked.expect("revoke failed");
    await_log(
        &mut cluster,
        2,
        &format!("learner {standby_id:x} has not caught up"),
    );
    assert_eq!(id_of(&cluster, 0, 2), old_id);

    cluster.start_member(standby);
    await_three_voters(&mut cluster, 0, old_id);
    let is_standby = |member: &Member| member.id == standby_id && member.is_learner;
    assert!(run(members(&endpoint)).iter().any(is_standby));
    let granted = run(async {
        client()
            .await
            .call::<LeaseGrantResponse>(lease_methods::LEASE_GRANT, &grant)
            .await
    });
    granted.expect("the repair has kept its lock");
}

/// Next to three voters, a learner can be added only while all three are connected.
#[test]
fn the_repair_of_a_standby_waits_for_a_missing_voter_without_the_lock() {
    if !tier::includes(Tier::Ci) || !programs::only_for_reeve("standby::missing_voter") {
        return;
    }
    let _permit = scheduler::shared();
    let plan = Plan::new(3).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument(TWO_LEARNERS));
    let endpoint = cluster.members[0].endpoint();
    let launch = new_member(&cluster, 3).arguments(&["--self-repair", TWO_LEARNERS]);
    let old_id = add(&endpoint, launch.peer_listen_port(), true).id;
    let standby = cluster.start_member(launch);
    let serving_standby = || {
        let mut listed = run(members(&endpoint)).into_iter();
        let found = listed.find(|member| member.is_learner && !member.name.is_empty());
        found.map(|member| member.id)
    };
    wait_until!(PROMOTION_TIMEOUT, serving_standby().is_some(), "no standby");

    cluster.members[2].terminate();
    fence(&mut cluster.members[standby]);
    // If the repair asked for the lock first, it would report this holder.
    let id = i64::from_be_bytes(*b"repair\0\0");
    let grant = LeaseGrantRequest { id, ttl: 3600 };
    let _: LeaseGrantResponse = run(async {
        let mut client = Client::connect(&endpoint).await;
        let granted = client.call(lease_methods::LEASE_GRANT, &grant).await;
        granted.expect("grant failed")
    });
    cluster.respawn(standby);
    await_log(&mut cluster, standby, "only while 3 of the 3 other voters");
    assert_eq!(serving_standby(), Some(old_id));

    let _: LeaseRevokeResponse = run(async {
        let mut client = Client::connect(&endpoint).await;
        let revoke = LeaseRevokeRequest { id };
        let revoked = client.call(lease_methods::LEASE_REVOKE, &revoke).await;
        revoked.expect("revoke failed")
    });
    cluster.respawn(2);
    wait_until!(
        PROMOTION_TIMEOUT,
        serving_standby().is_some_and(|id| id != old_id),
        "{}",
        cluster.printed()
    );
}

/// The limit of the member that receives the addition counts, and not only that of the rebuilt one.
#[test]
fn a_rebuild_keeps_the_old_voter_if_the_others_allow_no_second_learner() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("standby::other_limit") {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let endpoint = cluster.members[0].endpoint();
    add(&endpoint, reeve_testing::ports::free(), true);
    let before = run(members(&endpoint));
    cluster.members[2].terminate();

    let rebuild = cluster.members[2].launch().subcommand("rebuild");
    let exit = rebuild.argument(TWO_LEARNERS).run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    assert!(
        exit.stderr.contains("allows 1 (--max-learners)"),
        "{}",
        exit.stderr
    );
    assert_eq!(run(members(&endpoint)), before);
}
