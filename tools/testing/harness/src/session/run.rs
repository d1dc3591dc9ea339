//! Runs a script against a server or cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use regex::Regex;

use super::mask::Mask;
use super::order;
use super::script::{Action, Script, Step};
use crate::command::Running;
use crate::etcdctl::{CommandOutput, Etcdctl};
use crate::server::Server;
use crate::timeouts;

/// How long the `@` and `=` steps wait. A timeout shows up as a difference between the transcripts.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The masked output of every step.
pub struct Transcript {
    steps: Vec<StepOutput>,
    /// Script errors: background commands that timed out, or printed more or fewer lines than the script awaited.
    pub script_errors: Vec<String>,
}

/// One step and its masked output.
struct StepOutput {
    line: usize,
    text: String,
    stdout: String,
    stderr: String,
    code: String,
}

impl Transcript {
    /// Describes each step that differs.
    pub fn differences(&self, other: &Transcript) -> Vec<String> {
        assert_eq!(
            self.steps.len(),
            other.steps.len(),
            "both transcripts must come from the same script"
        );
        let pairs = self.steps.iter().zip(&other.steps);
        pairs
            .filter_map(|(expected, actual)| {
                let mut out = String::new();
                difference(&mut out, "stdout", &expected.stdout, &actual.stdout);
                difference(&mut out, "stderr", &expected.stderr, &actual.stderr);
                difference(&mut out, "exit code", &expected.code, &actual.code);
                (!out.is_empty())
                    .then(|| format!("line {}: {}\n{out}", expected.line, expected.text))
            })
            .collect()
    }

    /// Describes each step in which two different clients disagree. Only the `Error:` lines of stderr are compared, because
    /// connection logs and usage texts may differ.
    pub fn differences_of_clients(&self, other: &Transcript) -> Vec<String> {
        let pairs = self.steps.iter().zip(&other.steps);
        let describe_difference = |(expected, actual): (&StepOutput, &StepOutput)| {
            let mut out = String::new();
            difference(&mut out, "stdout", &expected.stdout, &actual.stdout);
            let [error_lines, own] = [expected, actual].map(|output| errors(&output.stderr));
            difference(&mut out, "errors", &error_lines, &own);
            difference(&mut out, "exit code", &expected.code, &actual.code);
            let line = expected.line;
            (!out.is_empty()).then(|| format!("line {line}: {}\n{out}", expected.text))
        };
        pairs.filter_map(describe_difference).collect()
    }
}

/// The `Error:` lines of a client's stderr.
fn errors(text: &str) -> String {
    let error_lines = text.lines().filter(|line| line.starts_with("Error: "));
    error_lines.collect::<Vec<_>>().join("\n")
}

fn difference(out: &mut String, what: &str, expected: &str, actual: &str) {
    if expected == actual {
        return;
    }
    let (expected, actual): (Vec<&str>, Vec<&str>) =
        (expected.lines().collect(), actual.lines().collect());
    let same_before = expected
        .iter()
        .zip(&actual)
        .take_while(|(a, b)| a == b)
        .count();
    let rest = expected.len().min(actual.len()) - same_before;
    let same_after = (1..=rest)
        .take_while(|&back| expected[expected.len() - back] == actual[actual.len() - back])
        .count();
    out.push_str(&format!("  {what}, from line {}:\n", same_before + 1));
    for line in &expected[same_before..expected.len() - same_after] {
        out.push_str(&format!("    - {line}\n"));
    }
    for line in &actual[same_before..actual.len() - same_after] {
        out.push_str(&format!("    + {line}\n"));
    }
}

/// What a script runs against.
pub trait Subject {
    /// The value of etcdctl's `--endpoints`.
    fn endpoints(&self) -> String;
    /// The initial mask. The script adds the values that it captures.
    fn mask(&self, etcdctl: &Etcdctl) -> Mask;
    /// Predefined variables for the script. Their values are the same in both runs that are compared.
    fn names(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }
    /// Flags to insert before the arguments of a command.
    fn client_flags(&self, _arguments: &[String]) -> &'static [&'static str] {
        &[]
    }
    /// Performs a `%` step.
    fn perform(&mut self, what: &str);
    /// Panics if a server has exited unexpectedly.
    fn assert_running(&mut self);
}

impl Subject for Server {
    fn endpoints(&self) -> String {
        self.endpoint()
    }

    fn mask(&self, etcdctl: &Etcdctl) -> Mask {
        let mut mask = Mask::new(self.client_port(), self.peer_port());
        let [header] = headers(etcdctl).try_into().expect("expected one server");
        mask.hide_identifiers(header.0, header.1);
        mask
    }

    fn client_flags(&self, arguments: &[String]) -> &'static [&'static str] {
        timeouts::client_flags(arguments)
    }

    fn perform(&mut self, what: &str) {
        panic!("unknown step for a single server: {what}");
    }

    fn assert_running(&mut self) {
        assert!(self.is_running(), "the server exited:\n{}", self.printed());
    }
}

/// The cluster ID and member ID that each endpoint reports.
pub fn headers(etcdctl: &Etcdctl) -> Vec<(u64, u64)> {
    let words = ["endpoint", "status", "-w", "json"].map(String::from);
    let response = etcdctl.request(&words);
    let statuses: serde_json::Value = serde_json::from_slice(&response.stdout)
        .unwrap_or_else(|error| panic!("endpoint status: {error}: {response:?}"));
    let statuses = statuses.as_array().expect("not a JSON array");
    let header = |status: &serde_json::Value| {
        let identifier = |field: &str| {
            status["Status"]["header"][field]
                .as_u64()
                .unwrap_or_else(|| panic!("endpoint status without {field}: {status}"))
        };
        (identifier("cluster_id"), identifier("member_id"))
    };
    statuses.iter().map(header).collect()
}

/// The state of one run.
struct Run<S> {
    etcdctl: Etcdctl,
    mask: Mask,
    names: BTreeMap<String, String>,
    background: BTreeMap<String, Running>,
    /// The line count last awaited for each background command.
    awaited: BTreeMap<String, usize>,
    script_errors: Vec<String>,
    /// The unmasked output of the last command, from which a `>` step captures a value.
    last: String,
    /// Dropping this stops the servers.
    subject: S,
}

/// Runs all steps against a server, or a cluster.
pub fn run(script: &Script, subject: impl Subject, etcdctl: PathBuf) -> Transcript {
    let etcdctl = Etcdctl {
        program: etcdctl,
        endpoint: subject.endpoints(),
    };
    let mut run = Run {
        mask: subject.mask(&etcdctl),
        etcdctl,
        names: subject.names(),
        background: BTreeMap::new(),
        awaited: BTreeMap::new(),
        script_errors: Vec::new(),
        last: String::new(),
        subject,
    };
    let steps: Vec<_> = script
        .steps
        .iter()
        .filter_map(|step| Some((step, run.step(step)?)))
        .collect();
    run.subject.assert_running();
    // A value is captured after the step that first prints it, so the mask is complete only now.
    let output = |(step, response): (&Step, CommandOutput)| StepOutput {
        line: step.line,
        text: step.text.clone(),
        stdout: run.mask.apply(&response.stdout),
        stderr: run.mask.apply(&response.stderr),
        code: format!("{:?}", response.code),
    };
    Transcript {
        steps: steps.into_iter().map(output).collect(),
        script_errors: run.script_errors.clone(),
    }
}

impl<S: Subject> Run<S> {
    /// Runs one step. Returns its output if that is to be compared.
    fn step(&mut self, step: &Step) -> Option<CommandOutput> {
        match &step.action {
            Action::Run { words, input } => {
                let words = self.expand_all(words);
                let mut response = self
                    .etcdctl
                    .run(&self.with_flags(&words), &self.expand(input));
                response.stdout = order::normalized(&words, response.stdout);
                self.last = String::from_utf8_lossy(&response.stdout).into_owned();
                return Some(response);
            }
            Action::Name { name, pattern } => self.name(step.line, name, pattern),
            Action::Start { name, words } => {
                let started = self
                    .etcdctl
                    .start(&self.with_flags(&self.expand_all(words)));
                self.background.insert(name.clone(), started);
            }
            Action::Feed { name, input } => {
                let input = self.expand(input);
                self.running(step.line, name).feed(input.as_bytes());
            }
            Action::Await { name, lines } => {
                let stdout = &self.running(step.line, name).stdout;
                if !stdout.wait(STEP_TIMEOUT, |printed| printed.len() >= *lines) {
                    let script_error = format!(
                        "line {}: the lines were not printed: {}",
                        step.line, step.text
                    );
                    self.script_errors.push(script_error);
                }
                self.awaited.insert(name.clone(), *lines);
            }
            Action::Stop { name } => return self.stop(step.line, name),
            Action::Drop { name } => {
                self.running(step.line, name);
                CommandOutput::of(self.background.remove(name)?, Duration::ZERO);
            }
            Action::Finish { name } => {
                self.running(step.line, name).feed_and_close(&[]);
                let finished = CommandOutput::of(self.background.remove(name)?, STEP_TIMEOUT);
                if finished.code.is_none() {
                    let script_error = format!(
                        "line {}: the command did not exit: {}",
                        step.line, step.text
                    );
                    self.script_errors.push(script_error);
                }
                return Some(finished);
            }
            Action::Perform { what } => {
                self.subject.perform(what);
                self.etcdctl.endpoint = self.subject.endpoints();
            }
            Action::Pause { milliseconds } => thread::sleep(Duration::from_millis(*milliseconds)),
        }
        None
    }

    /// Stops a background command. It is a script error if the command has printed more lines than were awaited, because the extra
    /// lines depend on timing.
    fn stop(&mut self, line: usize, name: &str) -> Option<CommandOutput> {
        self.running(line, name);
        let response = CommandOutput {
            code: None,
            ..CommandOutput::of(self.background.remove(name)?, Duration::ZERO)
        };
        let awaited = self.awaited.remove(name).unwrap_or(0);
        let printed = response
            .stdout
            .split_inclusive(|byte| *byte == b'\n')
            .count();
        if awaited != printed {
            self.script_errors.push(format!(
                "line {line}: expected {awaited} lines from {name}, got {printed}"
            ));
        }
        Some(response)
    }

    fn name(&mut self, line: usize, name: &str, pattern: &str) {
        let pattern = Regex::new(pattern).expect("invalid regex");
        let found = pattern.captures(&self.last).and_then(|found| found.get(1));
        // If the pattern does not match, the previous step's output already differs. Later steps then use this placeholder.
        let value = found.map_or_else(
            || format!("line {line} found no {name}"),
            |found| found.as_str().to_string(),
        );
        self.mask.hide(&value, name);
        if let Ok(number) = u64::from_str_radix(&value, 16) {
            self.mask.hide(&number.to_string(), name);
        }
        self.names.insert(name.to_string(), value);
    }

    fn running(&mut self, line: usize, name: &str) -> &mut Running {
        self.background
            .get_mut(name)
            .unwrap_or_else(|| panic!("line {line}: no background command named {name}"))
    }

    fn expand(&self, text: &str) -> String {
        let expand = |text: String, (name, value): (&String, &String)| {
            text.replace(&format!("{{{name}}}"), value)
        };
        self.names.iter().fold(text.to_string(), expand)
    }

    fn with_flags(&self, words: &[String]) -> Vec<String> {
        let flags = self.subject.client_flags(words).iter();
        let mut all: Vec<String> = flags.map(|flag| (*flag).to_owned()).collect();
        all.extend_from_slice(words);
        all
    }

    fn expand_all(&self, words: &[String]) -> Vec<String> {
        words.iter().map(|word| self.expand(word)).collect()
    }
}
