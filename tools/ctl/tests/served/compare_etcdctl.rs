//! Runs every etcdctl command with both clients against the same server, and compares output and exit codes. The commands are
//! listed in `commands.txt`.

use crate::servers::{CommandOutput, Server, TIMEOUT, command, oracle, programs, run_command};
use prost::Message as _;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_testing::command::{Process, Signal};
use reeve_testing::server::Log;
use reeve_testing::{assert_success, ports, timeouts};
use regex::Regex;
use std::io::Read as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const COMMANDS: &str = include_str!("commands.txt");

/// Additional output formats in which commands are compared.
const FORMATS: [&str; 3] = ["-w fields", "-w json", "-w protobuf"];
const HEXADECIMAL: [&str; 3] = ["--hex", "-w fields --hex", "-w json --hex"];

/// A long-running command is stopped after this long without output.
const QUIET_PERIOD: Duration = Duration::from_millis(150);

/// Intentional differences: the command's prefix and the reason.
const KNOWN_DIFFERENCES: [(&str, &str); 1] = [(
    "member list --consistency=x",
    "etcdctl reports a different value than the one passed",
)];

/// One line of `commands.txt`.
#[derive(Clone, Debug, Default)]
struct Case {
    words: String,
    input: String,
    /// Setup commands that run before each of the two clients.
    before: Vec<String>,
    formats: Vec<&'static str>,
    is_setup: bool,
    /// Whether the command runs until it is interrupted.
    runs_until_interrupted: bool,
}

fn cases() -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    let mut before = Vec::new();
    for line in COMMANDS.lines().filter(|line| !line.starts_with('#')) {
        if let Some(input) = line.strip_prefix('|') {
            let case = cases.last_mut().unwrap();
            case.input += input.strip_prefix(' ').unwrap_or(input);
            case.input.push('\n');
        } else if let Some(words) = line.strip_prefix("before ") {
            before.push(words.to_owned());
        } else if !line.trim().is_empty() {
            let mut case = Case {
                words: line.to_owned(),
                before: std::mem::take(&mut before),
                formats: vec![""],
                ..Case::default()
            };
            while let Some((mark, rest)) = case.words.split_once(' ') {
                match mark {
                    "first" => case.is_setup = true,
                    "stopped" => case.runs_until_interrupted = true,
                    "all" => case.formats.extend(FORMATS),
                    "hex" => case.formats.extend(HEXADECIMAL),
                    "table" => case.formats.push("-w table"),
                    _ => break,
                }
                case.words = rest.to_owned();
            }
            cases.push(case);
        }
    }
    cases
}

/// Splits a line at spaces outside quotes.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut rest) = (Vec::new(), line.trim());
    while !rest.is_empty() {
        let (word, remainder) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').unwrap(),
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        words.push(word.to_owned());
        rest = remainder.trim_start();
    }
    words
}

/// Whether a command's endpoints include the test's server. Other commands may be expected to time out.
fn uses_server(words: &[String]) -> bool {
    let mentions = |text: &str| words.iter().any(|word| word.contains(text));
    let has_own_endpoints = mentions("--endpoints") || mentions("make-mirror");
    !has_own_endpoints || mentions("$server") || mentions("$port")
}

/// Patterns for output that legitimately differs between two runs.
struct Mask(Vec<(Regex, &'static str)>);

impl Mask {
    fn new() -> Mask {
        let patterns = [
            (
                r#""(revision|\w+_revision|authRevision|raftIndex|raftAppliedIndex|dbSize\w*|ttl|TTL|lease|version)":\d+"#,
                r#""$1":#"#,
            ),
            (
                r#""(\w*Revision|Raft\w*Index|DBSize\w*|TTL|\w*Version|\w*Lease)" : [0-9a-f]+"#,
                r#""$1" : #"#,
            ),
            (r#""(ID|id)":"?[0-9a-f]+"?"#, r#""$1":#"#),
            (r#""(ID|Key)" : ("\w+/)?[0-9a-f]{9,}"#, r#""$1" : $2#"#),
            (r"[0-9.]+(µs|ms|s)\b", "<time>"),
            (r"(remaining|TTL)\(\w+\)", "$1(#)"),
            (r"(AuthRevision:|revision) \d+", "$1 #"),
            (r"\b[0-9a-f]{12,16}\b", "<id>"),
            // Members are sorted by their IDs, which are random.
            (r#"(ETCD_INITIAL_CLUSTER=|"members":).*"#, "$1#"),
            (r"^Member +[0-9a-f]+", "Member #"),
            // Column widths depend on the measured durations.
            (r"─+", "─"),
            (r" {2,}", " "),
            (r"(127\.0\.0\.1:70)\d\d\b", "$1#"),
            // Only reevectl appends the connection error.
            (r"(deadline exceeded) \([^)]*\)", "$1"),
            // etcdctl prints the response struct, including memory addresses.
            (r"(marshal unsupported for type \S+) \(.*", "$1"),
        ];
        let compiled = patterns.map(|(pattern, shown)| (Regex::new(pattern).unwrap(), shown));
        Mask(compiled.into())
    }

    fn hide(&self, text: &str) -> String {
        let hide = |text: String, (pattern, shown): &(Regex, &str)| {
            pattern.replace_all(&text, *shown).into_owned()
        };
        self.0.iter().fold(text.to_owned(), hide)
    }
}

/// A program's output and exit code, with variable parts masked.
#[derive(Debug, PartialEq, Eq)]
struct MaskedOutput {
    stdout: String,
    error: String,
    code: Option<i32>,
}

impl MaskedOutput {
    fn new(response: &CommandOutput, mask: &Mask) -> MaskedOutput {
        // etcdctl also writes its log and usage text to stderr.
        let is_log = |line: &&str| line.starts_with('{') || line.starts_with("stty: ");
        let mut lines = response.stderr.lines().filter(|line| !is_log(line));
        let is_error = |line: &&str| line.starts_with("Error: ");
        let error = lines.clone().find(is_error).or_else(|| lines.next());
        MaskedOutput {
            stdout: mask.hide(&response.stdout),
            error: mask.hide(error.unwrap_or_default()),
            code: response.code,
        }
    }
}

/// Whether two protobuf responses are equal apart from revisions and IDs. The headers are compared without their revision. The rest
/// can contain revisions and IDs too, so only its length is compared.
fn protobufs_match(one: &[u8], other: &[u8]) -> bool {
    let (one, other) = (message(one), message(other));
    one.0 == other.0 && one.1.abs_diff(other.1) <= 4
}

/// The header without its revision, and the length of the rest.
fn message(bytes: &[u8]) -> (ResponseHeader, usize) {
    let (header, rest) = match bytes {
        [0x0a, length, rest @ ..] => rest.split_at(usize::from(*length).min(rest.len())),
        bytes => (bytes, &[][..]),
    };
    let mut header = ResponseHeader::decode(header).unwrap_or_default();
    header.revision = 0;
    (header, rest.len())
}

struct ClientComparison<'a> {
    server: &'a Server,
    etcdctl: &'a Path,
    mask: Mask,
    /// An address that is reserved for this test and has no listener.
    unused_address: String,
    /// The last lease or member ID printed, and the pattern that finds it.
    id: String,
    ids: Regex,
    /// The last number that was used.
    number: u32,
    /// The number of lines that a long-running command must print before it is stopped.
    min_lines: usize,
}

impl ClientComparison<'_> {
    fn run(&mut self, program: &Path, words: &[String], case: &Case) -> CommandOutput {
        let mut command = command(program);
        // Reduces the overhead of Go's runtime for these short runs.
        command.env("GOGC", "off").env("GOMAXPROCS", "1");
        if !words.iter().any(|word| word.starts_with("--endpoints")) {
            command.arg(format!("--endpoints={}", self.server.client));
        }
        if uses_server(words) {
            command.args(timeouts::client_flags(words));
        }
        for word in words {
            if word.contains("$next") {
                self.number += 1;
            }
            let word = word.replace("$next", &self.number.to_string());
            let word = word.replace("$server", self.server.client.trim_start_matches("http://"));
            let word = word.replace("$port", self.server.client.rsplit(':').next().unwrap());
            let word = word.replace("$closed", &self.unused_address);
            command.arg(word.replace("$id", &self.id));
        }
        let response = if case.runs_until_interrupted {
            run_until_quiet(command, self.min_lines)
        } else {
            run_command(command, case.input.as_bytes())
        };
        if uses_server(words) {
            timeouts::assert_no_timeout(response.code, &response.stderr);
        }
        if let Some(found) = self.ids.captures(&response.stdout) {
            found[1].clone_into(&mut self.id);
        }
        response
    }

    /// Runs a setup step, which is not compared.
    fn prepare(&mut self, line: &str) -> CommandOutput {
        let reevectl = Path::new(env!("CARGO_BIN_EXE_reevectl"));
        if line == "no leases" {
            let leases = self.server.run(&["lease", "list"]);
            for lease in leases.stdout.lines().skip(1) {
                // Ignore the result, because the lease may already have expired.
                self.server.run(&["lease", "revoke", lease]);
            }
            return leases;
        }
        if line != "no learners" {
            return self.run(reevectl, &words(line), &Case::default());
        }
        let members = self.server.run(&["member", "list"]);
        let learners = members
            .stdout
            .lines()
            .filter(|line| line.ends_with(", true"));
        for learner in learners {
            let id = learner.split(',').next().unwrap();
            self.server.ctl(&format!("member remove {id}"));
        }
        members
    }

    fn compare_all(&mut self, differences: &mut Vec<String>) {
        for case in cases() {
            if case.is_setup {
                let response = self.prepare(&case.words);
                assert_success!(response.code, "{}: {response:?}", case.words);
                continue;
            }
            if KNOWN_DIFFERENCES
                .iter()
                .any(|(words, _)| case.words.starts_with(words))
            {
                continue;
            }
            for format in &case.formats {
                self.compare(&case, format, differences);
            }
        }
    }

    fn compare(&mut self, case: &Case, format: &str, differences: &mut Vec<String>) {
        let all = [words(&case.words), words(format)].concat();
        let reevectl = Path::new(env!("CARGO_BIN_EXE_reevectl"));
        let run = |comparison: &mut Self, program: &Path, min_lines: usize| {
            for step in &case.before {
                comparison.prepare(step);
            }
            comparison.min_lines = min_lines;
            comparison.run(program, &all, case)
        };
        // On a busy machine, a pause does not mean that the output is complete, so each client must print as many lines as the
        // other.
        let etcdctl = self.etcdctl;
        let mut etcdctl_output = run(self, etcdctl, 0);
        let reevectl_output = run(self, reevectl, line_count(&etcdctl_output.bytes));
        if case.runs_until_interrupted
            && line_count(&reevectl_output.bytes) > line_count(&etcdctl_output.bytes)
        {
            etcdctl_output = run(self, etcdctl, line_count(&reevectl_output.bytes));
        }
        // The database size and the Raft index can change in the background, so accept etcdctl's status from before or after.
        if case.words.starts_with("endpoint status")
            && etcdctl_output.bytes != reevectl_output.bytes
        {
            etcdctl_output = run(self, etcdctl, 0);
        }
        if (
            &etcdctl_output.bytes,
            &etcdctl_output.stderr,
            etcdctl_output.code,
        ) == (
            &reevectl_output.bytes,
            &reevectl_output.stderr,
            reevectl_output.code,
        ) {
            return;
        }
        let (mut etcdctl_masked, mut reevectl_masked) = (
            MaskedOutput::new(&etcdctl_output, &self.mask),
            MaskedOutput::new(&reevectl_output, &self.mask),
        );
        if format.contains("protobuf")
            && protobufs_match(&etcdctl_output.bytes, &reevectl_output.bytes)
        {
            (etcdctl_masked.stdout, reevectl_masked.stdout) = Default::default();
        }
        if etcdctl_masked != reevectl_masked {
            differences.push(format!(
                "{} {format}\n- {etcdctl_masked:?}\n+ {reevectl_masked:?}",
                case.words
            ));
        }
    }
}

fn line_count(output: &[u8]) -> usize {
    output.split(|byte| *byte == b'\n').count() - 1
}

/// Runs a program, and terminates it once it has printed `min_lines` lines and gone quiet.
fn run_until_quiet(mut command: std::process::Command, min_lines: usize) -> CommandOutput {
    let piped = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut process = piped.spawn().unwrap();
    let mut stdout = process.stdout.take().unwrap();
    let (sender, chunks) = std::sync::mpsc::channel();
    let reader = std::thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = stdout.read(&mut buffer) {
            let _ = sender.send(buffer[..length].to_vec());
        }
    });
    let mut bytes = chunks.recv_timeout(TIMEOUT).unwrap_or_default();
    let wait = |bytes: &[u8]| {
        if line_count(bytes) < min_lines {
            TIMEOUT
        } else {
            QUIET_PERIOD
        }
    };
    while let Ok(chunk) = chunks.recv_timeout(wait(&bytes)) {
        bytes.extend(chunk);
    }
    let stderr = Log::read(process.stderr.take().unwrap());
    let mut process = Process::from(process);
    process.signal(Signal::TERM);
    let status = process
        .wait(TIMEOUT * 3)
        .unwrap_or_else(|| panic!("timed out: {command:?}"));
    reader.join().unwrap();
    bytes.extend(chunks.try_iter().flatten());
    CommandOutput {
        stdout: String::from_utf8_lossy(&bytes).into_owned(),
        bytes,
        stderr: stderr.finished(),
        code: status.code(),
    }
}

#[test]
fn every_command_matches_etcdctl() {
    let Some(etcdctl) = oracle("etcdctl") else {
        return;
    };
    let Some(reeve) = programs()
        .into_iter()
        .find(|program| program.name == "reeve")
    else {
        return;
    };
    let server = Server::start(&reeve);
    let mut comparison = ClientComparison {
        server: &server,
        etcdctl: &etcdctl,
        mask: Mask::new(),
        unused_address: format!("127.0.0.1:{}", ports::free()),
        id: String::new(),
        ids: Regex::new(r"^(?:lease|Member) +([0-9a-f]{8,16}) (?:granted|added)").unwrap(),
        number: 10,
        min_lines: 0,
    };
    let mut differences = Vec::new();
    // A timeout must not hide the differences that were found before it.
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        comparison.compare_all(&mut differences)
    }));
    let count = differences.len();
    assert_eq!(
        count,
        0,
        "- etcdctl, + reevectl\n\n{}",
        differences.join("\n\n")
    );
    if let Err(panic) = outcome {
        resume_unwind(panic);
    }
}
