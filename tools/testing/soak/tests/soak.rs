//! Checks that `reeve-soak` passes against a correct server and detects wrong responses.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use reeve_bench::client::Client;
use reeve_bench::messages::requests;
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};

/// The server binary: `REEVE_BIN`, or the `reeve` built with these tests. It may be missing if only this package was built. The
/// test is then skipped with a message, or fails if skipping is disallowed.
fn server(test: &str) -> Option<PathBuf> {
    let sibling = Path::new(env!("CARGO_BIN_EXE_reeve-soak")).with_file_name("reeve");
    let server = std::env::var_os("REEVE_BIN").map_or(sibling, PathBuf::from);
    if server.is_file() {
        return Some(server);
    }
    let text = format!(
        "{test}: there is no {}; build it with cargo build --bin reeve",
        server.display()
    );
    reeve_tier::skip(&text);
    None
}

/// A soak command whose store is four times the server's minimum cache size.
fn soak(server: &Path, folder: &Path, seconds: &str, seed: u64) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_reeve-soak"));
    command.arg("--server").arg(server);
    command.arg("--folder").arg(folder.join("soak"));
    command.args(["--memory", "80", "--store", "128", "--duration", seconds]);
    command.arg(format!("--seed={seed}"));
    command
}

fn text(output: &Output) -> String {
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    format!("{out}{errors}")
}

#[test]
fn every_response_is_correct_on_a_store_four_times_the_cache() {
    let Some(server) = server("every_response_is_correct_on_a_store_four_times_the_cache") else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let seconds = reeve_tier::size("10", "40", "300");
    let seed = reeve_tier::real_time_seed(1);
    let output = soak(&server, folder.path(), seconds, seed)
        .output()
        .unwrap();
    let text = text(&output);
    println!("{text}");
    assert!(output.status.success(), "{text}");
    assert!(text.contains("all responses were correct"), "{text}");
    assert!(text.contains("anonymous"), "{text}");
}

#[test]
fn a_wrong_response_ends_the_run() {
    let Some(server) = server("a_wrong_response_ends_the_run") else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let mut command = soak(&server, folder.path(), "60", 4711);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut run = command.spawn().unwrap();
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines();
    let first = lines.next().unwrap().unwrap();
    let endpoint = first.split_ascii_whitespace().nth(3).unwrap().to_owned();
    assert!(lines.next().unwrap().unwrap().starts_with("filled"));

    // Delete one worker's keys from another client, so that its reads no longer match its model.
    let target = Target::new(&[endpoint], &TlsFiles::default(), Duration::from_secs(5)).unwrap();
    let mut client = Client::connect(&target, &target.endpoints[0], Duration::from_secs(60));
    let delete = |out: &mut Vec<u8>| requests::delete(out, b"own/03/", b"own/030");
    let client = client.as_mut().unwrap();
    client.call(Method::DeleteRange, delete).unwrap();

    let output = run.wait_with_output().unwrap();
    let text = text(&output);
    assert_eq!(output.status.code(), Some(4), "{text}");
    for part in ["seed 4711: ", "own/03/", "expected "] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
}
