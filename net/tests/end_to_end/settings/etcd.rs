//! The same cases with etcd itself.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::cases::{self, Case};
use super::{Results, expected_results};
use reeve_testing::etcdctl::wait;
use reeve_testing::programs::Oracle;
use reeve_testing::random::Random;
use reeve_testing::server::Log;
use reeve_testing::{notice, rounds, scheduler};

/// The line in which etcd says what it took.
const STARTING: &str = "starting an etcd server";

/// Words of a warning that etcd gives behind that line, for starts whose log leaves the line out.
const STARTED: &str = "simple token is not cryptographically signed";

/// How long a start may take until that line.
const PATIENCE: Duration = Duration::from_secs(30);

/// Servers that start at once; they mostly wait.
const BESIDE_EACH_OTHER: usize = 6;

/// Fields that say nothing about settings, or that Reeve has no use for.
const LEFT_OUT: [&str; 21] = [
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

/// Runs etcd in a network of its own, where all ports are free and nobody else is.
fn run(oracle: &Oracle, case: &Case) -> Value {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let mut command = Command::new("unshare");
    command
        .args([
            "--net",
            "--",
            "sh",
            "-c",
            "ip link set lo up && exec \"$0\" \"$@\"",
        ])
        .arg(oracle.etcd())
        .args(case.arguments)
        .current_dir(folder.path())
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .envs(case.environment.iter().copied())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    if case.file_in(folder.path()).is_some() {
        command.arg("--config-file=settings.yaml");
    }
    let mut child = command.spawn().expect("unshare runs");
    let stdout = Log::read(child.stdout.take().expect("a pipe"));
    let stderr = Log::read(child.stderr.take().expect("a pipe"));
    let tells = |line: &String| line.contains(STARTING) || line.contains(STARTED);
    let has_started = |lines: &[String]| lines.iter().any(tells);
    if stderr.wait(PATIENCE, has_started) || has_started(&stdout.so_far()) {
        let _ = child.kill();
        let _ = child.wait();
        let lines = stderr.so_far().into_iter().chain(stdout.so_far());
        let line = lines.into_iter().find(|line| line.contains(STARTING));
        return line.map_or(Value::Null, |line| settings(&line));
    }
    let status = wait(&mut child, PATIENCE);
    let code = status.and_then(|status| status.code());
    json!({ "exit": code, "text": reason(&stderr.finished()) })
}

fn settings(line: &str) -> Value {
    let mut fields: Value =
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    let fields = fields.as_object_mut().expect("an object");
    fields.retain(|name, _| !LEFT_OUT.contains(&name.as_str()));
    Value::Object(std::mem::take(fields))
}

/// Why it did not start: the text of a flag that is wrong stands first, that of a setting in a line of the log.
fn reason(stderr: &str) -> String {
    let lines = stderr
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let errors: Vec<Value> = lines.filter(|line| line["level"] != "info").collect();
    let told = errors.iter().find_map(|line| line["error"].as_str());
    let told = told.or_else(|| {
        errors
            .iter()
            .find(|line| line["level"] == "fatal" || line["level"] == "error")?["msg"]
            .as_str()
    });
    told.or(stderr.lines().next())
        .unwrap_or_default()
        .to_string()
}

/// Whether the results are to be noted anew.
fn is_noted_anew() -> bool {
    std::env::var_os("REEVE_WRITE_SETTINGS").is_some()
}

/// What etcd is asked: any few of the cases, as etcd does not change with this repository, or all where there is time.
fn chosen(test: &str) -> Vec<Case> {
    let mut cases = cases::all();
    let all = cases.len() as u64;
    let first = Random::announced(test).below(all) as usize;
    cases.rotate_left(first);
    let wanted = if is_noted_anew() {
        all
    } else {
        rounds("REEVE_SETTINGS", 12, all)
    };
    let others = cases.split_off(wanted.min(all) as usize);
    // The others are told by what differs from it.
    cases.extend(
        others
            .into_iter()
            .filter(|case| case.name == cases::NOTHING),
    );
    cases
}

fn results(oracle: &Oracle, cases: &[Case]) -> Results {
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Results::new());
    std::thread::scope(|scope| {
        for _ in 0..BESIDE_EACH_OTHER {
            scope.spawn(|| {
                while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = run(oracle, case);
                    found
                        .lock()
                        .expect("nobody panics")
                        .insert(case.name.to_string(), result);
                }
            });
        }
    });
    let mut found = found.into_inner().expect("nobody panics");
    let defaults = found[cases::NOTHING].clone();
    for (_, result) in found.iter_mut().filter(|(name, _)| *name != cases::NOTHING) {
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
    found.insert(cases::NOTHING.to_string(), json!({}));
    found
}

/// Networks of one's own need root.
fn has_networks() -> bool {
    let made = Command::new("unshare")
        .args(["--net", "--", "ip", "link", "set", "lo", "up"])
        .output();
    made.is_ok_and(|output| output.status.success())
}

#[test]
fn the_noted_results_are_those_of_etcd() {
    let _permit = scheduler::shared();
    let name = "the_noted_results_are_those_of_etcd";
    let Some(oracle) = Oracle::find(name) else {
        return;
    };
    if !has_networks() {
        notice(&format!(
            "skipped {name}: it needs root for networks of its own"
        ));
        return;
    }
    let found = results(&oracle, &chosen(name));
    if is_noted_anew() {
        let path =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/end_to_end/settings/etcd.json");
        let text = serde_json::to_string_pretty(&found).expect("JSON");
        std::fs::write(path, text + "\n").expect("the noted results");
        return;
    }
    let noted = expected_results();
    for (name, result) in &found {
        assert_eq!(noted.get(name), Some(result), "{name}");
    }
    let cases = cases::all();
    let names: BTreeSet<&str> = cases.iter().map(|case| case.name).collect();
    assert_eq!(noted.len(), names.len(), "results of cases that are gone");
}
