//! The cluster records a downgrade until it is cancelled.

use reeve_testing::http1::Http;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Server};

fn fetch(server: &Server, path: &str, body: &str) -> serde_json::Value {
    let mut http = Http::connect(&server.endpoint());
    let response = http.request("POST", &format!("/v3/maintenance/{path}"), &[], body);
    serde_json::from_str(&response.body).expect("invalid JSON")
}

/// The downgrade state according to Status and the peer port.
fn downgrade_state(server: &Server) -> (Option<String>, String) {
    let status = fetch(server, "status", "{}");
    let info = &status["downgradeInfo"];
    let target = info["targetVersion"].as_str().map(str::to_owned);
    assert_eq!(info["enabled"].as_bool().unwrap_or(false), target.is_some());
    let mut peer = Http::connect(&format!("127.0.0.1:{}", server.peer_port()));
    let enabled = peer.request("GET", "/downgrade/enabled", &[], "").body;
    (target, enabled)
}

#[test]
fn a_downgrade_is_recorded_until_it_is_cancelled() {
    let _permit = scheduler::shared();
    // etcd also changes the cluster version during a downgrade.
    if !only_for_reeve("a_downgrade_is_recorded_until_it_is_cancelled") {
        return;
    }
    let mut server = Launch::under_test().start();
    let no_downgrade = (None, "false".to_owned());
    let downgrading = (Some("3.6.0".to_owned()), "true".to_owned());
    let enable = r#"{"action":"ENABLE","version":"3.6"}"#;
    assert_eq!(downgrade_state(&server), no_downgrade);
    assert_eq!(fetch(&server, "downgrade", enable)["version"], "3.7");
    assert_eq!(downgrade_state(&server), downgrading);
    let again = fetch(&server, "downgrade", enable);
    let in_progress = "etcdserver: cluster has a downgrade job in progress";
    assert_eq!(again["message"], in_progress, "{again}");
    server.kill();
    server.restart();
    assert_eq!(downgrade_state(&server), downgrading);
    let cancelled = fetch(&server, "downgrade", r#"{"action":"CANCEL"}"#);
    assert_eq!(cancelled["version"], "3.7", "{cancelled}");
    assert_eq!(downgrade_state(&server), no_downgrade);
}
