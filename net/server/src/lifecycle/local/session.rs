//! Describes a local cluster to the user, runs their commands and reports failovers.

use super::input::Event;
use crate::lifecycle::embed::{Cluster, Error, Server};
use crate::protocols::console::Console;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// How often the members' states are compared with those last printed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const HELP: &str = "Type a command. MEMBER is a name such as m1, or \"leader\".
  stop MEMBER       Shut the member down; a leader transfers its leadership first.
  kill MEMBER       Stop the member abruptly, as in a crash.
  start MEMBER      Start a stopped member with its data.
  restart MEMBER    Stop and start the member.
  status            List the members.
  quit              Stop the cluster and delete its data (also Ctrl-C).";

/// The shell commands that point `reevectl`, `etcdctl`, `reeve-bench` and the recipes at the cluster.
pub(super) fn variables(cluster: &Cluster, ca_file: Option<&Path>) -> String {
    let endpoints = cluster.client_urls().join(",");
    let mut text = format!("export ETCDCTL_ENDPOINTS={endpoints}\n");
    // `reeve-bench` writes to the endpoints of the environment only while the two variables are equal.
    text += &format!("export REEVE_LOCAL_ENDPOINTS={endpoints}\n");
    if let Some(path) = ca_file {
        let quoted = path.display().to_string().replace('\'', r"'\''");
        text += &format!("export ETCDCTL_CACERT='{quoted}'\n");
    } else {
        // The shell may still name the deleted CA of an earlier cluster.
        text += "unset ETCDCTL_CACERT\n";
    }
    text
}

/// Runs until the user quits, and stops the cluster.
pub(super) fn run(
    mut cluster: Cluster,
    directory: &Path,
    variables: &str,
    events: &Receiver<Event>,
) {
    print(&format!("The cluster is ready.\n\n{}", table(&cluster)));
    print(&format!("Data and logs: {}\n", directory.display()));
    print(&format!(
        "Run this in another terminal, or source the file \"env\" in that directory:\n{variables}reevectl put greeting hello\n\n{HELP}\n"
    ));
    let mut printed = states(&cluster);
    loop {
        match events.recv_timeout(POLL_INTERVAL) {
            Ok(Event::Line(line)) if matches!(line.trim(), "quit" | "exit") => break,
            Ok(Event::Line(line)) => {
                if let Err(reason) = execute(&mut cluster, &line, &mut printed) {
                    print(&reason.to_string());
                }
            }
            Ok(Event::Quit) | Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {}
        }
        print_changes(&cluster, &mut printed);
    }
    print("Stopping the cluster and deleting its data.");
}

/// Why a typed command has no effect.
#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error("{name} is already running")]
    Running { name: String },
    #[error("{name} is not running")]
    NotRunning { name: String },
    #[error("cannot start {name}: {error}")]
    Start { name: String, error: Error },
    #[error("Unknown command {line:?}. {HELP}")]
    Unknown { line: String },
    #[error("There is no leader")]
    NoLeader,
    #[error("There is no member {name:?}: use m1 to m{count}, or \"leader\"")]
    NoMember { name: String, count: usize },
}

/// Runs one command.
fn execute(
    cluster: &mut Cluster,
    line: &str,
    printed: &mut Vec<State>,
) -> Result<(), CommandError> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words[..] {
        [] => {}
        ["help"] => print(HELP),
        ["status"] => print(&table(cluster)),
        [verb @ ("stop" | "kill" | "start" | "restart"), name] => {
            let index = find_member(cluster, name)?;
            let member = &cluster.members()[index];
            let name = member.config().member.name.clone();
            // A failure is printed as the member's new state.
            match (verb, State::of(member).is_running()) {
                ("start", true) => return Err(CommandError::Running { name }),
                ("stop" | "kill", false) => return Err(CommandError::NotRunning { name }),
                ("kill", _) => drop(member.kill()),
                _ => drop(member.stop()),
            }
            if matches!(verb, "start" | "restart") {
                print_changes(cluster, printed);
                let restarted = cluster.restart(index);
                restarted.map_err(|error| CommandError::Start { name, error })?;
            }
        }
        _ => {
            return Err(CommandError::Unknown {
                line: line.trim().to_owned(),
            });
        }
    }
    Ok(())
}

fn find_member(cluster: &Cluster, name: &str) -> Result<usize, CommandError> {
    if name == "leader" {
        return cluster.leader().ok_or(CommandError::NoLeader);
    }
    let count = cluster.members().len();
    let number = name.strip_prefix('m').unwrap_or(name).parse::<usize>().ok();
    match number.filter(|number| (1..=count).contains(number)) {
        Some(number) => Ok(number - 1),
        None => Err(CommandError::NoMember {
            name: name.to_owned(),
            count,
        }),
    }
}

/// What the user sees of a member.
#[derive(Clone, PartialEq, Eq)]
enum State {
    Starting,
    Follower,
    Leader,
    Stopped,
    Failed(Error),
}

impl State {
    fn of(member: &Server) -> Self {
        match member.wait_ready(Duration::ZERO) {
            Ok(()) if member.is_leader() => State::Leader,
            Ok(()) => State::Follower,
            Err(Error::Timeout(_)) => State::Starting,
            Err(Error::Stopped) => State::Stopped,
            Err(error) => State::Failed(error),
        }
    }

    fn is_running(&self) -> bool {
        matches!(self, State::Starting | State::Follower | State::Leader)
    }

    fn name(&self) -> &'static str {
        match self {
            State::Starting => "starting",
            State::Follower => "follower",
            State::Leader => "leader",
            State::Stopped => "stopped",
            State::Failed(Error::Removed) => "removed",
            State::Failed(_) => "failed",
        }
    }
}

fn states(cluster: &Cluster) -> Vec<State> {
    cluster.members().iter().map(State::of).collect()
}

fn print_changes(cluster: &Cluster, printed: &mut Vec<State>) {
    let current = states(cluster);
    let pairs = cluster.members().iter().zip(current.iter().zip(&*printed));
    let mut changes: Vec<_> = pairs.filter(|(_, (now, before))| now != before).collect();
    // The cause of a failover is printed before its result.
    changes.sort_by_key(|(_, (state, _))| **state == State::Leader);
    for (member, (state, _)) in changes {
        let name = &member.config().member.name;
        match state {
            State::Failed(error) => print(&format!("{name}: {}: {error}", state.name())),
            _ => print(&format!("{name}: {}", state.name())),
        }
    }
    if has_majority(printed) && !has_majority(&current) {
        print("There is no quorum: writes fail until a majority of the members is running.");
    }
    *printed = current;
}

/// Whether most of the members that have not been removed are running.
fn has_majority(states: &[State]) -> bool {
    let voters = states
        .iter()
        .filter(|state| **state != State::Failed(Error::Removed));
    states.iter().filter(|state| state.is_running()).count() > voters.count() / 2
}

fn table(cluster: &Cluster) -> String {
    let row = |[name, state, endpoint, console]: [&str; 4]| {
        format!("{name:<8}{state:<10}{endpoint:<25}{console}\n")
    };
    let mut text = row(["MEMBER", "STATE", "ENDPOINT", "CONSOLE"]);
    for member in cluster.members() {
        let (config, url) = (member.config(), member.client_url());
        let console = Console::path_and_mode(config).map(|(path, _)| format!("{url}{path}"));
        let console = console.as_deref().unwrap_or("off");
        text += &row([&config.member.name, State::of(member).name(), &url, console]);
    }
    text
}

fn print(text: &str) {
    // The cluster must still be cleaned up if the terminal or the pipe has been closed.
    let _ = writeln!(io::stdout(), "{text}");
}
