//! Golden tests: each `*.txt` file here is a session with a small cluster. Lines with `>` are commands, and the lines after them
//! are the recorded output. `UPDATE=1 cargo test --workspace --test raft scripts::` records them again; review the changes like
//! code.
//!
//! Log points are written as index/term, and members as numbers. The commands:
//!
//! | command | effect |
//! |---|---|
//! | `cluster 1 2 3 [learners 4] [spares 5] [option=value ..]` | starts members; options as in `Config` |
//! | `tick M [n]`, `campaign M` | advances time; starts an election |
//! | `deliver [A->B]`, `drop [A->B]` | delivers or drops the messages in flight |
//! | `flush M [n]`, `apply M [n]`, `read-log M` | completes a member's writes, applies or log reads |
//! | `run`, `run quietly` | runs until the cluster is idle |
//! | `cut A B ..`, `heal` | partitions members; ends the partition |
//! | `propose M text [n]`, `forward M text`, `change M kind X`, `transfer M X` | submits requests |
//! | `read M id ..` | reads |
//! | `disk M term .. [term=T] [vote=V] [commit=C]` | starts a member with a log of these terms |
//! | `crash M [n]`, `restart M` | crashes a member after n writes reached the disk; restarts it |
//! | `checkpoint M`, `compact M keep` | saves the state machine; drops old entries |
//! | `snapshot M X`, `snapshot-failed M X`, `snapshot-finished M X`, `unreachable M X` | reports from the application |
//! | `status [M]` | prints a member's state |
//! | `memory M` | prints the entries that a member has in memory |

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test's failure is a panic"
)]

mod session;
mod text;

use std::fs;
use std::path::{Path, PathBuf};

use session::Session;

/// Runs a script and returns it with the current output of its commands.
fn replay(script: &str) -> String {
    let mut session = Session::default();
    let mut out = String::new();
    let mut heading = true;
    for line in script.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            out += line;
            out.push('\n');
            out += &session.execute(command);
            heading = false;
        } else if line.is_empty() || line.starts_with('#') {
            out += line;
            out.push('\n');
        } else {
            assert!(
                !heading,
                "a script must begin with comments and commands: {line}"
            );
        }
    }
    out
}

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let entries = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut scripts: Vec<_> = entries
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    scripts.sort();
    scripts
}

#[test]
fn scripts_produce_their_recorded_output() {
    let update = std::env::var_os("UPDATE").is_some();
    let mut differing = Vec::new();
    for path in scripts() {
        let recorded = fs::read_to_string(&path).unwrap();
        let now = replay(&recorded);
        if now == recorded {
            continue;
        }
        if update {
            fs::write(&path, now).unwrap();
        } else {
            let mut lines = recorded.lines().zip(now.lines()).enumerate();
            let (number, (old, new)) = lines.find(|(_, (old, new))| old != new).unwrap_or_default();
            println!(
                "{}:{}\n  recorded {old}\n  now      {new}",
                path.display(),
                number + 1
            );
            differing.push(path);
        }
    }
    assert!(
        differing.is_empty(),
        "{} scripts differ; set UPDATE=1 to record them again",
        differing.len()
    );
}
