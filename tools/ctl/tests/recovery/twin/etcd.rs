//! The twin runs with etcd as the server, which the tools meet before and during a migration.

use super::bulk::BulkJobs;
use super::commands::{FLAGS, Jobs, TIMEOUT, Tool};
use super::site::{Disturbance, Product, SHORT_TOKEN_TTL, Site};
use super::{assert_no_command_is_lost, find_etcdctl, scripts};
use crate::cluster::Store;
use crate::tools::reevectl;
use reeve_testing::command::Running;
use reeve_testing::http1::Http;
use reeve_testing::programs::fetched;
use reeve_testing::server::Server;
use reeve_testing::tier;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Longer than the time between two renewals of a lease, and between two progress requests.
const IDLE_TIME: Duration = Duration::from_secs(14);

/// The number of errors of each kind.
type Errors = BTreeMap<String, u64>;

/// The kind of an error or of a warning about a request. Other warnings report a slow host.
fn logged_error(line: &str) -> Option<String> {
    let (level, text) = match serde_json::from_str::<serde_json::Value>(line) {
        Ok(entry) => (
            entry["level"].as_str()?.to_owned(),
            entry["msg"].as_str()?.to_owned(),
        ),
        // etcd 3.4 writes `DATE TIME W | TEXT`.
        Err(_) => {
            let (head, text) = line.split_once(" | ")?;
            (head.rsplit(' ').next()?.to_owned(), text.to_owned())
        }
    };

    let is_about_request = ["gRPC", "grpc", "auth", "apply request", "failed to apply"]
        .iter()
        .any(|word| text.contains(word));
    let is_error = match &*level {
        "warn" | "W" => is_about_request && !text.contains("took too long"),
        level => ["error", "panic", "fatal", "E", "C"].contains(&level),
    };
    is_error.then(|| text.replace(char::is_numeric, ""))
}

/// The errors in the logs and metrics of the members and the proxy.
fn errors(site: &Site) -> Errors {
    let mut errors = Errors::new();
    let proxy = site.proxy.iter();

    let logs = site.members.iter().map(|member| &member.stderr);
    for log in logs.chain(proxy.clone().map(|(proxy, _)| &proxy.stderr)) {
        for kind in log
            .lines_so_far()
            .iter()
            .filter_map(|line| logged_error(line))
        {
            *errors.entry(kind).or_default() += 1;
        }
    }

    let endpoints = site.members.iter().map(Server::endpoint);
    for endpoint in endpoints.chain(proxy.map(|(_, endpoint)| endpoint.clone())) {
        let metrics = Http::connect(&endpoint)
            .request("GET", "/metrics", &[], "")
            .body;
        assert!(metrics.contains("grpc_server_handled_total{"), "{metrics}");
        let samples = metrics.lines().filter_map(|line| line.rsplit_once(' '));
        for (name, count) in samples {
            if name.starts_with("grpc_server_handled_total{") && !name.contains("\"OK\"")
                || name.starts_with("etcd_network_server_stream_failures_total")
            {
                *errors.entry(name.to_owned()).or_default() += count.parse::<u64>().unwrap();
            }
        }
    }

    // Every login fails in this way where the site has no authentication.
    errors.retain(|kind, _| !kind.contains(r#""FailedPrecondition",grpc_method="Authenticate""#));
    errors
}

fn errors_since(site: &Site, before: &Errors) -> Errors {
    let mut errors = errors(site);
    for (kind, count) in &mut errors {
        *count -= before.get(kind).unwrap_or(&0);
    }
    errors.retain(|_, count| *count > 0);
    errors
}

/// The errors while a tool's commands are idle, and those of their whole run.
fn errors_of(site: &mut Site, tool: Tool) -> (Errors, Errors) {
    let is_reevectl = matches!(tool, Tool::Reevectl);
    site.begin(&format!("undisturbed-{is_reevectl}"));
    let at_start = errors(site);

    let mut jobs = Jobs::start(site, tool);
    let when_started = errors(site);
    std::thread::sleep(IDLE_TIME);
    let while_idle = errors_since(site, &when_started);

    if is_reevectl {
        BulkJobs::start(site).finish(site);
    }
    site.write(0);
    jobs.conclude(site);
    assert_eq!(jobs.lost(site, TIMEOUT), BTreeMap::new());
    drop(jobs);

    // The servers notice the closed connections a moment later.
    std::thread::sleep(Duration::from_secs(2));
    (while_idle, errors_since(site, &at_start))
}

fn assert_no_additional_errors(site: &mut Site, etcdctl: &Path) {
    let (control_idle, control) = errors_of(site, Tool::Etcdctl(etcdctl.to_owned()));
    let (subject_idle, subject) = errors_of(site, Tool::Reevectl);
    println!("etcdctl: {control_idle:#?} {control:#?}\nreevectl: {subject_idle:#?} {subject:#?}");

    // A killed client's stream counts as an error, so an empty result would mean that nothing was measured.
    assert!(!control.is_empty());
    assert!(
        subject_idle
            .keys()
            .all(|kind| control_idle.contains_key(kind))
    );
    assert!(subject.keys().all(|kind| control.contains_key(kind)));
}

/// `history` is complete for a key that exists. For a deleted key, it warns unless the server can confirm that.
fn assert_history(site: &Site, can_confirm: bool) {
    let store = Store::new(&site.members[0]);
    let history = |versions: usize, warns: bool| {
        let line = format!(
            "--endpoints={} {FLAGS} history history -w json",
            site.endpoints()[0]
        );
        let mut command = reevectl([], &Vec::from_iter(line.split(' ')));
        let output = Running::start(&mut command).finish(TIMEOUT);
        let found = (
            output.code,
            output.stdout.lines().count(),
            output.stderr.contains("cannot confirm"),
        );
        assert_eq!(found, (Some(0), versions, warns), "{output:?}");
    };

    let revisions = ["1", "2", "3"].map(|value| store.put("history", value));
    store.put("later", "");
    history(3, false);
    store.compact(revisions[1]);
    history(2, false);
    store.delete_prefix("history");
    store.put("later", "");
    history(3, !can_confirm);
}

/// This has no control, because etcdctl does not even start reliably with such tokens from etcd.
fn assert_tokens_are_renewed(site: &mut Site) {
    site.begin("tokens");
    let mut jobs = Jobs::start(site, Tool::Reevectl);
    let bulk = BulkJobs::start(site);

    site.disturb(Disturbance::ExpiredToken);
    site.write(0);
    jobs.conclude(site);
    bulk.finish(site);
    assert_eq!(jobs.lost(site, TIMEOUT), BTreeMap::new());
}

fn run(path: &str, product: fn(PathBuf) -> Product, can_confirm_history: bool) {
    tier::require!(Release);
    let Some((etcdctl, etcd)) = find_etcdctl().zip(fetched(path)) else {
        return;
    };

    let mut site = Site::start(product(etcd.clone()), Duration::from_secs(3600));
    assert_no_additional_errors(&mut site, &etcdctl);
    assert_history(&site, can_confirm_history);
    scripts::check_all(&mut site, &etcdctl);
    let disturbances = [
        Disturbance::Compaction,
        Disturbance::RollingRestart,
        Disturbance::Crash,
        Disturbance::Outage,
        Disturbance::StalledLeader,
    ];
    assert_no_command_is_lost(&mut site, &etcdctl, &disturbances);

    if site.proxy.is_none() {
        drop(site);
        assert_tokens_are_renewed(&mut Site::start(product(etcd), SHORT_TOKEN_TTL));
    }
}

#[test]
fn version_3_4() {
    run("etcd-3.4/etcd", Product::Etcd, false);
}

#[test]
fn version_3_5() {
    run("etcd-3.5/etcd", Product::Etcd, true);
}

#[test]
fn version_3_7() {
    run("oracle/etcd", Product::Etcd, true);
}

#[test]
fn grpc_proxy() {
    run("oracle/etcd", Product::EtcdProxy, false);
}
