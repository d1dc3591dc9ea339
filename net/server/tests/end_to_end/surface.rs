//! Checks that docs/reference/api.md and docs/reference/metrics.md list the methods, paths and metrics that the server has.
//! `REEVE_WRITE_DOCS=1 cargo test --workspace --test end_to_end surface` regenerates the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use reeve_api::schema::METHODS;
use tokio::task::JoinSet;
use tonic::Code;

use crate::profiles::fetch;
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::{Oracle, only_for_reeve};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, run, scheduler};

/// The markers around the generated section of a page.
const BEGIN: &str = "<!-- surface: written by REEVE_WRITE_DOCS=1 cargo test --workspace --test end_to_end surface -->\n";
const END: &str = "<!-- end of surface -->\n";

/// The HTTP endpoints. Each is probed on the client, metrics and peer ports.
const PATHS: [(&str, &str); 19] = [
    ("GET", "/health"),
    ("GET", "/livez"),
    ("GET", "/readyz"),
    ("GET", "/metrics"),
    ("GET", "/version"),
    ("GET", "/debug/vars"),
    ("GET", "/debug/pprof/"),
    ("GET", "/debug/pprof/cmdline"),
    ("GET", "/debug/pprof/goroutine"),
    ("GET", "/debug/pprof/profile?seconds=1"),
    ("GET", "/debug/pprof/symbol"),
    ("GET", "/debug/pprof/threadcreate"),
    ("POST", "/v3/..."),
    ("GET", "/members"),
    ("POST", "/members/promote/..."),
    ("GET", "/members/hashkv"),
    ("POST", "/leases"),
    ("POST", "/leases/internal"),
    ("GET", "/downgrade/enabled"),
];

/// The implemented methods of each service.
type Services = BTreeMap<&'static str, Vec<&'static str>>;

fn services(server: &Server) -> Services {
    let missing = run(async {
        let client = Client::connect(&server.endpoint()).await;
        let mut calls = JoinSet::new();
        for method in METHODS {
            let mut client = client.clone();
            calls.spawn(async move {
                // A request that blocks also shows that the method exists.
                let call = client.call_raw(method.path, Bytes::new());
                let response = tokio::time::timeout(Duration::from_secs(1), call).await;
                let is_missing =
                    matches!(response, Ok(Err(status)) if status.code() == Code::Unimplemented);
                is_missing.then_some(method.path)
            });
        }
        let missing: BTreeSet<_> = calls.join_all().await.into_iter().flatten().collect();
        missing
    });
    assert_eq!(missing, BTreeSet::new());
    let mut services = Services::new();
    for method in METHODS {
        let name = method.path.trim_start_matches('/');
        let (service, name) = name.split_once('/').expect("missing service name");
        services.entry(service).or_default().push(name);
    }
    services
}

/// Whether a port serves a path.
fn serves_path(port: u16, method: &str, path: &str) -> bool {
    let path = match path {
        "/v3/..." => "/v3/kv/range".to_owned(),
        path => path.replace("...", "1"),
    };
    let (status, body) = fetch(&format!("127.0.0.1:{port}"), method, &path, "{}");
    // An existing endpoint can also return 404, for a missing resource.
    !status.contains(" 404 ") || !String::from_utf8_lossy(&body).contains("404 page not found")
}

/// The type and help text of each metric, by name.
type Metrics = BTreeMap<String, (String, String)>;

fn metrics(server: &Server) -> Metrics {
    let text = Http::connect(&server.endpoint())
        .request("GET", "/metrics", &[], "")
        .body;
    let mut metrics = Metrics::new();
    for line in text.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "TYPE", name, kind] => metrics.entry(name.into()).or_default().0 = kind.into(),
            ["#", "HELP", name, help] => metrics.entry(name.into()).or_default().1 = help.into(),
            _ => {}
        }
    }
    metrics
}

/// Collapses the metrics of the Go runtime and its Prometheus library into their prefixes.
fn collapse_go_metrics(name: String) -> String {
    let families = ["go_", "promhttp_"];
    let family = families.iter().find(|family| name.starts_with(**family));
    match family {
        Some(family) => format!("{family}*"),
        None => name,
    }
}

/// The tables of gRPC methods and HTTP paths.
fn api_section(server: &Server, metrics_port: u16) -> String {
    let mut out = "\n| Service | Methods |\n| --- | --- |\n".to_owned();
    for (service, methods) in services(server) {
        let _ = writeln!(out, "| `{service}` | {} |", methods.join(", "));
    }
    out += "\n| Path | Client port | Metrics port | Peer port |\n| --- | --- | --- | --- |\n";
    let all = [server.client_port(), metrics_port, server.peer_port()];
    for (method, path) in PATHS {
        let marks = all.map(|port| {
            if serves_path(port, method, path) {
                "yes"
            } else {
                ""
            }
        });
        let _ = writeln!(out, "| {method} `{path}` | {} |", marks.join(" | "));
    }
    out + "\n"
}

/// The start of the line that lists the metrics that only etcd exports.
const ETCD_ONLY: &str = "etcd metrics that Reeve does not export: ";

fn metrics_section(reeve_metrics: &Metrics, missing: &BTreeSet<String>) -> String {
    let mut out = "\n| Metric | Type | Description |\n| --- | --- | --- |\n".to_owned();
    for (name, (kind, help)) in reeve_metrics {
        let _ = writeln!(out, "| `{name}` | {kind} | {help} |");
    }
    let missing: Vec<String> = missing.iter().map(|name| format!("`{name}`")).collect();
    format!("{out}\n{ETCD_ONLY}{}.\n\n", missing.join(", "))
}

/// The metrics that the page lists as missing.
fn listed_as_missing(section: &str) -> BTreeSet<String> {
    let line = section
        .lines()
        .find_map(|line| line.strip_prefix(ETCD_ONLY));
    let names = line
        .into_iter()
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    names.map(str::to_owned).collect()
}

fn should_regenerate() -> bool {
    std::env::var_os("REEVE_WRITE_DOCS").is_some()
}

/// A page of docs/reference, split around its generated section.
struct Page {
    path: PathBuf,
    before: String,
    section: String,
    after: String,
}

impl Page {
    fn read(name: &str) -> Self {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference");
        let path = folder.join(name);
        let text = std::fs::read_to_string(&path).expect("failed to read the file");
        let (before, rest) = text.split_once(BEGIN).expect("no start marker");
        let (section, after) = rest.split_once(END).expect("no end marker");
        Page {
            path,
            before: before.to_owned(),
            section: section.to_owned(),
            after: after.to_owned(),
        }
    }

    /// Asserts that the page has this section. With `REEVE_WRITE_DOCS` set, writes the section to the page instead.
    fn expect_section(&self, section: &str) {
        if should_regenerate() {
            let text = format!("{}{BEGIN}{section}{END}{}", self.before, self.after);
            std::fs::write(&self.path, text).expect("failed to write the file");
            return;
        }
        let path = self.path.display();
        assert!(
            self.section == section,
            "{path} is out of date: {BEGIN}\n{section}"
        );
    }
}

#[test]
fn the_reference_pages_match_the_server() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_reference_pages_match_the_server") {
        return;
    }
    let port = ports::free();
    let server = Launch::under_test()
        .argument(format!("--listen-metrics-urls=http://127.0.0.1:{port}"))
        .argument("--metrics=extensive")
        .argument("--enable-pprof")
        .start();
    let page = Page::read("metrics.md");
    let reeve_metrics = metrics(&server);
    let mut missing = listed_as_missing(&page.section);
    if let Some(oracle) = Oracle::find("the_reference_pages_match_the_server") {
        let etcd = Launch::program(oracle.etcd())
            .argument("--metrics=extensive")
            .start();
        let etcd_only = metrics(&etcd).into_keys();
        let etcd_only = etcd_only.filter(|name| !reeve_metrics.contains_key(name));
        let etcd_only: BTreeSet<String> = etcd_only.map(collapse_go_metrics).collect();
        if should_regenerate() {
            missing = etcd_only;
        } else {
            let unlisted: Vec<_> = etcd_only.difference(&missing).collect();
            assert!(
                unlisted.is_empty(),
                "the page does not say that these are missing: {unlisted:?}"
            );
        }
    }
    missing.retain(|name| !reeve_metrics.contains_key(name));
    Page::read("api.md").expect_section(&api_section(&server, port));
    page.expect_section(&metrics_section(&metrics(&server), &missing));
}
