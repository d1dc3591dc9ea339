//! Runs the cases against etcd, to verify or regenerate `etcd.json`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::cases::{self, Case};
use super::{Results, expected_results, host};
use reeve_testing::command::Running;
use reeve_testing::programs::Oracle;
use reeve_testing::random::Random;
use reeve_testing::{scheduler, tier};

/// The log line in which etcd reports its effective settings.
const STARTING: &str = "starting an etcd server";

/// A warning that etcd logs after [`STARTING`]. It shows that etcd has started in the cases whose log level suppresses that line.
const STARTED: &str = "simple token is not cryptographically signed";

/// Time limit for etcd to log [`STARTING`] or [`STARTED`].
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of servers started concurrently. They mostly wait.
const CONCURRENCY: usize = 6;

/// Log fields that are not settings, or that do not apply to Reeve.
const IGNORED_FIELDS: [&str; 21] = [
    "level",
    "ts",
    "caller",
    "msg",
    "etcd-version",
    "git-sha",
    "go-version",
    "go-os",
    "go-arch",
    "max-cpu-set",
    "max-cpu-available",
    "member-initialized",
    "member-dir",
    "wal-dir-dedicated",
    "max-wals",
    "max-snapshots",
    "local-address",
    "feature-gates",
    "initial-corrupt-check",
    "auto-compaction-interval",
    "downgrade-check-interval",
];

/// Runs a server on a host of its own, where all ports are free. `changes` are as for [`host::command`].
pub fn run(program: &Path, changes: &str, case: &Case) -> Value {
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let mut command = host::command(program, changes);
    command
        .args(case.arguments)
        .current_dir(folder.path())
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .envs(case.environment.iter().copied());
    if case.file_in(folder.path()).is_some() {
        command.arg("--config-file=settings.yaml");
    }
    let mut etcd = Running::start(&mut command);
    let (stdout, stderr) = (&etcd.stdout, &etcd.stderr);
    let is_startup_line = |line: &String| line.contains(STARTING) || line.contains(STARTED);
    let has_started = |lines: &[String]| lines.iter().any(is_startup_line);
    if stderr.wait(START_TIMEOUT, has_started) || has_started(&stdout.lines_so_far()) {
        etcd.process.kill();
        let lines = stderr
            .lines_so_far()
            .into_iter()
            .chain(stdout.lines_so_far());
        let line = lines.into_iter().find(|line| line.contains(STARTING));
        return line.map_or(Value::Null, |line| settings(&line));
    }
    let status = etcd.process.wait(START_TIMEOUT);
    let code = status.and_then(|status| status.code());
    json!({ "exit": code, "text": reason(&stderr.finished()) })
}

fn settings(line: &str) -> Value {
    let mut fields: Value =
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    let fields = fields.as_object_mut().expect("not a JSON object");
    fields.retain(|name, _| !IGNORED_FIELDS.contains(&name.as_str()));
    Value::Object(std::mem::take(fields))
}

/// Extracts the startup error. An invalid flag is reported in the first line, and an invalid setting in a log line.
fn reason(stderr: &str) -> String {
    let lines = stderr
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let errors: Vec<Value> = lines.filter(|line| line["level"] != "info").collect();
    let message = errors.iter().find_map(|line| line["error"].as_str());
    let message = message.or_else(|| {
        errors
            .iter()
            .find(|line| line["level"] == "fatal" || line["level"] == "error")?["msg"]
            .as_str()
    });
    message
        .or(stderr.lines().next())
        .unwrap_or_default()
        .to_string()
}

/// Whether to regenerate `etcd.json`.
fn should_regenerate() -> bool {
    std::env::var_os("REEVE_WRITE_SETTINGS").is_some()
}

/// The cases to run: all of them in the release tier, and otherwise a small random sample, because etcd does not change with this
/// repository.
fn cases_to_run(test: &str) -> Vec<Case> {
    let mut cases = cases::all();
    let all = cases.len() as u64;
    let first = Random::with_logged_seed(test).below(all) as usize;
    cases.rotate_left(first);
    let case_count = if should_regenerate() {
        all
    } else {
        tier::size(3, 12, all)
    };
    let others = cases.split_off(case_count.min(all) as usize);
    // The other results are stored as differences from the defaults.
    cases.extend(
        others
            .into_iter()
            .filter(|case| case.name == cases::DEFAULTS),
    );
    cases
}

fn results(oracle: &Oracle, cases: &[Case]) -> Results {
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Results::new());
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = run(&oracle.etcd(), "", case);
                    found
                        .lock()
                        .expect("poisoned mutex")
                        .insert(case.name.to_string(), result);
                }
            });
        }
    });
    let mut found = found.into_inner().expect("poisoned mutex");
    let defaults = found[cases::DEFAULTS].clone();
    for (_, result) in found
        .iter_mut()
        .filter(|(name, _)| *name != cases::DEFAULTS)
    {
        if let Some(fields) = result
            .as_object_mut()
            .filter(|fields| !fields.contains_key("exit"))
        {
            fields.retain(|name, value| defaults[name] != *value);
        }
        if result.is_null() {
            *result = json!({});
        }
    }
    found.insert(cases::DEFAULTS.to_string(), json!({}));
    found
}

/// Creating a network namespace requires root.
pub fn can_create_namespaces(test: &str) -> bool {
    let probe = Command::new("unshare")
        .args(["--net", "--", "ip", "link", "set", "lo", "up"])
        .output();
    let is_permitted = probe.is_ok_and(|output| output.status.success());
    if !is_permitted {
        reeve_testing::skip(&format!("{test}: it needs root for network namespaces"));
    }
    is_permitted
}

#[test]
fn the_recorded_results_match_etcd() {
    let _permit = scheduler::shared();
    let name = "the_recorded_results_match_etcd";
    let Some(oracle) = Oracle::find(name) else {
        return;
    };
    if !can_create_namespaces(name) {
        return;
    }
    let found = results(&oracle, &cases_to_run(name));
    if should_regenerate() {
        let path =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/end_to_end/settings/etcd.json");
        let text = serde_json::to_string_pretty(&found).expect("failed to encode JSON");
        std::fs::write(path, text + "\n").expect("failed to write the file");
        return;
    }
    let recorded = expected_results();
    for (name, result) in &found {
        assert_eq!(recorded.get(name), Some(result), "{name}");
    }
    let cases = cases::all();
    let names: BTreeSet<&str> = cases.iter().map(|case| case.name).collect();
    assert_eq!(
        recorded.len(),
        names.len(),
        "etcd.json has results for cases that no longer exist"
    );
}
