//! `--leader-rank`, with two members 1 ms apart and a third 80 ms away.

use reeve_server_sim::{Cluster, MILLISECOND, Member, SECOND, Script, now, sleep, spawn, until};
use std::cell::Cell;
use std::rc::Rc;

/// The time after its start at which a healthy member is fit.
const PROBATION: u64 = 10 * SECOND;

async fn start(cluster: &Cluster, [m1, m2, far]: [&Member; 3]) {
    far.add_flag("--leader-rank=1").move_away(40 * MILLISECOND);
    cluster.restart(&[m1, m2, far]).await;
}

async fn await_near_leader(cluster: &Cluster, far: &Member) {
    let since = now();
    until("a near leader", async || cluster.leader().await != *far).await;
    assert!(now() - since < PROBATION + 5 * SECOND);
}

/// Runs `step` while a client that requires a leader writes through `member` and accepts no error.
async fn while_writing(member: &Member, step: impl Future<Output = ()>) {
    let (member, is_done) = (member.requiring_leader(), Rc::new(Cell::new(false)));
    let shared = Rc::clone(&is_done);
    let writer = spawn(async move {
        while !shared.get() {
            member.put("key", 10).await.unwrap();
            sleep(50 * MILLISECOND).await;
        }
    });
    step.await;
    is_done.set(true);
    writer.await;
}

#[test]
fn a_far_member_that_wins_after_a_crash_hands_over() {
    Script::new().stopped().run(async |cluster, [m1, m2, far]| {
        start(&cluster, [&m1, &m2, &far]).await;
        sleep(PROBATION + 5 * SECOND).await;
        let leader = cluster.leader().await;
        assert_ne!(leader, far);

        // The far member wins, because only it has the last entry.
        leader.cut_to(if leader == m1 { &m2 } else { &m1 });
        leader.write("last").await;
        leader.lose_power();
        far.logs(&["whose leader rank 0 is better"]).await;
        await_near_leader(&cluster, &far).await;
    });
}

#[test]
fn a_rolling_restart_ends_with_a_near_leader_and_fails_no_write() {
    Script::new().stopped().run(async |cluster, [m1, m2, far]| {
        start(&cluster, [&m1, &m2, &far]).await;
        sleep(2 * SECOND).await;
        for (member, other) in [(&far, &m1), (&m1, &m2), (&m2, &far)] {
            while_writing(other, async {
                member.stop().await;
                member.restart().await;
            })
            .await;
        }
        await_near_leader(&cluster, &far).await;

        // With both near members gone at once, the far one has to lead. It hands over under load.
        m1.lead().await;
        m2.stop().await;
        m1.stop().await;
        m1.restart().await;
        while_writing(&far, while_writing(&m1, await_near_leader(&cluster, &far))).await;
    });
}
