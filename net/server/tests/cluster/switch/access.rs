//! What etcd refused before the switch is refused afterwards, unless the operator has accepted the difference by name.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::check::{BLOCKED, assert_check, reeveutl};
use super::going_back::etcd_program;
use super::old_etcd::old_etcd;
use super::refusals::assert_unfenced;
use super::rolling::{await_serving, replace};
use super::{as_reeve, assert_exits, await_true, ctl, data_flag, oracle, status_of, try_ctl};
use crate::members::Plan;
use reeve_testing::http1::{Http, HttpResponse};
use reeve_testing::programs::{self, Oracle};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, scheduler};

/// No user, a user of the v2 API, and a user of the v3 API who may read all keys below `/`.
const IDENTITIES: [&str; 3] = ["", "root:v2", "reader:v3"];

pub(super) fn v2(
    endpoint: &str,
    login: &str,
    method: &str,
    path: &str,
    body: &str,
) -> HttpResponse {
    let basic = format!("Authorization: Basic {}", BASE64.encode(login));
    let kind = if body.starts_with('{') {
        "json"
    } else {
        "x-www-form-urlencoded"
    };
    let kind = format!("Content-Type: application/{kind}");
    let headers = [&kind[..], &basic];
    let headers = &headers[..1 + usize::from(!login.is_empty())];
    Http::connect(endpoint).request(method, &format!("/v2/{path}"), headers, body)
}

pub(super) fn enable_v2_auth(endpoint: &str) {
    let user = r#"{"user":"root","password":"v2"}"#;
    await_true("the v2 auth API", || {
        v2(endpoint, "", "PUT", "auth/users/root", user).status < 300
    });
    assert_eq!(v2(endpoint, "", "PUT", "auth/enable", "").status, 200);
    assert_eq!(
        v2(endpoint, "root:v2", "DELETE", "auth/roles/guest", "").status,
        200
    );
}

/// The keys below `/` that the JSON gateway returns.
fn json_range(endpoint: &str, login: &str) -> String {
    let mut http = Http::connect(endpoint);
    let (name, password) = login.split_once(':').unwrap_or_default();
    let request = format!(r#"{{"name":"{name}","password":"{password}"}}"#);
    let login = http.request("POST", "/v3/auth/authenticate", &[], &request);
    let login: serde_json::Value = serde_json::from_str(&login.body).unwrap_or_default();
    let token = login["token"]
        .as_str()
        .map(|token| format!("Authorization: {token}"));
    let headers: Vec<&str> = token.as_deref().into_iter().collect();
    let range = r#"{"key":"Lw==","range_end":"MA=="}"#;
    let response = Http::connect(endpoint).request("POST", "/v3/kv/range", &headers, range);
    let response: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
    let pairs = response["kvs"].as_array().into_iter().flatten();
    let keys = pairs.flat_map(|pair| BASE64.decode(pair["key"].as_str().unwrap_or_default()));
    String::from_utf8_lossy(&keys.flatten().collect::<Vec<u8>>()).into_owned()
}

/// What each identity can do on each listener, through any API.
fn granted(oracle: &Oracle, server: &Server, metrics: &str) -> BTreeSet<String> {
    let mut granted = BTreeSet::new();
    for login in IDENTITIES {
        for (listener, endpoint) in [("client", &server.endpoint()[..]), ("metrics", metrics)] {
            let mut seen =
                json_range(endpoint, login) + &v2(endpoint, login, "GET", "keys/", "").body;
            if listener == "client" {
                let user = if login.is_empty() {
                    String::new()
                } else {
                    format!("--user={login} ")
                };
                let listed = try_ctl(oracle, server, &format!("{user}get / --prefix --keys-only"));
                seen += &String::from_utf8_lossy(&listed.stdout);
            }
            let written = v2(endpoint, login, "PUT", "keys/written", "value=1").status < 300;
            let actions = [
                ("read v2", seen.contains("v2-secret")),
                ("read v3", seen.contains("v3-secret")),
                ("write v2", written),
            ];
            let actions = actions.into_iter().filter(|(_, is_granted)| *is_granted);
            granted.extend(actions.map(|(action, _)| format!("{login:?} {action} on {listener}")));
        }
    }
    granted
}

#[test]
fn access_widens_only_if_it_is_accepted_by_name() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(program), Some(reeveutl)) =
        (oracle("switch::access"), old_etcd(), reeveutl())
    else {
        return;
    };
    for (has_v2_auth, has_v3_auth, serves_v2, name) in [
        (false, true, true, None),
        (true, false, true, Some("v2-auth")),
        (true, true, true, Some("v2-auth")),
        (false, false, false, Some("v2-keys")),
    ] {
        let metrics = format!("127.0.0.1:{}", ports::free());
        let launch =
            Launch::program(program.clone()).arguments(&["--enable-v2", "--bcrypt-cost=4"]);
        let mut etcd = launch
            .argument(format!("--listen-metrics-urls=http://{metrics}"))
            .start();
        assert_eq!(
            v2(&etcd.endpoint(), "", "PUT", "keys/v2-secret", "value=1").status,
            201
        );
        let users = "put /v3-secret 1,user add root:v3,user grant-role root root,user add reader:v3,role add reader,\
                     role grant-permission reader --prefix read /,user grant-role reader reader";
        for command in users.split(',').chain(has_v3_auth.then_some("auth enable")) {
            ctl(&oracle, &etcd, command);
        }
        if has_v2_auth {
            enable_v2_auth(&etcd.endpoint());
        }
        if !serves_v2 {
            etcd.terminate();
            etcd = etcd.launch().argument("--enable-v2=false").start();
        }
        let before = granted(&oracle, &etcd, &metrics);
        let flags = [&data_flag(etcd.data_dir())[..], "--user=root:v3"];
        let warning = has_v3_auth.then_some("compaction will need the root role");
        let expected: Vec<&str> = name.into_iter().chain(warning).collect();
        assert_check(&reeveutl, &flags, name.map_or(0, |_| BLOCKED), &expected);
        etcd.terminate();
        let mut reeve = as_reeve(&etcd);
        if let Some(name) = name {
            let other = if name == "v2-auth" {
                "v2-keys"
            } else {
                "v2-auth"
            };
            let other = reeve
                .clone()
                .argument(format!("--accept-wider-access={other}"));
            assert_exits(other, &format!("--accept-wider-access={name} "));
            assert_unfenced(&etcd);
            reeve = reeve.environment("ETCD_ACCEPT_WIDER_ACCESS", name);
        }
        let after = granted(&oracle, &reeve.start(), &metrics);
        let wider: Vec<_> = after.difference(&before).collect();
        // This also shows that no refusal was needless.
        assert_eq!(wider.is_empty(), name.is_none(), "{name:?}: {wider:?}");
    }
}

#[test]
fn a_variable_that_etcd_ignores_takes_effect_only_if_it_is_accepted() {
    let _permit = scheduler::shared();
    let (Some(_), Some(_), Some(reeveutl)) = (oracle("switch::ignored"), old_etcd(), reeveutl())
    else {
        return;
    };
    for (minor, variable, value, path, name) in [
        (4, "ETCD_LOG_LEVEL", "debug", "/debug/pprof/", "pprof"),
        (5, "ETCD_DEBUG", "true", "/debug/pprof/", "pprof"),
        (6, "ETCD_ENABLE_V2", "true", "/v2/keys/", "enable-v2"),
    ] {
        let launch = Launch::program(etcd_program(minor, "etcd"));
        let mut etcd = launch.environment(variable, value).start();
        assert_eq!(status_of(&etcd.endpoint(), path), 404, "{variable}");
        let remedy = format!("--accept-wider-access={name} ");
        let process = format!("--pid={}", etcd.pid());
        assert_check(&reeveutl, &[&process], BLOCKED, &[&remedy]);
        etcd.terminate();
        assert_exits(as_reeve(&etcd), &remedy);
        assert_unfenced(&etcd);
        let reeve = as_reeve(&etcd).environment("ETCD_ACCEPT_WIDER_ACCESS", name);
        assert_eq!(status_of(&reeve.start().endpoint(), path), 200);
    }
}

#[test]
fn v2_keys_that_only_http_clients_could_reach_block_the_migration() {
    let _permit = scheduler::shared();
    let (Some(_), Some(_), Some(reeveutl)) = (oracle("switch::http_v2"), old_etcd(), reeveutl())
    else {
        return;
    };
    let listener = format!(
        "--listen-client-http-urls=http://127.0.0.1:{}",
        ports::free()
    );
    for flag in [&listener[..], "--host-whitelist=127.0.0.1"] {
        let mut etcd = Launch::program(etcd_program(5, "etcd"))
            .argument("--enable-v2")
            .start();
        assert_eq!(
            v2(&etcd.endpoint(), "", "PUT", "keys/secret", "value=1").status,
            201
        );
        etcd.terminate();
        let remedy = "--accept-wider-access=v2-keys ";
        // As on Debian, the file does not name the data directory.
        let file = etcd.data_dir().with_file_name("etcd.env");
        std::fs::write(&file, format!("DAEMON_ARGS=\"--enable-v2 {flag}\"\n")).expect("a file");
        let flags = [
            &format!("--env-file={}", file.display())[..],
            &data_flag(etcd.data_dir()),
        ];
        assert_check(&reeveutl, &flags, BLOCKED, &[remedy]);
        assert_exits(as_reeve(&etcd).argument(flag), remedy);
        assert_unfenced(&etcd);
    }
}

/// Migrates two of three members, whose `--enable-v2` differs from the third's, and expects that one to be blocked.
fn assert_last_member_is_blocked(last_serves_v2: bool, prepare: fn(&str), name: &str) {
    let _permit = scheduler::shared();
    let (Some(_), Some(program)) = (oracle("switch::last_v2"), old_etcd()) else {
        return;
    };
    let plan = Plan::new(3).program(program).without_proxies();
    let mut cluster = plan.start_with(|member, launch| {
        launch
            .argument("--snapshot-count=2")
            .argument(format!("--enable-v2={}", (member == 2) == last_serves_v2))
    });
    prepare(&cluster.members[if last_serves_v2 { 2 } else { 0 }].endpoint());
    for member in 0..2 {
        replace(&mut cluster, member, &programs::under_test());
    }
    await_serving(&mut cluster, &[0, 1]);
    cluster.kill(2);
    let (last, remedy) = (
        &cluster.members[2],
        format!("--accept-wider-access={name} "),
    );
    assert_exits(as_reeve(last), &remedy);
    // A v2 store that cannot be read must not count as empty.
    crate::data_directory::shell(last.data_dir(), "rm member/snap/*.snap");
    assert_exits(as_reeve(last), "is assumed to have keys");
}

#[test]
fn the_last_member_does_not_open_a_protected_v2_api() {
    assert_last_member_is_blocked(true, enable_v2_auth, "v2-auth");
}

#[test]
fn the_last_member_does_not_expose_v2_keys() {
    // An entry is known to be committed only once a later one is in the WAL.
    let write = |endpoint: &str| {
        for _ in 0..3 {
            await_true("a v2 write", || {
                v2(endpoint, "", "PUT", "keys/secret", "value=1").status < 300
            });
        }
    };
    assert_last_member_is_blocked(false, write, "v2-keys");
}
