//! Logging in, and what tokens are good for.

use super::{Guarded, PASSWORD, change, log_in, run, said};
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;
use std::time::{Duration, Instant};

const INVALID: &str = "Unauthenticated: etcdserver: invalid auth token";

#[test]
fn who_logs_in_without_authorization_is_told_so() {
    let _permit = scheduler::shared();
    run(async {
        let server = Launch::under_test().start();
        let mut client = Client::connect(&server.endpoint()).await;
        let refused = log_in(&mut client, "root", PASSWORD).await;
        let told = "FailedPrecondition: etcdserver: authentication is not enabled";
        assert_eq!(said(&refused.expect_err("nobody logs in")), told);
        // A token of another time does no harm.
        client
            .with("token", "abc.7")
            .get(b"a")
            .await
            .expect("an answer");
    });
}

#[test]
fn a_token_is_taken_wherever_etcd_takes_it() {
    let _permit = scheduler::shared();
    run(async {
        let mut guarded = Guarded::start(Launch::under_test(), &[(2, "a", "")]).await;
        let token = log_in(&mut guarded.nobody, "ann", PASSWORD)
            .await
            .expect("a token");
        let with = |name, value: String| guarded.nobody.clone().with(name, value);
        for mut client in [
            with("token", token.clone()),
            with("authorization", token.clone()),
            with("authorization", format!("Bearer {token}")),
            with("token", format!("Bearer {token}")),
            with("authorization", "nonsense".to_owned()).with("token", token.clone()),
        ] {
            client.get(b"a").await.expect("ann may read this");
        }
        for mut client in [
            with("token", "nonsense".to_owned()).with("authorization", token.clone()),
            with("token", format!("{token}1")),
            with("token", format!("bearer {token}")),
        ] {
            assert_eq!(
                said(&client.get(b"a").await.expect_err("a wrong token")),
                INVALID
            );
        }
        // Who somebody is comes before how large a request is, unless nobody says anything.
        let value = vec![b'v'; 1_600_000];
        let too_large = "InvalidArgument: etcdserver: request is too large";
        let wrong = with("token", "nonsense".to_owned());
        for (mut client, told) in [(wrong, INVALID), (guarded.nobody.clone(), too_large)] {
            let refused = client.put(b"a", &value).await;
            assert_eq!(said(&refused.expect_err("it is refused")), told);
        }
    });
}

#[test]
fn a_new_password_ends_the_old_tokens() {
    let _permit = scheduler::shared();
    run(async {
        let mut guarded = Guarded::start(Launch::under_test(), &[(2, "a", "")]).await;
        guarded.ann.get(b"a").await.expect("ann may read this");
        let request = pb::AuthUserChangePasswordRequest {
            name: "ann".to_owned(),
            password: "other".to_owned(),
            ..Default::default()
        };
        let path = auth_methods::USER_CHANGE_PASSWORD;
        let _: pb::AuthUserChangePasswordResponse = change(&mut guarded.root, path, request).await;
        assert_eq!(
            said(&guarded.ann.get(b"a").await.expect_err("it has ended")),
            INVALID
        );
        assert!(log_in(&mut guarded.nobody, "ann", PASSWORD).await.is_err());
        assert!(log_in(&mut guarded.nobody, "ann", "other").await.is_ok());
    });
}

#[test]
fn a_user_who_is_deleted_is_out() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("a_user_who_is_deleted_is_out").map(|oracle| oracle.etcd());
    let etcd = oracle.map(Launch::program);
    run(async {
        for launch in etcd.into_iter().chain([Launch::under_test()]) {
            let mut guarded = Guarded::start(launch, &[(2, "a", "")]).await;
            guarded.ann.get(b"a").await.expect("ann may read this");
            let name = "ann".to_owned();
            let request = pb::AuthUserDeleteRequest { name };
            let path = auth_methods::USER_DELETE;
            let _: pb::AuthUserDeleteResponse = change(&mut guarded.root, path, request).await;
            let refused = guarded.ann.get(b"a").await.expect_err("she is gone");
            assert_eq!(said(&refused), INVALID);
            // Somebody else of that name has nothing of hers.
            super::add_user(&mut guarded.root, "ann", false).await;
            let refused = guarded.ann.get(b"a").await.expect_err("it was another one");
            assert_eq!(said(&refused), INVALID);
        }
    });
}

#[test]
fn wrong_passwords_by_the_thousand_delay_nobody_else() {
    let _permit = scheduler::shared();
    run(async {
        let mut guarded = Guarded::start(Launch::under_test(), &[(2, "a", "")]).await;
        let begun = Instant::now();
        let tries = (0..2000).map(|number| {
            let mut client = guarded.nobody.clone();
            tokio::spawn(async move {
                let refused = log_in(&mut client, "ann", &format!("wrong {number}")).await;
                said(&refused.expect_err("the password is wrong"))
            })
        });
        let tries: Vec<_> = tries.collect();
        let mut times = Vec::new();
        for _ in 0..50 {
            let asked = Instant::now();
            guarded.ann.get(b"a").await.expect("an answer");
            times.push(asked.elapsed());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        // The clients of this test share the processors with the server.
        times.sort_unstable();
        assert!(times[25] < Duration::from_millis(500), "{times:?}");
        let asked = Instant::now();
        log_in(&mut guarded.nobody, "root", PASSWORD)
            .await
            .expect("another user logs in");
        assert!(
            asked.elapsed() < Duration::from_secs(20),
            "{:?}",
            asked.elapsed()
        );
        for one in tries {
            let said = one.await.expect("an answer");
            let is_known =
                said.contains("authentication failed") || said.contains("too many requests");
            assert!(is_known, "{said}");
        }
        assert!(
            begun.elapsed() < Duration::from_secs(180),
            "{:?}",
            begun.elapsed()
        );
    });
}

/// A server whose tokens are signed with a secret of the cluster.
fn signing(folder: &std::path::Path, program: Launch) -> Launch {
    let key = folder.join("key");
    std::fs::write(&key, "a secret of the cluster, and not a short one").expect("a file");
    let options = format!(
        "--auth-token=jwt,sign-method=HS256,ttl=10m,priv-key={}",
        key.display()
    );
    program.argument(options)
}

#[test]
fn a_changed_secret_is_taken_without_a_restart() {
    let _permit = scheduler::shared();
    let folder = tempfile::tempdir().expect("a folder");
    run(async {
        let launch = signing(folder.path(), Launch::under_test());
        let mut guarded = Guarded::start(launch, &[(2, "a", "")]).await;
        guarded.ann.get(b"a").await.expect("ann may read this");
        std::fs::write(
            folder.path().join("key"),
            "another one, and as long as that",
        )
        .expect("it is written");
        let end = Instant::now() + Duration::from_secs(20);
        let refused = loop {
            match guarded.ann.get(b"a").await {
                Err(refused) => break refused,
                Ok(_) => assert!(Instant::now() < end, "the old secret is still good"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        };
        assert_eq!(said(&refused), INVALID);
        let token = log_in(&mut guarded.nobody, "ann", PASSWORD).await;
        let mut ann = guarded
            .nobody
            .clone()
            .with("token", token.expect("a token"));
        ann.get(b"a").await.expect("ann may read this again");
    });
}

#[test]
fn signed_tokens_are_good_at_etcd_and_the_other_way_round() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("signed_tokens_are_good_at_etcd") else {
        return;
    };
    let folder = tempfile::tempdir().expect("a folder");
    run(async {
        let mut sides = Vec::new();
        for program in [Launch::program(oracle.etcd()), Launch::under_test()] {
            let launch = signing(folder.path(), program);
            sides.push(Guarded::start(launch, &[(2, "a", "")]).await);
        }
        let mut tokens = Vec::new();
        for side in &mut sides {
            tokens.push(
                log_in(&mut side.nobody, "ann", PASSWORD)
                    .await
                    .expect("a token"),
            );
        }
        for side in &sides {
            for token in &tokens {
                let mut ann = side.nobody.clone().with("token", token.clone());
                ann.get(b"a").await.expect("ann may read this");
                let refused = ann.get(b"b").await.expect_err("but not that");
                assert_eq!(
                    said(&refused),
                    "PermissionDenied: etcdserver: permission denied"
                );
                let forged = format!("{token}x");
                let mut forger = side.nobody.clone().with("token", forged);
                assert_eq!(said(&forger.get(b"a").await.expect_err("forged")), INVALID);
            }
        }
        // Users have changed: whoever goes by what was is told to log in again.
        for side in &mut sides {
            super::add_user(&mut side.root, "eve", false).await;
            let refused = side.ann.get(b"a").await.expect_err("it is old");
            assert_eq!(
                said(&refused),
                "InvalidArgument: etcdserver: revision of auth store is old"
            );
        }
    });
}
