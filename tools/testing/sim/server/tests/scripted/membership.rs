//! Members that join, move and leave.

use reeve_api::etcdserverpb::{self as pb, cluster_methods};
use reeve_server_sim::{MILLISECOND, SECOND, Script, sleep, spawn, until};

#[test]
fn a_joining_member_with_wrong_flags_gets_a_clear_error() {
    Script::new().run(async |_, [m1, m2, m3]| {
        let m4 = m1.add_member(true).await;
        sleep(SECOND).await;
        let [url1, url2, url3, url4] = [&m1, &m2, &m3, &m4].map(|member| member.peer_url());
        let without_m1 = format!("--initial-cluster=m2={url2},m3={url3},m4={url4}");

        for (flag, error) in [
            (
                "--initial-cluster-state=new",
                "--initial-cluster-state=existing and the list",
            ),
            (&without_m1, &format!("--initial-cluster lacks m1={url1}")),
        ] {
            m4.add_flag(flag).start().is_refused(error).await;
            assert!(m4.remove_flag(flag).copy_files().is_empty());
        }
        m4.restart().await;
    });
}

#[test]
fn a_dead_member_is_replaced_by_a_voter() {
    Script::new().run(async |cluster, [m1, m2, _]| {
        cluster.start_workload();
        m1.lead().await;
        m1.kill();
        m2.write("key").await;

        let request = pb::MemberAddRequest {
            peer_ur_ls: vec!["http://192.0.2.99:2380".to_owned()],
            is_learner: false,
        };
        let refused = m2.call::<()>(cluster_methods::MEMBER_ADD, &request).await;
        assert!(refused.unwrap_err().message.contains("unhealthy cluster"));
        assert!(m2.has_logged(&["a member counts as connected after five seconds"]));

        m2.remove(&m1).await;
        let m4 = m2.add_member(false).await;
        m4.restart().await;
        m4.lead().await;
        assert_eq!(m4.members().await.len(), 3);
    });
}

#[test]
fn leaders_are_replaced_one_by_one_and_cannot_return() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        cluster.start_workload();
        for old in [&m2, &m3] {
            m1.add_voter().await;
            old.lead().await;
            m1.remove(old).await;
            old.exits_as_removed().await;
            assert!(old.has_logged(&["permanently removed"]));
            old.start().exits_as_removed().await;
        }
        assert_eq!(m1.members().await.len(), 3);
    });
}

#[test]
fn a_member_that_removes_itself_responds_before_it_exits() {
    Script::new().run(async |_, [m1, m2, m3, m4]| {
        for (leader, leaving) in [(&m1, &m2), (&m3, &m3), (&m1, &m4)] {
            leader.lead().await;
            leaving.remove(leaving).await;
            leaving.exits_as_removed().await;
        }
        assert_eq!(m1.members().await.len(), 1);
    });
}

/// Their clients can then try another member.
#[test]
fn pending_requests_fail_when_a_member_learns_of_its_removal() {
    Script::new().run(async |cluster, [m1, _, m3]| {
        m1.lead().await;
        m3.isolate();
        m1.remove(&m3).await;
        until("no leader", async || m3.status().await.unwrap().leader == 0).await;

        let writer = m3.clone();
        let put = spawn(async move { writer.put("key", 10).await });
        sleep(500 * MILLISECOND).await;
        cluster.heal();
        assert_eq!(put.await.unwrap_err().message, "etcdserver: server stopped");
        m3.exits_as_removed().await;
    });
}

#[test]
fn a_moved_member_warns_and_serves_after_its_peer_url_is_updated() {
    Script::new().run(async |_, [m1, _, m3]| {
        let url = format!("{}0", m3.peer_url());
        m3.add_flag(&format!("--listen-peer-urls={url}"));
        m3.add_flag(&format!("--initial-advertise-peer-urls={url}"));
        m3.kill().start();
        m3.logs(&["member update", &m3.peer_url()]).await;

        let request = pb::MemberUpdateRequest {
            id: m3.id(),
            peer_ur_ls: vec![url],
        };
        (m1.change_members::<()>(cluster_methods::MEMBER_UPDATE, &request)).await;
        m3.write("key").await;
    });
}
