//! Logins and token validity.

use super::{AuthServer, PASSWORD, call_ok, describe, log_in, run};
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, auth_methods, lease_methods};
use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;
use std::time::{Duration, Instant};

const INVALID_TOKEN: &str = "Unauthenticated: etcdserver: invalid auth token";

#[test]
fn login_fails_while_auth_is_disabled() {
    let _permit = scheduler::shared();
    run(async {
        let server = Launch::under_test().start();
        let mut client = Client::connect(&server.endpoint()).await;
        let refused = log_in(&mut client, "root", PASSWORD).await;
        let expected = "FailedPrecondition: etcdserver: authentication is not enabled";
        assert_eq!(
            describe(&refused.expect_err("must fail with auth disabled")),
            expected
        );
        // A leftover token is ignored while auth is disabled.
        client
            .with("token", "abc.7")
            .get(b"a")
            .await
            .expect("no valid response");
    });
}

#[test]
fn tokens_are_accepted_wherever_etcd_accepts_them() {
    let _permit = scheduler::shared();
    run(async {
        let mut auth = AuthServer::start(Launch::under_test(), &[(2, "a", "")]).await;
        let token = log_in(&mut auth.anonymous, "ann", PASSWORD)
            .await
            .expect("login failed");
        let with_metadata = |name, value: String| auth.anonymous.clone().with(name, value);
        for mut client in [
            with_metadata("token", token.clone()),
            with_metadata("authorization", token.clone()),
            with_metadata("authorization", format!("Bearer {token}")),
            with_metadata("token", format!("Bearer {token}")),
            with_metadata("authorization", "nonsense".to_owned()).with("token", token.clone()),
        ] {
            client.get(b"a").await.expect("ann must have access");
        }
        for mut client in [
            with_metadata("token", "nonsense".to_owned()).with("authorization", token.clone()),
            with_metadata("token", format!("{token}1")),
            with_metadata("token", format!("bearer {token}")),
        ] {
            assert_eq!(
                describe(&client.get(b"a").await.expect_err("a wrong token must fail")),
                INVALID_TOKEN
            );
        }
        // For an oversized request, an invalid token is reported instead of the size error. With a missing token, the size error is
        // reported.
        let value = vec![b'v'; 1_600_000];
        let too_large = "InvalidArgument: etcdserver: request is too large";
        let wrong = with_metadata("token", "nonsense".to_owned());
        for (mut client, expected) in [(wrong, INVALID_TOKEN), (auth.anonymous.clone(), too_large)]
        {
            let refused = client.put(b"a", &value).await;
            assert_eq!(
                describe(&refused.expect_err("the request must fail")),
                expected
            );
        }
    });
}

#[test]
fn a_password_change_invalidates_tokens() {
    let _permit = scheduler::shared();
    run(async {
        let mut auth = AuthServer::start(Launch::under_test(), &[(2, "a", "")]).await;
        auth.ann.get(b"a").await.expect("ann must have access");
        let request = pb::AuthUserChangePasswordRequest {
            name: "ann".to_owned(),
            password: "other".to_owned(),
            ..Default::default()
        };
        let path = auth_methods::USER_CHANGE_PASSWORD;
        let _: pb::AuthUserChangePasswordResponse = call_ok(&mut auth.root, path, request).await;
        assert_eq!(
            describe(
                &auth
                    .ann
                    .get(b"a")
                    .await
                    .expect_err("a stale token must fail")
            ),
            INVALID_TOKEN
        );
        assert!(log_in(&mut auth.anonymous, "ann", PASSWORD).await.is_err());
        assert!(log_in(&mut auth.anonymous, "ann", "other").await.is_ok());
    });
}

#[test]
fn deleting_a_user_invalidates_tokens() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("deleting_a_user_invalidates_tokens").map(|oracle| oracle.etcd());
    let etcd = oracle.map(Launch::program);
    run(async {
        for launch in etcd.into_iter().chain([Launch::under_test()]) {
            let mut auth = AuthServer::start(launch, &[(2, "a", "")]).await;
            auth.ann.get(b"a").await.expect("ann must have access");
            let name = "ann".to_owned();
            let request = pb::AuthUserDeleteRequest { name };
            let path = auth_methods::USER_DELETE;
            let _: pb::AuthUserDeleteResponse = call_ok(&mut auth.root, path, request).await;
            let refused = auth
                .ann
                .get(b"a")
                .await
                .expect_err("a deleted user's token must fail");
            assert_eq!(describe(&refused), INVALID_TOKEN);
            // A new user with the same name does not inherit the old token.
            super::add_user(&mut auth.root, "ann", false).await;
            let refused = auth
                .ann
                .get(b"a")
                .await
                .expect_err("a deleted user's token must fail");
            assert_eq!(describe(&refused), INVALID_TOKEN);
        }
    });
}

#[test]
fn a_flood_of_failed_logins_does_not_delay_other_clients() {
    reeve_testing::tier::require!(Ci);
    let _permit = scheduler::shared();
    run(async {
        let mut auth = AuthServer::start(Launch::under_test(), &[(2, "a", "")]).await;
        let started_at = Instant::now();
        let attempts = (0..2000).map(|number| {
            let mut client = auth.anonymous.clone();
            tokio::spawn(async move {
                let refused = log_in(&mut client, "ann", &format!("wrong {number}")).await;
                describe(&refused.expect_err("a wrong password must fail"))
            })
        });
        let attempts: Vec<_> = attempts.collect();
        let reads = async {
            for _ in 0..50 {
                auth.ann.get(b"a").await.expect("no valid response");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), reads)
            .await
            .expect("timed out: the logins block reads");
        let sent_at = Instant::now();
        log_in(&mut auth.anonymous, "root", PASSWORD)
            .await
            .expect("another user's login failed");
        assert!(
            sent_at.elapsed() < Duration::from_secs(20),
            "timed out: took {:?}",
            sent_at.elapsed()
        );
        for attempt in attempts {
            let describe = attempt.await.expect("no valid response");
            let is_known = describe.contains("authentication failed")
                || describe.contains("the member is overloaded");
            assert!(is_known, "{describe}");
        }
        assert!(
            started_at.elapsed() < Duration::from_secs(180),
            "timed out: took {:?}",
            started_at.elapsed()
        );
    });
}

/// Configures a server to sign JWTs with a shared secret.
fn with_jwt(folder: &std::path::Path, program: Launch) -> Launch {
    let key = folder.join("key");
    std::fs::write(&key, "a secret of the cluster, and not a short one")
        .expect("failed to write the file");
    let options = format!(
        "--auth-token=jwt,sign-method=HS256,ttl=10m,priv-key={}",
        key.display()
    );
    program.argument(options)
}

/// etcd checks only the signature.
#[test]
fn the_jwt_of_a_deleted_user_cannot_use_leases() {
    let _permit = scheduler::shared();
    let test = "the_jwt_of_a_deleted_user_cannot_use_leases";
    if !reeve_testing::programs::only_for_reeve(test) {
        return;
    }
    let etcd = Oracle::find(test).map(|oracle| (Launch::program(oracle.etcd()), Ok(())));
    let denied = Err("PermissionDenied: etcdserver: permission denied".to_owned());
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let use_lease = async |client: &mut Client| {
        let grant = pb::LeaseGrantRequest { ttl: 600, id: 7 }.encode_to_vec();
        let lease = pb::LeaseRevokeRequest { id: 7 }.encode_to_vec();
        let mut outcomes = Vec::new();
        for (path, request) in [
            (lease_methods::LEASE_GRANT, &grant),
            (lease_methods::LEASE_KEEP_ALIVE, &lease),
            (lease_methods::LEASE_TIME_TO_LIVE, &lease),
            (lease_methods::LEASE_REVOKE, &lease),
        ] {
            let outcome = client.call_raw(path, request.clone().into()).await;
            outcomes.push(outcome.map(drop).map_err(|status| describe(&status)));
        }
        outcomes
    };

    run(async {
        for (launch, expected) in etcd.into_iter().chain([(Launch::under_test(), denied)]) {
            let mut auth = AuthServer::start(with_jwt(folder.path(), launch), &[]).await;
            // A keepalive stream keeps its token, so the change of another user must not affect it.
            super::add_user(&mut auth.root, "eve", false).await;
            assert_eq!(use_lease(&mut auth.ann).await, vec![Ok(()); 4]);

            let name = "ann".to_owned();
            let request = pb::AuthUserDeleteRequest { name };
            let path = auth_methods::USER_DELETE;
            let _: pb::AuthUserDeleteResponse = call_ok(&mut auth.root, path, request).await;
            assert_eq!(use_lease(&mut auth.ann).await, vec![expected; 4]);
        }
    });
}

#[test]
fn the_jwt_secret_is_reloaded_without_a_restart() {
    let _permit = scheduler::shared();
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    run(async {
        let launch = with_jwt(folder.path(), Launch::under_test());
        let mut auth = AuthServer::start(launch, &[(2, "a", "")]).await;
        auth.ann.get(b"a").await.expect("ann must have access");
        std::fs::write(
            folder.path().join("key"),
            "another one, and as long as that",
        )
        .expect("failed to write the file");
        let deadline = Instant::now() + Duration::from_secs(20);
        let refused = loop {
            match auth.ann.get(b"a").await {
                Err(refused) => break refused,
                Ok(_) => assert!(
                    Instant::now() < deadline,
                    "timed out: the old secret still works"
                ),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        };
        assert_eq!(describe(&refused), INVALID_TOKEN);
        let token = log_in(&mut auth.anonymous, "ann", PASSWORD).await;
        let mut ann = auth
            .anonymous
            .clone()
            .with("token", token.expect("login failed"));
        ann.get(b"a").await.expect("ann must have access");
    });
}

#[test]
fn jwts_are_interchangeable_with_etcd() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("jwts_are_interchangeable_with_etcd") else {
        return;
    };
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    run(async {
        let mut sides = Vec::new();
        for program in [Launch::program(oracle.etcd()), Launch::under_test()] {
            let launch = with_jwt(folder.path(), program);
            sides.push(AuthServer::start(launch, &[(2, "a", "")]).await);
        }
        let mut tokens = Vec::new();
        for side in &mut sides {
            tokens.push(
                log_in(&mut side.anonymous, "ann", PASSWORD)
                    .await
                    .expect("login failed"),
            );
        }
        for side in &sides {
            for token in &tokens {
                let mut ann = side.anonymous.clone().with("token", token.clone());
                ann.get(b"a").await.expect("ann must have access");
                let refused = ann.get(b"b").await.expect_err("ann must not read b");
                assert_eq!(
                    describe(&refused),
                    "PermissionDenied: etcdserver: permission denied"
                );
                let forged = format!("{token}x");
                let mut forger = side.anonymous.clone().with("token", forged);
                assert_eq!(
                    describe(
                        &forger
                            .get(b"a")
                            .await
                            .expect_err("a forged token must fail")
                    ),
                    INVALID_TOKEN
                );
            }
        }
        // After a change to users, tokens with the old auth revision are rejected.
        for side in &mut sides {
            super::add_user(&mut side.root, "eve", false).await;
            let refused = side
                .ann
                .get(b"a")
                .await
                .expect_err("a stale token must fail");
            assert_eq!(
                describe(&refused),
                "InvalidArgument: etcdserver: revision of auth store is old"
            );
        }
    });
}
