//! The metric with the expiry times of the certificates.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use reeve_testing::certificates::Subject;
use reeve_testing::http1::Http;
use reeve_testing::programs::{only_for_reeve, under_test};
use reeve_testing::{ports, scheduler};

use super::{Fixture, SERVER, flag, start};

/// The days until each flag's certificate expires.
fn days_left(endpoint: &str) -> BTreeMap<String, i64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let metrics = Http::connect(endpoint).request("GET", "/metrics", &[], "");
    let sample = |line: &str| {
        let rest = line.strip_prefix("reeve_certificate_expiration_timestamp_seconds{flag=\"")?;
        let (flag, time) = rest.split_once("\"} ")?;
        let seconds = time.parse::<f64>().unwrap() - now.as_secs_f64();
        Some((flag.to_owned(), (seconds / 86_400.0).round() as i64))
    };
    metrics.body.lines().filter_map(sample).collect()
}

#[test]
fn the_metric_shows_the_certificates_in_use() {
    let _permit = scheduler::shared();
    if !only_for_reeve("client_tls::expiry") {
        return;
    }
    let fixture = Fixture::new();
    let issue = |file, days| fixture.client(file, Subject { days, ..SERVER });
    let (server, peer, renewed) = (issue("old", 5), issue("peer", 9), issue("new", 20));
    let endpoint = format!("127.0.0.1:{}", ports::free());
    let arguments = [
        format!("--listen-metrics-urls=http://{endpoint}"),
        flag("peer-cert-file", &peer.certificate),
        flag("peer-key-file", &peer.key),
        flag("peer-trusted-ca-file", &fixture.trusted_ca),
    ];
    let _server = start(under_test(), &server, &arguments);
    let days = days_left(&endpoint);
    let flags = ["cert-file", "peer-cert-file", "peer-trusted-ca-file"];
    assert!(days.keys().eq(flags), "{days:?}");
    assert_eq!((days["cert-file"], days["peer-cert-file"]), (5, 9));

    // Without the new key, the member still presents the old certificate.
    std::fs::rename(&renewed.certificate, &server.certificate).unwrap();
    assert_eq!(days_left(&endpoint)["cert-file"], 5);
    std::fs::rename(&renewed.key, &server.key).unwrap();
    assert_eq!(days_left(&endpoint)["cert-file"], 20);
}
