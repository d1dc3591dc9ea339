//! Processes that use a member's address without being that member. Both sides must say so, and the cluster must not be disturbed.

use reeve_server_sim::{Member, Script};

const OTHER_TOKEN: &str = "--initial-cluster-token=another";

/// Starts `impostor`, and waits until it and `leader` have logged each of `texts`.
async fn assert_refused(leader: &Member, impostor: &Member, texts: &[&str]) {
    leader.lead().await;
    let term = leader.term().await;
    impostor.start();
    for text in texts {
        impostor.logs(&[text]).await;
        leader.logs(&[text]).await;
    }
    leader.put("key", 10).await.unwrap();
    assert_eq!(leader.term().await, term);
}

#[test]
fn a_different_cluster_token_is_rejected() {
    Script::new().run(async |_, [m1, _, m3]| {
        let own = m3.kill().copy_files();
        assert_refused(
            &m1,
            m3.wipe().add_flag(OTHER_TOKEN),
            &["cluster ID mismatch"],
        )
        .await;
        m3.logs(&["different bootstrap flags", "--initial-cluster-token"])
            .await;
        // Bitnami's start script waits for this text.
        m3.logs(&[r#""error":"cluster ID mismatch""#]).await;
        m3.remove_flag(OTHER_TOKEN)
            .replace_files(&own)
            .restart()
            .await;
    });
}

#[test]
fn a_new_token_replaces_a_cluster_member_by_member() {
    Script::new().run(async |cluster, [m1, m2, m3]| {
        m3.write("old").await;
        let replaced = [&m1, &m2].map(|member| member.wipe().add_flag(OTHER_TOKEN));
        cluster.restart(&replaced).await;
        m3.exit().await.unwrap();
        cluster.expect_rollback_to(1);
        assert_eq!(m1.write("new").await, 2);
    });
}

#[test]
fn the_data_directory_of_another_cluster() {
    Script::new().stopped().run(async |cluster, [m1, m2, m3]| {
        let alone = format!("--initial-cluster=m3={}", m3.peer_url());
        m3.wipe().add_flag(&alone).restart().await;
        m3.stop().await;
        cluster.restart(&[&m1, &m2]).await;

        m3.remove_flag(&alone).restart().await;
        for member in [&m1, &m2, &m3] {
            member.logs(&["cluster ID mismatch"]).await;
        }
        m1.put("key", 10).await.unwrap();
    });
}

#[test]
fn a_copied_data_directory() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m3.replace_files(&m2.kill().copy_files());
        m2.restart().await;
        assert_refused(
            &m1,
            &m3,
            &["the same member runs twice", "member ID mismatch"],
        )
        .await;
    });
}

/// The member was down during its removal, so it can learn of it only from its peers.
#[test]
fn a_removed_member_that_returns() {
    Script::new().run(async |_, [m1, m2, m3]| {
        m1.lead().await;
        m1.remove(m3.kill()).await;
        let term = m1.term().await;
        m3.start().exits_as_removed().await;

        let text = ["permanently removed from the cluster"];
        assert!(m3.has_logged(&text) && (m1.has_logged(&text) || m2.has_logged(&text)));
        assert!(m3.has_logged(&["data-dir used by this member must be removed"]));
        assert_eq!(m1.term().await, term);
    });
}
