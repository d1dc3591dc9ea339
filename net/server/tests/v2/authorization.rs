//! v2 requests are authorized with v3 users and permissions.

use crate::client::{Client, base64, eventually};
use crate::servers;
use reeve_testing::server::Server;
use serde_json::json;

/// Adds a user with the password `secret` and a role of the same name.
fn add_user(admin: &mut Client, name: &str, permission: &str, key: &str, end: &str) {
    admin.v3("auth/user/add", json!({"name": name, "password": "secret"}));
    admin.v3("auth/role/add", json!({"name": name}));
    admin.v3("auth/user/grant", json!({"user": name, "role": name}));
    let permission = json!({"permType": permission, "key": base64(key), "range_end": base64(end)});
    admin.v3("auth/role/grant", json!({"name": name, "perm": permission}));
}

fn start(flag: &str) -> Server {
    let server = servers::reeve().argument("--bcrypt-cost=4");
    let server = server.argument(flag).start();
    let mut admin = Client::new(&server);
    admin.ok("PUT", "/teams/a/key", "value=x");
    admin.ok("PUT", "/teams/ab/key", "value=private");
    let (start, end) = ("/_etcd/v2/teams/a/", "/_etcd/v2/teams/a0");
    add_user(&mut admin, "root", "READ", "unused", "");
    add_user(&mut admin, "writer", "READWRITE", start, end);
    add_user(&mut admin, "reader", "READ", start, end);
    add_user(&mut admin, "node", "READWRITE", start, "");
    add_user(
        &mut admin,
        "new",
        "READWRITE",
        "/_etcd/v2/x/y/",
        "/_etcd/v2/x/y0",
    );
    // Credentials are ignored while authentication is disabled.
    Client::with_login(&server, "unknown:wrong").ok("GET", "/", "");
    admin.v3("auth/enable", json!({}));
    server
}

#[test]
fn v3_permissions_apply_to_v2_requests() {
    let server = start("--auth-token=simple");
    let login = |name: &str| Client::with_login(&server, &format!("{name}:secret"));
    let wrong_password = Client::with_login(&server, "writer:wrong");
    for mut client in [Client::new(&server), wrong_password, login("unknown")] {
        for method in ["GET", "PUT", "POST", "DELETE"] {
            assert_eq!(client.error(method, "/teams/a/key", ""), 110);
        }
        assert_eq!(client.error("GET", "/teams/a?wait=true", ""), 110);
        for path in ["/v2/members", "/v2/machines", "/v2/stats/store"] {
            assert_eq!(client.request("GET", path, "").status, 401);
        }
    }

    let mut writer = login("writer");
    let mut waiter = login("reader").wait("/teams/a", "recursive=true&stream=true");
    writer.ok("PUT", "/teams/a/new/key", "value=x&ttl=1");
    assert_eq!(waiter.next_summary(), "set /teams/a/new/key");
    assert_eq!(waiter.next_summary(), "expire /teams/a/new/key");
    writer.ok("POST", "/teams/a", "value=x");
    writer.ok("GET", "/teams/a?recursive=true", "");
    writer.ok("DELETE", "/teams/a/new?recursive=true", "");
    assert_eq!(writer.error("GET", "/teams/a/missing/key", ""), 100);
    for (method, key) in [
        ("GET", "/"),
        ("GET", "/teams/ab/key"),
        ("GET", "/teams?wait=true&recursive=true"),
        ("PUT", "/teams/ab/key?prevValue=guess"),
        ("PUT", "/teams/b"),
        ("DELETE", "/teams?recursive=true"),
    ] {
        assert_eq!(writer.error(method, key, ""), 110, "{method} {key}");
    }
    let add = r#"{"peerURLs":["http://127.0.0.1:1"]}"#;
    assert_eq!(writer.request("POST", "/v2/members", add).status, 401);

    let mut reader = login("reader");
    assert_eq!(reader.ok("GET", "/teams/a/key", "")["node"]["value"], "x");
    for (method, key) in [("PUT", "/key"), ("DELETE", "/key"), ("POST", "")] {
        assert_eq!(reader.error(method, &format!("/teams/a{key}"), ""), 110);
    }
    // Permission on a directory's own key does not cover its contents, so the user may not delete them by setting a TTL on the
    // directory.
    let expire = "dir=true&prevExist=true&ttl=0";
    assert_eq!(login("node").error("PUT", "/teams/a", expire), 110);
    assert_eq!(
        login("node").error("DELETE", "/teams/a?recursive=true", ""),
        110
    );
    // The server does not create parent directories that the user has no permission for.
    assert_eq!(login("new").error("PUT", "/x/y/key", "value=x"), 110);
    assert_eq!(login("root").error("GET", "/x", ""), 100);
}

#[test]
fn cached_logins_follow_token_expiry_and_password_changes() {
    let server = start("--auth-token-ttl=2");
    let mut writer = Client::with_login(&server, "writer:secret");
    writer.ok("PUT", "/teams/a/key", "value=y");
    std::thread::sleep(std::time::Duration::from_millis(2200));
    writer.ok("PUT", "/teams/a/key", "value=z");

    eventually("the password is changed", || {
        let mut root = Client::new(&server);
        let login = json!({"name": "root", "password": "secret"});
        let token = root.v3("auth/authenticate", login)["token"].clone();
        root.authorization = token.as_str().map(str::to_owned);
        let change = r#"{"name":"writer","password":"other"}"#;
        root.request("POST", "/v3/auth/user/changepw", change)
            .status
            == 200
    });
    assert_eq!(writer.error("GET", "/teams/a/key", ""), 110);
    Client::with_login(&server, "writer:other").ok("GET", "/teams/a/key", "");
}

#[test]
fn concurrent_requests_share_one_login_after_an_auth_change() {
    let server = start("--auth-token=simple");
    let mut admin = Client::new(&server);
    let login = json!({"name": "root", "password": "secret"});
    let token = admin.v3("auth/authenticate", login)["token"].clone();
    admin.authorization = token.as_str().map(str::to_owned);
    admin.v3("auth/role/add", json!({"name": "unrelated"}));
    for (login, status) in [("reader:secret", 200), ("reader:wrong", 401)] {
        let mut clients: Vec<Client> = (0..200)
            .map(|_| Client::with_login(&server, login))
            .collect();
        for client in &mut clients {
            client.send("GET", "/v2/keys/teams/a/key", "");
        }
        for client in &mut clients {
            let response = client.receive("GET");
            assert_eq!(response.status, status, "{response:?}");
        }
    }
}

#[test]
fn only_a_permitted_write_compacts_the_store() {
    let flags = [
        "--bcrypt-cost=4",
        "--quota-backend-bytes=4000000",
        "--compress-values=false",
    ];
    let server = servers::reeve().arguments(&flags).start();
    let mut anonymous = Client::new(&server);
    anonymous.ok("PUT", "/key", "value=x");
    let value = base64(&"v".repeat(200_000));
    for _ in 0..18 {
        anonymous.v3("kv/put", json!({"key": base64("large"), "value": value}));
    }
    add_user(&mut anonymous, "root", "READ", "unused", "");
    add_user(&mut anonymous, "reader", "READ", "/", "0");
    anonymous.v3("auth/enable", json!({}));

    let mut root = Client::new(&server);
    let login = json!({"name": "root", "password": "secret"});
    let token = root.v3("auth/authenticate", login)["token"].clone();
    root.authorization = token.as_str().map(str::to_owned);
    let mut has_history = || {
        let range = json!({"key": base64("unused"), "revision": 3}).to_string();
        root.request("POST", "/v3/kv/range", &range).status == 200
    };
    for mut client in [anonymous, Client::with_login(&server, "reader:secret")] {
        assert_eq!(client.error("PUT", "/key", "value=y"), 110);
        assert!(has_history());
    }
    Client::with_login(&server, "root:secret").ok("PUT", "/key", "value=y");
    assert!(!has_history());
}
