//! Tokens on a member that has restarted or lags. An expired token must stay invalid, and a valid one must not end a watch for good.

use crate::planted::check_finds;
use reeve_http2::grpc::Code;
use reeve_server_sim::{Hang, Member, SECOND, Script, sleep, spawn, until};

const LONG_TTL: &str = "--auth-token-ttl=300";

async fn expired_token(member: &Member) -> String {
    let token = member.log_in().await.unwrap();
    sleep(4 * SECOND).await;
    assert_refused(member, &token).await;
    token
}

async fn assert_refused(member: &Member, token: &str) {
    let failure = member.with_token(token).get("key").await.unwrap_err();
    assert!(failure.is(Code::Unauthenticated), "{failure:?}");
}

/// etcd's client logs in again after a failed stream, and others only after a refused watch.
async fn assert_watches_can_recover(member: &Member, token: &str) {
    let failure = async || member.with_token(token).watch(0).await.err().unwrap();
    assert!(failure().await.is(Code::Unavailable));
    let is_refused = async || failure().await.is(Code::FailedPrecondition);
    until("a refusal", is_refused).await;
    assert!(failure().await.message.contains("invalid auth token"));
}

#[test]
fn wal_replay_does_not_issue_an_expired_token_again() {
    check_finds("token-replayed", Script::new(), async |cluster, [m1]| {
        cluster.enable_auth().await;
        // A checkpoint would leave nothing to replay.
        m1.hang(Hang::PageWrites);
        let token = expired_token(&m1).await;
        m1.kill().release(Hang::PageWrites);
        m1.restart().await;
        assert_refused(&m1, &token).await;
        m1.write("key").await;
    });
}

#[test]
fn catching_up_after_a_restart_does_not_issue_an_expired_token() {
    check_finds(
        "token-replayed",
        Script::new(),
        async |cluster, [m1, m2, _]| {
            m1.lead().await;
            cluster.enable_auth().await;
            m2.kill();
            let token = expired_token(&m1).await;

            m2.restart().await;
            assert_refused(&m2, &token).await;
            assert_watches_can_recover(&m2, &token).await;
            m2.write("key").await;
        },
    );
}

#[test]
fn a_login_just_before_a_graceful_restart_does_not_end_a_watch() {
    Script::new().flag(LONG_TTL).run(async |cluster, [m1]| {
        cluster.enable_auth().await;
        let token = m1.log_in().await.unwrap();
        m1.stop().await;
        m1.restart().await;
        assert_watches_can_recover(&m1, &token).await;
    });
}

#[test]
fn a_lagging_member_does_not_refuse_a_token_that_may_still_arrive() {
    Script::new()
        .flag(LONG_TTL)
        .run(async |cluster, [m1, m2, _]| {
            m2.lead().await;
            cluster.enable_auth().await;
            m1.count().await;
            m1.isolate();
            let token = m2.log_in().await.unwrap();

            let lagging = m1.with_token(&token);
            let status = spawn(async move { lagging.status().await });
            let failure = m1.with_token(&token).watch(0).await.err().unwrap();
            assert!(failure.is(Code::Unavailable), "{failure:?}");
            // The wait outlasts the server's request timeout.
            sleep(9 * SECOND).await;
            assert!(!status.is_finished());

            cluster.heal();
            status.await.unwrap();
            m1.with_token(&token).watch(0).await.unwrap();
        });
}
