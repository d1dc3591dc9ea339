//! Renewals under latency and faults, and the time that a lease keeps through leader changes.

use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_server_sim::{MILLISECOND, Member, SECOND, Script, now, sleep, spawn, timeout, until};

const HOUR: i64 = 3600;

#[test]
fn one_stream_renews_many_leases_in_few_round_trips() {
    let script = Script::new().latency(30 * MILLISECOND);
    script.run(async |_, [m1, m2, _]| {
        m1.lead().await;
        let grant = |member: Member| spawn(async move { member.grant(10).await.unwrap() });
        let mut ids = Vec::new();
        for granted in Vec::from_iter((0..100).map(|_| grant(m1.clone()))) {
            ids.push(granted.await);
        }

        // These are more renewals than a stream may have in flight.
        let ids = ids.repeat(50);
        for member in [&m1, &m2] {
            let since = now();
            assert_eq!(member.renew(&ids).await.unwrap(), vec![10; ids.len()]);
            assert!(now() - since < SECOND);
        }
    });
}

#[test]
fn a_follower_that_returns_does_not_renew_the_lease_of_a_client_that_has_gone() {
    Script::new().run(async |cluster, [m1, m2, _]| {
        m1.lead().await;
        let term = m1.term().await;
        for waits_in in ["the follower", "the network", "the follower's socket"] {
            let id = m2.grant(HOUR).await.unwrap();
            m2.renew(&[id]).await.unwrap();
            match waits_in {
                "the follower's socket" => m2.pause(3 * SECOND),
                _ => m2.isolate(),
            }
            if waits_in == "the follower" {
                m2.reset_link(&m1);
            }
            assert!(timeout(500 * MILLISECOND, m2.renew(&[id])).await.is_none());

            sleep(2500 * MILLISECOND).await;
            cluster.heal();
            m2.time_to_live(id).await;
            sleep(700 * MILLISECOND).await;
            assert!(m2.time_to_live(id).await <= HOUR - 3, "{waits_in}");
        }
        assert_eq!(m1.term().await, term);
    });
}

#[test]
fn a_lease_keeps_its_time_through_a_leader_change_and_a_restart_of_all_members() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m1.lead().await;
        let id = m1.grant(HOUR).await.unwrap();
        // In the term of its grant, a lease would get its first checkpoint only after a minute.
        m3.lead().await;
        sleep(20 * SECOND).await;

        m2.lead().await;
        assert!((HOUR - 30..HOUR - 2).contains(&m2.time_to_live(id).await));
        cluster.restart(&[m1.kill(), m2.kill(), m3.kill()]).await;
        assert!((HOUR - 30..HOUR - 2).contains(&m2.time_to_live(id).await));
    });
}

#[test]
fn a_lease_that_is_not_renewed_expires() {
    Script::new().run(async |_, [m1, _, _]| {
        let (id, since) = (m1.grant(5).await.unwrap(), now());
        until("the expiry", async || m1.time_to_live(id).await < 0).await;
        assert!(now() - since < 6 * SECOND);
    });
}

#[test]
fn a_shutdown_answers_a_slow_renewal() {
    // This extends the grace period to 25 s.
    let script = Script::new().flag("--election-timeout=10000");
    script.run(async |_, [m1, m2]| {
        m1.lead().await;
        let stream = m2.open(lease_methods::LEASE_KEEP_ALIVE).await.unwrap();
        let renewal = pb::LeaseKeepAliveRequest { id: 1 };
        stream.send(&renewal, false);
        assert_eq!(stream.next().await, Ok(Some(())));

        // This is longer than a shutdown waits for a stream that is idle.
        m1.pause(3 * SECOND);
        stream.send(&renewal, false);
        m2.stop().await;
        assert_eq!(stream.next().await, Ok(Some(())));
    });
}
