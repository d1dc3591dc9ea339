//! Tests of `profile`, and of the variables that `reeve local` prints, with real servers.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use reeve_testing::launch::Process;
use reeve_testing::programs::{built_program, write_script};
use reeve_testing::{assert_success, wait};

use crate::fake::{Fake, Fault};
use crate::report::browse;
use crate::run::errors;

/// Runs a shell command in `directory`, with `reeve-bench` as `$BENCH`.
fn shell(directory: &Path, line: &str) -> Output {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(directory);
    command.env("BENCH", env!("CARGO_BIN_EXE_reeve-bench"));
    command.output().unwrap()
}

fn succeed(directory: &Path, line: &str) -> String {
    let output = shell(directory, line);
    assert_success!(output.status.code(), "{line}: {}", errors(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Writes a script that runs `reeve` with `line` as the only message below the error level, whichever way `reeve` was built.
pub(crate) fn write_logging_wrapper(path: &Path, reeve: &Path, line: &str) {
    let script = format!(
        "case \"$*\" in *--log-level=info) echo '{line}' >&2; esac\nexec '{}' \"$@\" --log-level=error",
        reeve.display()
    );
    write_script(path, &script);
}

#[test]
fn threads_are_reported_and_only_a_development_build_gets_a_warning() {
    let Some(reeve) = built_program("reeve") else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let read = |name| fs::read_to_string(directory.join(name)).unwrap();
    for (line, has_warning) in [("this is a development build", true), ("ready", false)] {
        write_logging_wrapper(&directory.join("reeve"), &reeve, line);
        let text = succeed(
            directory,
            "$BENCH profile put --total=200 --conns=4 --reeve=./reeve --server-flag=--reactors=4 --json=run.json",
        );
        for report in [text, read("profile.html")] {
            assert_eq!(report.contains("is a development build"), has_warning);
            assert!(report.contains("CPU per write") && report.contains("sequencer"));
        }
        let json: serde_json::Value = serde_json::from_str(&read("run.json")).unwrap();
        let threads = json["thread_costs"]["threads"].as_array().unwrap();
        let sequencers = threads
            .iter()
            .filter(|thread| thread["name"] == "sequencer");
        assert_eq!(sequencers.count(), 1);
    }
}

/// Searches and zooms as a user does, and puts the outcome into the document.
const USER: &str = "<script>addEventListener('load', () => setTimeout(() => {
    const input = document.querySelector('input');
    input.value = 'reeve_';
    input.dispatchEvent(new Event('input'));
    const width = (frame) => parseFloat(frame.querySelector('rect').getAttribute('width'));
    const narrow = [...document.querySelectorAll('#frames g')].find((frame) => width(frame) < 90);
    const matched = document.getElementById('matched').textContent.split(':')[0];
    narrow.querySelector('rect').dispatchEvent(new MouseEvent('click', {bubbles: true}));
    document.body.textContent = `${matched}, zoomed to ${width(narrow)}`;
}, 100))</script>";

#[test]
fn a_mix_is_profiled_on_a_temporary_server() {
    reeve_testing::tier::require!(Release);
    if built_program("reeve").is_none() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let mix = "[[operation]]\naction = 'put'\nname = '<img src=x>'\n";
    fs::write(directory.join("<b>.toml"), mix).unwrap();
    let text = succeed(
        directory,
        "ETCDCTL_ENDPOINTS=production.invalid:2379 $BENCH profile mix '<b>.toml' --clients=200 --duration=4s",
    );
    for expected in [
        "fsync",
        "sequencer ",
        "hottest functions",
        "report: profile.html",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    // Only the mix and the report remain.
    assert_eq!(fs::read_dir(directory).unwrap().count(), 2);
    let page = fs::read_to_string(directory.join("profile.html")).unwrap();
    for expected in [
        "Latency of &lt;img src=x&gt; over time",
        "replication",
        "[reeve_",
    ] {
        assert!(page.contains(expected), "{expected}");
    }
    assert!(!page.contains("<img") && !page.contains("<b>.toml"));

    // A script cannot enter the sandboxed frame, so its document is opened alone.
    let frame = page
        .split("srcdoc=\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&amp;", "&"),
    ];
    let frame = (entities.iter()).fold(frame.to_owned(), |text, (from, to)| text.replace(from, to));
    let path = directory.join("frame.html");
    fs::write(&path, frame + USER).unwrap();
    if let Some(output) = browse(&path, &["--virtual-time-budget=5000", "--dump-dom"]) {
        let dom = String::from_utf8_lossy(&output.stdout);
        assert!(dom.contains("Matched, zoomed to 100"), "{dom:.2000}");
    }
}

#[test]
fn the_variables_of_a_local_tls_cluster_are_used_and_no_others() {
    let Some(reeve) = built_program("reeve") else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let mut local = Command::new(reeve);
    local.args(["local", "--members=1", "--tls", "--port=0", "--temp-dir"]);
    let _local = Process::piped(local.arg(directory)).unwrap();
    wait::until_ok(Duration::from_secs(120), || {
        let is_ready = shell(directory, "test -f ./*/env").status.success();
        is_ready.then_some(()).ok_or("the file env")
    });
    succeed(directory, ". ./*/env; $BENCH put --total=5");
    let text = succeed(
        directory,
        ". ./*/env; $BENCH profile --endpoints=$ETCDCTL_ENDPOINTS --html=a.html kubernetes --nodes=10 --heartbeats-only --duration=1s",
    );
    assert!(
        text.contains("report: a.html") && !text.contains("--enable-pprof"),
        "{text}"
    );
    for (line, code, expected) in [
        (
            "unset REEVE_LOCAL_ENDPOINTS; $BENCH put",
            128,
            "--endpoints=",
        ),
        (
            "ETCDCTL_ENDPOINTS=production.invalid:2379 $BENCH verify",
            128,
            "--endpoints=",
        ),
        (
            "$BENCH put --endpoints=${ETCDCTL_ENDPOINTS#https://}",
            2,
            "accepts only TLS",
        ),
        (
            "$BENCH profile put --members=3 --endpoints=$ETCDCTL_ENDPOINTS",
            128,
            "temporary server",
        ),
    ] {
        let output = shell(directory, &format!(". ./*/env; {line} --duration=1s"));
        assert_eq!(
            output.status.code(),
            Some(code),
            "{line}: {}",
            errors(&output)
        );
        assert!(errors(&output).contains(expected), "{}", errors(&output));
    }
}

#[test]
fn a_server_without_profiles_still_gets_a_report() {
    let directory = tempfile::tempdir().unwrap();
    let server = Fake::start(Fault::None);
    let line = format!(
        "$BENCH profile put --total=100 --endpoints={}",
        server.endpoint()
    );
    let text = succeed(directory.path(), &line);
    assert!(text.contains("NOTE: no flame graph"), "{text}");
    let page = fs::read_to_string(directory.path().join("profile.html")).unwrap();
    assert!(page.contains("Hottest functions") && !page.contains("<iframe"));
}
