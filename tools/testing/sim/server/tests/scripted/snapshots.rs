//! A member receives a snapshot if it needs entries that the leader has truncated from its Raft log.

use reeve_node::phrases::SNAPSHOT_INSTALLED;
use reeve_server_sim::{MILLISECOND, Member, Moment, SECOND, Script, sleep, timeout};

/// The flags with which test suites force a snapshot transfer.
pub(crate) fn with_short_log() -> Script {
    let script = Script::new().flag("--snapshot-count=20");
    script.flag("--snapshot-catchup-entries=10")
}

pub(crate) async fn write_past_the_log(member: &Member) {
    for number in 0..100 {
        member.write(&format!("key {number}")).await;
        sleep(5 * MILLISECOND).await;
    }
}

#[test]
fn members_that_were_down_or_paused_get_snapshots() {
    with_short_log().run(async |cluster, [m1, m2, m3]| {
        cluster.start_workload();
        m1.lead().await;
        m2.kill();
        write_past_the_log(&m1).await;
        m2.restart().await;
        assert!(m2.has_logged(&[SNAPSHOT_INSTALLED]));

        // Messages for the member stay buffered until the leader gives up on the connection.
        m3.pause(10 * SECOND);
        sleep(8 * SECOND).await;
        write_past_the_log(&m1).await;
        m3.logs(&[SNAPSHOT_INSTALLED]).await;
    });
}

#[test]
fn a_new_member_begins_with_a_snapshot_despite_kills() {
    with_short_log().run(async |cluster, [m1, _, _]| {
        cluster.start_workload();
        write_past_the_log(&m1).await;
        let m4 = m1.add_member(true).await;
        sleep(SECOND).await;

        for moment in [Moment::WalWrite, Moment::PageWrite, Moment::Installation] {
            timeout(30 * SECOND, m4.start().reaches(moment))
                .await
                .unwrap();
            m4.kill();
        }
        m4.restart().await;
        m4.promote().await;
    });
}

/// The returning member knows none of its peers, so they have to contact it.
#[test]
fn a_member_returns_after_all_others_were_replaced() {
    for (script, needs_snapshot) in [(Script::new(), false), (with_short_log(), true)] {
        let script = script.flag("--strict-reconfig-check=false");
        script.run(async move |_, [m1, m2, m3]| {
            m3.kill();
            m2.write("key").await;
            let mut replacements = Vec::new();
            for old in [&m1, &m2] {
                let new = m2.add_voter().await;
                new.remove(old).await;
                old.exits_as_removed().await;
                replacements.push(new);
            }
            write_past_the_log(&replacements[0]).await;

            m3.restart().await;
            assert_eq!(m3.has_logged(&[SNAPSHOT_INSTALLED]), needs_snapshot);
            replacements[0].kill();
            m3.write("it counts for the quorum").await;
        });
    }
}
