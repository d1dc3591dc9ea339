//! The log shows who has sent each request, and no secret.

use super::{PASSWORD, log_in};
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};
use serde_json::Value;

/// Sends accepted and rejected requests, and returns the server's log.
fn log_at(level: &str) -> Vec<Value> {
    let mut server = Launch::under_test()
        .arguments(&["--bcrypt-cost=4", "--warning-unary-request-duration=1h"])
        .argument(format!("--log-level={level}"))
        .environment("REEVE_ROOT_PASSWORD", PASSWORD)
        .start();
    let token = run(async {
        let mut anonymous = Client::connect(&server.endpoint()).await;
        let token = log_in(&mut anonymous, "root").await;
        let mut root = anonymous.clone().with("token", token.clone());
        root.put(b"large", &b"confidential".repeat(1000))
            .await
            .expect("put failed");

        let users = anonymous.call_raw(auth_methods::USER_LIST, Default::default());
        users
            .await
            .expect_err("an anonymous client has listed the users");
        let login = pb::AuthenticateRequest {
            name: "a\nb".to_owned(),
            password: "confidential".to_owned(),
        };
        let login = anonymous
            .call::<pb::AuthenticateResponse>(auth_methods::AUTHENTICATE, &login)
            .await;
        login.expect_err("an unknown user has logged in");
        token
    });
    server.terminate();

    let log = server.stderr.finished();
    for secret in [PASSWORD, "confidential", &token] {
        assert!(!log.contains(secret), "{log}");
    }
    log.lines()
        .map(|line| serde_json::from_str(line).expect("invalid JSON"))
        .collect()
}

/// These fields of the lines with this message, each of which must have the client's address.
fn fields<'a, const N: usize>(
    log: &'a [Value],
    message: &str,
    names: [&str; N],
) -> Vec<[&'a str; N]> {
    let select = |line: &'a Value| {
        let text = |name: &str| line[name].as_str().expect(name);
        assert!(text("remote").starts_with("127.0.0.1:"), "{line}");
        names.map(text)
    };
    log.iter()
        .filter(|line| line["msg"] == message)
        .map(select)
        .collect()
}

#[test]
fn requests_are_logged_at_debug_level_and_failed_logins_always() {
    let _permit = scheduler::shared();
    if !only_for_reeve("access_log") {
        return;
    }
    let names = ["response type", "user", "code", "request content"];
    let put = r#"key:"large" value_size:12000"#;
    let expected = [
        [auth_methods::AUTHENTICATE, "root", "Ok", ""],
        [pb::kv_methods::PUT, "root", "Ok", put],
        [auth_methods::USER_LIST, "", "InvalidArgument", ""],
        [auth_methods::AUTHENTICATE, "a\nb", "InvalidArgument", ""],
    ];
    assert_eq!(fields(&log_at("debug"), "request stats", names), expected);

    let log = log_at("info");
    assert!(fields(&log, "request stats", names).is_empty());
    let failures = fields(&log, "invalid authentication was requested", ["user"]);
    assert_eq!(failures, [["a\nb"]]);
}
