//! Members that start on an empty or an older disk, with the flags of their first start.

use reeve_api::etcdserverpb::{self as pb, cluster_methods};
use reeve_server_sim::{Member, SECOND, Script, sleep};

const BOOTSTRAPPED: &str = "has already been bootstrapped";
const READY: &str = "ready to serve client requests";

/// Grows a cluster from its first member to three, and writes one key.
pub(crate) async fn grow(founder: &Member) -> [Member; 2] {
    founder.write("key").await;
    [founder.add_voter().await, founder.add_voter().await]
}

async fn stops_before_it_serves(member: &Member) {
    member.start().needs_repair(BOOTSTRAPPED).await;
    assert!(!member.has_logged(&[READY]) && !member.copy_files().is_empty());
}

#[test]
fn the_founder_of_a_grown_cluster_serves_no_empty_store() {
    Script::new().run(async |_, [founder]| {
        grow(&founder).await;
        founder.wipe();
        // The second start finds the files of the first.
        stops_before_it_serves(&founder).await;
        stops_before_it_serves(&founder).await;
    });
}

#[test]
fn a_founder_whose_flags_give_other_ids_serves_no_empty_store() {
    Script::new().run(async |_, [founder]| {
        grow(&founder).await;
        founder.wipe().add_flag("--initial-cluster-token=earlier");
        founder.start().needs_repair("expects a member").await;
        assert!(!founder.has_logged(&[READY]));
    });
}

#[test]
fn the_learner_of_a_wiped_founder_keeps_running() {
    for token in ["etcd-cluster", "earlier"] {
        Script::new().run(async move |_, [founder]| {
            founder.write("key").await;
            let learner = founder.add_member(true).await;
            learner.restart().await;

            (founder.wipe()).add_flag(&format!("--initial-cluster-token={token}"));
            sleep(10 * SECOND).await;
            founder.start().needs_repair("reeve rebuild").await;
            sleep(10 * SECOND).await;

            // A supervisor restarts the founder during the recovery.
            learner.stop().await;
            founder.start().needs_repair("reeve rebuild").await;
            learner.add_flag("--force-new-cluster-bump-amount=0");
            learner.add_flag("--force-new-cluster").restart().await;
            assert_eq!(learner.count().await, 1);
        });
    }
}

/// It has forgotten its votes and the entries that it acknowledged.
#[test]
fn a_member_that_lost_its_data_returns_only_with_a_new_id() {
    Script::new().run(async |_, [m1, _, m3]| {
        let m4 = m1.add_voter().await;
        m1.lead().await;
        let term = m1.term().await;
        m4.wipe().start().needs_repair(BOOTSTRAPPED).await;
        assert!(m4.has_logged(&["reeve rebuild"]));

        m1.remove(&m4).await;
        // An ID is derived from the time, in whole seconds.
        sleep(SECOND).await;
        let request = pb::MemberAddRequest {
            peer_ur_ls: vec![m4.peer_url()],
            is_learner: false,
        };
        (m1.change_members::<()>(cluster_methods::MEMBER_ADD, &request)).await;
        sleep(SECOND).await;
        m4.restart().await;

        m3.wipe().start().needs_repair(BOOTSTRAPPED).await;
        m1.put("key", 10).await.unwrap();
        assert_eq!(m1.term().await, term);
    });
}

#[test]
fn a_founder_stops_when_a_former_peer_returns_and_stays_stopped_without_it() {
    Script::new().run(async |cluster, [founder]| {
        let [m2, m3] = grow(&founder).await;
        m2.stop().await;
        m3.stop().await;
        cluster.expect_rollback_to(1);
        founder.wipe().restart().await;
        founder.write("new").await;
        founder.write("newer").await;

        m2.start();
        founder.needs_repair(BOOTSTRAPPED).await;
        m2.kill();
        stops_before_it_serves(&founder).await;

        let unmarked = founder.copy_files().without("reeve.unconfirmed");
        founder.replace_files(&unmarked).restart().await;
        assert_eq!(founder.count().await, 2);
    });
}

#[test]
fn an_old_member_does_not_stop_a_cluster_that_has_grown_again() {
    Script::new().run(async |cluster, [founder]| {
        let [m2, m3] = grow(&founder).await;
        m2.stop().await;
        m3.stop().await;
        cluster.expect_rollback_to(1);
        founder.wipe().restart().await;
        founder.write("new").await;
        founder.add_voter().await;

        m2.start();
        (founder.logs(&["rejected an inbound", "origin mismatch"])).await;
        founder.write("key").await;
    });
}

#[test]
fn a_removed_founder_without_data_needs_repair() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m1.wipe();
        m2.write("key").await;
        m2.remove(&m1).await;

        // No peer responds while the founder starts.
        m2.stop().await;
        m3.stop().await;
        m1.start().logs(&["starting local member"]).await;
        m2.start();
        m1.needs_repair(BOOTSTRAPPED).await;
    });
}

#[test]
fn only_the_first_start_of_a_reachable_founder_waits() {
    const WAITING: &str = "waiting for peers that know this member";
    Script::new().run(async |_, [founder]| {
        assert!(founder.has_logged(&[WAITING]));
        founder.kill().restart().await;
        assert!(!founder.has_logged(&[WAITING]));

        founder.add_flag("--listen-peer-urls=http://127.0.0.1:2380");
        founder.wipe().restart().await;
        assert!(!founder.has_logged(&[WAITING]));
    });
}

/// Stops all members, and starts one on an empty directory, and then one that lags.
async fn start_emptied_and_lagging([current, emptied, lagging]: [&Member; 3]) {
    current.kill();
    (emptied.wipe().start().logs(&["starting local member"])).await;
    lagging.start();
}

#[test]
fn an_emptied_member_elects_no_leader() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m3.write("early").await;
        m3.kill();
        m1.write("late").await;

        start_emptied_and_lagging([&m1, &m2, &m3]).await;
        m2.needs_repair(BOOTSTRAPPED).await;
        m1.restart().await;
        assert_eq!(m3.count().await, 2);
        // The refused member has a WAL by now, which must not let it in.
        m2.start().needs_repair("reeve rebuild").await;
    });
}

#[test]
fn a_late_founder_joins_but_a_member_that_missed_that_does_not_trust_an_empty_peer() {
    Script::new()
        .stopped()
        .run(async |cluster, [m1, late, m3]| {
            cluster.restart(&[&m1, &m3]).await;
            m3.write("early").await;
            m3.kill();
            late.restart().await;
            m1.write("late").await;

            start_emptied_and_lagging([&m1, &late, &m3]).await;
            m3.logs(&["may have lost it"]).await;
            m1.restart().await;
            assert_eq!(m3.count().await, 2);
            late.needs_repair(BOOTSTRAPPED).await;
        });
}

#[test]
fn a_single_member_that_restarts_after_member_add_accepts_the_new_voter() {
    Script::new().run(async |cluster, [m1]| {
        m1.write("early").await;
        let m2 = m1.add_member(false).await;
        m1.stop().await;
        m1.start();
        sleep(SECOND).await;

        cluster.restart(&[&m2]).await;
        assert_eq!(m2.count().await, 1);
    });
}

#[test]
fn a_member_with_writes_that_the_others_have_lost_does_not_repair_itself() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m1.lead().await;
        m2.stop().await;
        let older = m2.copy_files();
        m2.restart().await;
        m3.kill();
        let lost = m1.write("late").await;
        // The next entry takes the commit index into the WAL.
        let last = m1.write("later").await;

        // The log of the others is rolled back, but no client sees their keys.
        m1.kill();
        cluster.expect_rollback_to(last);
        cluster.restart(&[m2.replace_files(&older), &m3]).await;
        m1.start().needs_repair("may have the only copy").await;

        m2.kill();
        m3.kill();
        m1.add_flag("--force-new-cluster-bump-amount=0");
        m1.add_flag("--force-new-cluster").restart().await;
        assert_eq!(m1.get("late").await.unwrap().unwrap().mod_revision, lost);
    });
}
