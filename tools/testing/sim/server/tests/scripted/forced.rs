//! `--force-new-cluster`: recoveries from a lost quorum, and mistaken starts that would lose writes.

use reeve_server_sim::{Cluster, Member, SECOND, Script, sleep};

pub(crate) const FORCE: &str = "--force-new-cluster";
const KEEP_HISTORY: &str = "--force-new-cluster-bump-amount=0";

/// Kills all members once they have applied everything, and returns their revision.
async fn kill_all(members: &[&Member]) -> i64 {
    let mut revision = 0;
    for member in members {
        revision = member.revision().await;
    }
    members.iter().for_each(|member| _ = member.kill());
    revision
}

/// Forces a member that has `revision`. The checks verify its jump.
pub(crate) async fn force_with_jump(cluster: &Cluster, member: &Member, revision: i64) {
    cluster.expect_jump_from(revision);
    member.add_flag(FORCE).restart().await;
    member.remove_flag(FORCE);

    let mut watch = member.watch(revision + 1).await.unwrap();
    assert!(watch.next().await.unwrap().compact_revision > revision);
}

#[test]
fn a_lost_quorum_is_recovered_and_the_lost_members_cannot_return() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m2.write("key").await;
        kill_all(&[&m1, &m2, &m3]).await;
        m1.add_flag(FORCE).add_flag(KEEP_HISTORY).restart().await;
        assert_eq!(m1.members().await.len(), 1);
        m1.stop().await;
        m1.remove_flag(FORCE).restart().await;

        let [m4, _] = [m1.add_voter().await, m1.add_voter().await];
        for lost in [&m2, &m3] {
            lost.start().exits_as_removed().await;
        }
        cluster.start_workload();
        m1.kill();
        m4.write("key").await;
    });
}

/// A systemd unit starts its member with the same flags each time.
#[test]
fn a_leftover_flag_loses_no_data() {
    Script::new()
        .flag(KEEP_HISTORY)
        .run(async |_, [m1, m2, m3]| {
            kill_all(&[&m1, &m2, &m3]).await;
            m1.add_flag(FORCE).restart().await;
            let [m4, _] = [m1.add_voter().await, m1.add_voter().await];
            m4.count().await;

            m1.kill();
            m4.write("key").await;
            m1.restart().await;
            assert_eq!((m1.members().await.len(), m1.count().await), (3, 1));
        });
}

#[test]
fn a_refused_flag_does_not_take_effect_when_the_peers_stop() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m1.kill();
        m2.write("key").await;
        (m1.add_flag(FORCE).start())
            .is_refused("still have a quorum")
            .await;
        for peer in [&m2, &m3] {
            peer.kill();
            m1.start().is_refused("refused at an earlier start").await;
        }

        cluster.restart(&[m1.remove_flag(FORCE), &m2]).await;
        assert_eq!(m1.count().await, 1);
    });
}

#[test]
fn creating_a_log_spends_the_flag() {
    Script::new().flag(FORCE).run(async |_, [m1, m2, m3]| {
        kill_all(&[&m1, &m2, &m3]).await;
        m1.start().logs(&["restarting local member"]).await;
        m2.restart().await;
        assert_eq!(m2.members().await.len(), 3);
    });
}

/// Two-node Pacemaker setups pass the flag at every failover, and never start the survivor without it.
#[test]
fn a_spent_flag_takes_effect_again_after_the_only_peer_is_lost() {
    Script::new().flag(KEEP_HISTORY).run(async |_, [m1]| {
        m1.kill().add_flag(FORCE).restart().await;
        let m2 = m1.add_voter().await;
        m2.write("acknowledged by both").await;

        m2.kill();
        m1.kill().restart().await;
        assert_eq!((m1.members().await.len(), m1.count().await), (1, 1));
    });
}

#[test]
fn a_stale_member_is_forced_only_after_the_newer_peer_is_stopped() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m1.kill();
        m2.write("lost").await;
        m3.kill();
        // After a restart without a quorum, the peer has never served clients.
        m2.kill().start().logs(&["entries-to-apply"]).await;
        let newer = format!("{FORCE}: member {:x}", m2.id());
        m1.add_flag(FORCE).start().is_refused(&newer).await;

        m2.kill();
        force_with_jump(&cluster, &m1, 1).await;
        assert_eq!(m1.count().await, 0);
    });
}

#[test]
fn members_that_were_removed_by_force_form_no_second_cluster() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m2.write("key").await;
        let revision = kill_all(&[&m1, &m2, &m3]).await;
        force_with_jump(&cluster, &m1, revision).await;
        for member in [&m2, &m3] {
            member.start().exits_as_removed().await;
        }

        m1.kill();
        for member in [m2.start(), m3.start()] {
            member.exits_as_removed().await;
            assert!(member.has_logged(&["member/reeve.removed"]));
        }

        // The survivor is lost, so a removed member has the last copy.
        sleep(SECOND).await;
        force_with_jump(&cluster, &m2, revision).await;
        m2.kill().restart().await;
        assert_eq!(m2.count().await, 1);
    });
}

#[test]
fn a_single_member_keeps_its_revisions() {
    // k3s resets a single member with this flag.
    Script::new().run(async |_, [m1]| {
        let revision = m1.write("key").await;
        m1.kill().add_flag(FORCE).restart().await;
        assert!(m1.has_logged(&["removing all other members"]));
        assert_eq!(m1.revision().await, revision);
        let mut watch = m1.watch(1).await.unwrap();
        assert_eq!(watch.next().await.unwrap().events.len(), 1);
    });
}

#[test]
fn the_revision_is_bumped_only_when_the_flag_takes_effect() {
    let script = Script::new().flag("--force-new-cluster-bump-exactly=1000");
    script.run(async |cluster, [m1, m2, m3]| {
        m1.kill().add_flag(FORCE).start();
        m1.is_refused("still have a quorum").await;
        m1.remove_flag(FORCE).restart().await;
        assert_eq!(kill_all(&[&m1, &m2, &m3]).await, 1);

        // The second start finds the flag spent.
        cluster.expect_jump_from(1);
        for _ in 0..2 {
            m1.kill().add_flag(FORCE).restart().await;
            assert_eq!(m1.revision().await, 1001);
        }

        m1.kill()
            .add_flag("--force-new-cluster-bump-exactly=1000000000000001");
        m1.start().is_refused("must be at most").await;
    });
}
