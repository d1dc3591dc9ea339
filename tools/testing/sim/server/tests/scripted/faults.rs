//! Faults under which the cluster must go on, and what the faulty member's clients and probes see.

use reeve_server_sim::{Hang, MILLISECOND, Member, SECOND, Script, now, sleep, spawn, until};

async fn is_ready(member: &Member) -> bool {
    member.fetch("/readyz").await.unwrap().0 == 200
}

/// Writes large values through `member` until it has a leader other than `old`.
async fn write_until_replaced(member: &Member, old: &Member) {
    until("another leader", async || {
        let writer = member.clone();
        spawn(async move { writer.put("large", 40_000).await }).detach();
        sleep(200 * MILLISECOND).await;
        ![0, old.id()].contains(&member.status().await.unwrap().leader)
    })
    .await;
    member.write("key").await;
}

#[test]
fn a_majority_serves_under_each_fault_of_a_leader_or_a_follower() {
    let faults: [fn(&Member, &Member, &Member); 5] = [
        |member, one, other| _ = [one, other].map(|peer| member.cut_to(peer)),
        |member, one, other| _ = [one, other].map(|peer| peer.cut_to(member)),
        |member, one, _| member.cut_to(one),
        |member, _, _| member.isolate(),
        |member, _, _| member.pause(3 * SECOND),
    ];
    Script::new().run(async move |cluster, [m1, m2, m3]| {
        cluster.start_workload();
        for fault in faults {
            for leader in [&m1, &m3] {
                leader.lead().await;
                fault(&m1, &m2, &m3);
                sleep(2 * SECOND).await;
                m3.write("key").await;
                cluster.heal();
                m1.count().await;
            }
        }
    });
}

#[test]
fn five_members_serve_without_two_and_not_without_three() {
    Script::new().run(async |cluster, [m1, m2, m3, m4, _]| {
        cluster.start_workload();
        m1.lead().await;
        m1.kill();
        m2.kill();
        m4.write("key").await;

        m3.pause(10 * SECOND);
        m4.put("key", 10).await.unwrap_err();
        m4.write("key").await;
        cluster.restart(&[&m1, &m2]).await;
    });
}

#[test]
fn a_member_that_cannot_be_dialed_keeps_the_quorum() {
    Script::new().stopped().run(async |cluster, [m1, m2, m3]| {
        m3.add_flag(&format!("--listen-peer-urls={}0", m3.peer_url()));
        cluster.restart(&[&m1, &m2, &m3]).await;

        for (stopped, other) in [(&m1, &m2), (&m2, &m1)] {
            stopped.kill();
            for member in [other, &m3] {
                until("a put", async || member.put("key", 200_000).await.is_ok()).await;
            }
            stopped.restart().await;
        }
    });
}

#[test]
fn the_others_serve_if_the_leaders_disk_stays_hung_after_a_shared_stall() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m1.lead().await;
        _ = [&m1, &m2, &m3].map(|member| member.hang(Hang::All));
        m2.put("key", 10).await.unwrap_err();
        _ = [&m2, &m3].map(|member| member.release(Hang::All));
        write_until_replaced(&m2, &m1).await;
        assert!(m2.has_logged(&[r#""msg":"slow fdatasync","took":"#]));

        until("a reason", async || {
            m2.write("key").await;
            m1.fetch("/readyz").await.unwrap().1.contains("disk I/O")
        })
        .await;
        m1.logs(&["this member is stalled"]).await;
        for (path, status) in [
            ("/health", 503),
            ("/livez", 200),
            ("/health?serializable=true", 200),
        ] {
            assert_eq!(m1.fetch(path).await.unwrap().0, status, "{path}");
        }

        m1.release(Hang::All);
        until("the member returns", async || is_ready(&m1).await).await;
    });
}

#[test]
fn the_others_serve_while_the_leaders_large_packets_are_dropped() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m1.lead().await;
        _ = [&m2, &m3].map(|peer| m1.drop_large_packets_to(peer));
        write_until_replaced(&m2, &m1).await;
        cluster.heal();
        until("the member returns", async || is_ready(&m1).await).await;

        // Log analyzers count these lines of etcd's.
        assert!(m1.has_logged(&["lost leader"]));
        assert!((cluster.leader().await).has_logged(&["is starting a new election at term"]));
        m1.kill().restart().await;
        assert!(m1.has_logged(&[r#""msg":"restarting local member","cluster-id":"#]));
    });
}

#[test]
fn a_slow_disk_blocks_no_commit_and_costs_only_a_leader_its_role() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m1.lead().await;
        let (term, since) = (m1.term().await, now());
        m3.set_disk_latency(SECOND);
        for _ in 0..50 {
            m1.put("key", 10).await.unwrap();
        }
        assert!(now() - since < SECOND && m1.term().await == term);

        m3.set_disk_latency(MILLISECOND);
        m1.set_disk_latency(2 * SECOND);
        write_until_replaced(&m2, &m1).await;
        assert!(m1.has_logged(&["transferring leadership to"]));
    });
}

/// While a member serves current reads, its clients must not notice more of a stall than with etcd.
async fn ride_out_stall(stalled: &[&Member], leader: &Member) {
    let member = stalled[0];
    leader.lead().await;
    let mut watch = member.watch(member.write("key").await + 1).await.unwrap();

    stalled.iter().for_each(|member| member.hang(Hang::All));
    for _ in 0..14 {
        let writer = leader.clone();
        spawn(async move { writer.put("key", 10).await }).detach();
        sleep(SECOND).await;
        assert!(is_ready(member).await && member.fetch("/health").await.unwrap().0 == 200);
        assert_eq!(member.status().await.unwrap().errors, [""; 0]);
    }
    assert!(member.has_logged(&["this member is stalled"]));

    stalled.iter().for_each(|member| member.release(Hang::All));
    let last = leader.write("key").await;
    while watch.next().await.unwrap().header.unwrap().revision < last {}
}

#[test]
fn a_stalled_member_stays_ready_and_keeps_its_watches() {
    Script::new().run(async |_, [m1]| ride_out_stall(&[&m1], &m1).await);
    Script::new().run(async |_, [m1, m2, m3]| {
        ride_out_stall(&[&m1], &m3).await;
        ride_out_stall(&[&m2, &m1, &m3], &m3).await;
    });
}
