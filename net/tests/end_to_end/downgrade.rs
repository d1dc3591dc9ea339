//! A downgrade is noted by the whole cluster, until it is cancelled.

use reeve_testing::http1::Http;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Server};

fn ask(server: &Server, path: &str, body: &str) -> serde_json::Value {
    let mut http = Http::connect(&server.endpoint());
    let answer = http.ask("POST", &format!("/v3/maintenance/{path}"), &[], body);
    serde_json::from_str(&answer.body).expect("JSON")
}

/// What the status and the peer port say of it.
fn noted(server: &Server) -> (Option<String>, String) {
    let status = ask(server, "status", "{}");
    let info = &status["downgradeInfo"];
    let target = info["targetVersion"].as_str().map(str::to_owned);
    assert_eq!(info["enabled"].as_bool().unwrap_or(false), target.is_some());
    let mut peer = Http::connect(&format!("127.0.0.1:{}", server.peer_port()));
    let enabled = peer.ask("GET", "/downgrade/enabled", &[], "").body;
    (target, enabled)
}

#[test]
fn a_downgrade_is_noted_until_it_is_cancelled() {
    let _permit = scheduler::shared();
    // etcd changes the version of the cluster meanwhile.
    if !only_for_reeve("downgrade::noted") {
        return;
    }
    let mut server = Launch::under_test().start();
    let nothing = (None, "false".to_owned());
    let something = (Some("3.6.0".to_owned()), "true".to_owned());
    let enable = r#"{"action":"ENABLE","version":"3.6"}"#;
    assert_eq!(noted(&server), nothing);
    assert_eq!(ask(&server, "downgrade", enable)["version"], "3.7");
    assert_eq!(noted(&server), something);
    let again = ask(&server, "downgrade", enable);
    let in_progress = "etcdserver: cluster has a downgrade job in progress";
    assert_eq!(again["message"], in_progress, "{again}");
    server.kill();
    server.start_again();
    assert_eq!(noted(&server), something);
    let cancelled = ask(&server, "downgrade", r#"{"action":"CANCEL"}"#);
    assert_eq!(cancelled["version"], "3.7", "{cancelled}");
    assert_eq!(noted(&server), nothing);
}
