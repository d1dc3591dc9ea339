//! When members hold elections, and how long a failover takes.

use reeve_server_sim::{MILLISECOND, Member, SECOND, Script, now, sleep, spawn, until};

/// The time from a fault of the leader until a put through `follower` succeeds.
async fn failover_time(follower: &Member, fault: impl FnOnce()) -> u64 {
    sleep(2 * SECOND).await;
    let since = now();
    fault();
    follower.put("key", 10).await.unwrap();
    now() - since
}

#[test]
fn only_a_silent_failure_of_the_leader_waits_for_the_election_timeout() {
    Script::new().run(async |_, [m1, m2, _, _, _]| {
        for _ in 0..3 {
            m1.lead().await;
            let time = failover_time(&m2, || _ = m1.kill()).await;
            assert!(time < 500 * MILLISECOND, "{time}");
            m1.restart().await;
        }

        m1.lead().await;
        assert!(failover_time(&m2, || _ = m1.lose_power()).await > 800 * MILLISECOND);
    });
}

#[test]
fn a_put_that_was_forwarded_to_a_killed_leader_is_applied_once() {
    Script::new().run(async |_, [m1, m2, _]| {
        m1.lead().await;
        m1.pause(SECOND);
        let writer = m2.clone();
        let put = spawn(async move { writer.put("key", 10).await });
        sleep(300 * MILLISECOND).await;

        let killed_at = now();
        m1.kill();
        put.await.unwrap();
        assert!(now() - killed_at < 500 * MILLISECOND);
        assert_eq!(m2.get("key").await.unwrap().unwrap().version, 1);
    });
}

#[test]
fn resetting_the_connections_of_a_healthy_member_causes_no_election() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m1.lead().await;
        let term = m2.term().await;
        for member in [&m1, &m3, &m1, &m1, &m2, &m1] {
            _ = [&m1, &m2, &m3].map(|peer| member.reset_link(peer));
            sleep(600 * MILLISECOND).await;
            m2.put("key", 10).await.unwrap();
            assert_eq!(m2.term().await, term);
        }
    });
}

#[test]
fn a_stopping_leader_transfers_leadership() {
    Script::new().run(async |cluster, [_, _, _]| {
        cluster.start_workload();
        for _ in 0..3 {
            let leader = cluster.leader().await;
            leader.stop().await;
            assert!(leader.has_logged(&["leadership transfer finished"]));
            leader.restart().await;
        }
    });
}

#[test]
fn elections_follow_the_election_flags() {
    let script = Script::new().flag("--initial-election-tick-advance=false");
    let script = script.flag("--election-timeout=1500").stopped();
    script.run(async |cluster, [m1, m2]| {
        m1.add_flag("--pre-vote=false");
        cluster.restart(&[&m1, &m2]).await;
        assert!(now() >= 1400 * MILLISECOND);

        // Only without pre-vote does a member that is alone raise its term.
        m2.kill();
        let before = m1.term().await;
        until("a new term", async || m1.term().await > before).await;
        m2.restart().await;
        m1.kill();
        let before = m2.term().await;
        sleep(10 * SECOND).await;
        assert_eq!(m2.term().await, before);
    });
}

/// Log analyzers count the line of a slow read.
#[test]
fn requests_without_a_quorum_are_logged_and_delay_a_shutdown() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m1.kill();
        m2.kill();
        // The client picks one of several methods for each read, and only `Range` has this line.
        for _ in 0..30 {
            m3.get("key").await.unwrap_err();
        }
        let error = r#""error":"etcdserver: "#;
        (m3.logs(&["apply request took too long", "read-only range", error])).await;

        let writer = m3.clone();
        let put = spawn(async move { writer.put("key", 10).await });
        sleep(300 * MILLISECOND).await;
        m3.stop().await;
        assert!(m3.has_logged(&["waiting for in-flight requests before shutting down"]));
        put.await.unwrap_err();
    });
}
