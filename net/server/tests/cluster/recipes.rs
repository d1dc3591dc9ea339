//! Runs the programs in `recipes`, in all languages at once, while the leader is killed, leases are lost and history is compacted.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use prost::Message;
use reeve_api::etcdserverpb::{self as pb, request_op::Request};
use reeve_api::mvccpb::KeyValue;
use reeve_testing::grpc::Client;
use reeve_testing::launch::{Process, Signal};
use reeve_testing::programs::fetched;
use reeve_testing::server::Log;
use reeve_testing::{run, scheduler};

use crate::members::{Cluster, Plan};

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

const GO_AND_RUST: [&str; 2] = ["go", "rust"];

const SMALL_REQUESTS: [&str; 1] = ["--max-request-bytes=4096"];

/// The command that runs a recipe, if `net/server/tests/clients/build` has built it.
fn command(language: &str, recipe: &str) -> Option<Command> {
    let built = |path: &str| fetched(&format!("clients/{path}"));
    let (program, script) = match language {
        "go" => (built(&format!("go-recipes/{recipe}"))?, None),
        "rust" => (built(&format!("rust/debug/{recipe}"))?, None),
        "node" => (
            "node".into(),
            Some(built(&format!("node-recipes/dist/{recipe}.js"))?),
        ),
        _ => {
            let script = format!("../../recipes/python/{recipe}.py");
            let script = Path::new(env!("CARGO_MANIFEST_DIR")).join(script);
            (built("python-suites/bin/python")?, Some(script))
        }
    };
    let mut command = Command::new(program);
    command.args(script);
    Some(command)
}

struct Program {
    process: Process,
    stdout: Log,
    stderr: Log,
}

impl Program {
    fn start(command: &mut Command, cluster: &Cluster) -> Self {
        command.env("ENDPOINTS", cluster.endpoints().join(","));
        let (process, stdout, stderr) = Process::piped(command).unwrap();
        let (stdout, stderr) = (Log::read(stdout), Log::read(stderr));
        Program {
            process,
            stdout,
            stderr,
        }
    }

    fn lines(&self) -> Vec<String> {
        let lines = self.stdout.lines_so_far().into_iter();
        lines.map(|line| line.trim_end().to_owned()).collect()
    }

    fn count(&self, word: &str) -> usize {
        self.lines()
            .iter()
            .filter(|line| line.contains(word))
            .count()
    }
}

/// One recipe in several languages, and their cluster.
struct Scenario {
    programs: Vec<Program>,
    cluster: Cluster,
    _permit: scheduler::Shared,
}

impl Scenario {
    /// `LANGUAGE` in `arguments` stands for the program's language.
    fn start(recipe: &str, languages: &[&str], arguments: &[&str]) -> Option<Self> {
        Self::start_with(&[], recipe, languages, arguments)
    }

    /// Like [`Scenario::start`], with additional `flags` for the members.
    fn start_with(
        flags: &[&str],
        recipe: &str,
        languages: &[&str],
        arguments: &[&str],
    ) -> Option<Self> {
        let commands = languages.iter().map(|language| command(language, recipe));
        let commands: Vec<Command> = commands.collect::<Option<_>>()?;
        let _permit = scheduler::shared();
        let plan = Plan::new(3).without_proxies();
        let cluster = plan.start_with(|_, launch| launch.arguments(flags));
        let programs = commands
            .into_iter()
            .zip(languages)
            .map(|(mut command, language)| {
                command.args(
                    arguments
                        .iter()
                        .map(|word| word.replace("LANGUAGE", language)),
                );
                Program::start(&mut command, &cluster)
            });
        Some(Scenario {
            programs: programs.collect(),
            cluster,
            _permit,
        })
    }

    #[track_caller]
    fn wait(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !is_done(self) {
            let has_exited = self
                .programs
                .iter_mut()
                .any(|program| program.process.exit_status().is_some());
            assert!(!has_exited, "a recipe has exited\n{}", self.output());
            assert!(
                Instant::now() < deadline,
                "timed out: {what}\n{}",
                self.output()
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn output(&self) -> String {
        let logs = self
            .programs
            .iter()
            .flat_map(|program| [&program.stdout, &program.stderr]);
        Vec::from_iter(logs.map(|log| log.lines_so_far().concat())).join("--\n")
    }

    #[track_caller]
    fn wait_until_all_show(&mut self, line: &str) {
        let shows = |program: &Program| program.lines().last().is_some_and(|last| last == line);
        self.wait(line, |scenario| scenario.programs.iter().all(shows));
    }

    /// Waits until one of `programs` prints another line with `word`, and returns its index.
    #[track_caller]
    fn wait_for_next(&mut self, programs: &[usize], word: &str) -> usize {
        let before = Vec::from_iter(self.programs.iter().map(|program| program.count(word)));
        let mut found = None;
        self.wait(word, |scenario| {
            let has_printed =
                |index: &usize| scenario.programs[*index].count(word) > before[*index];
            found = programs.iter().copied().find(has_printed);
            found.is_some()
        });
        found.unwrap()
    }

    /// Sends a request to the leader. It is repeated after a failure, so it must be idempotent.
    fn call<R: Message + Default>(&mut self, method: &str, request: &impl Message) -> R {
        let mut response = None;
        self.wait(method, |scenario| {
            let leader = scenario.cluster.leader();
            let endpoint = scenario.cluster.members[leader].endpoint();
            let path = format!("/etcdserverpb.{method}");
            response =
                run(async { Client::connect(&endpoint).await.call(&path, request).await }).ok();
            response.is_some()
        });
        response.unwrap()
    }

    fn list(&mut self, prefix: &str) -> Vec<KeyValue> {
        let request = pb::RangeRequest {
            key: prefix.to_owned().into(),
            range_end: format!("{prefix}~").into(),
            ..Default::default()
        };
        self.call::<pb::RangeResponse>("KV/Range", &request).kvs
    }

    /// Puts the keys in one transaction, and deletes those without a value. Returns the revision.
    fn write(&mut self, changes: &[(&str, Option<&str>)]) -> i64 {
        let operation = |(key, value): &(&str, Option<&str>)| {
            let key = (*key).to_owned().into();
            let request = match value.map(|value| value.to_owned().into()) {
                Some(value) => Request::RequestPut(pb::PutRequest {
                    key,
                    value,
                    ..Default::default()
                }),
                None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                    key,
                    ..Default::default()
                }),
            };
            pb::RequestOp {
                request: Some(request),
            }
        };
        let request = pb::TxnRequest {
            success: changes.iter().map(operation).collect(),
            ..Default::default()
        };
        self.call::<pb::TxnResponse>("KV/Txn", &request)
            .header
            .unwrap()
            .revision
    }

    /// Sends a request that fails if it is repeated, and returns whether it succeeded.
    fn try_call(&mut self, method: &str, request: &impl Message) -> bool {
        let leader = self.cluster.leader();
        let endpoint = self.cluster.members[leader].endpoint();
        let (path, request) = (format!("/etcdserverpb.{method}"), request.encode_to_vec());
        run(async {
            Client::connect(&endpoint)
                .await
                .call_raw(&path, request.into())
                .await
        })
        .is_ok()
    }

    /// Revokes the leases of the keys under `prefix`. A lease may have expired already.
    fn revoke(&mut self, prefix: &str) {
        for kv in self.list(prefix) {
            self.try_call(
                "Lease/LeaseRevoke",
                &pb::LeaseRevokeRequest { id: kv.lease },
            );
        }
    }

    fn kill_leader(&mut self) -> usize {
        let leader = self.cluster.leader();
        self.cluster.kill(leader);
        self.cluster.leader_other_than(Some(leader));
        leader
    }

    fn signal_all(&mut self, signal: Signal) {
        for program in &mut self.programs {
            program.process.signal(signal);
        }
    }

    /// Makes `changes` while no program is connected, and compacts them away before the programs reconnect.
    fn write_unobserved(&mut self, changes: &[(&str, Option<&str>)]) {
        self.signal_all(Signal::STOP);
        for member in 0..3 {
            self.cluster.kill(member);
            self.cluster.restart(member);
        }
        self.write(changes);
        self.wait("compaction", |scenario| {
            let revision = scenario.write(&[("/unrelated", Some(""))]);
            scenario.try_call(
                "KV/Compact",
                &pb::CompactionRequest {
                    revision,
                    physical: true,
                },
            )
        });
        self.cluster.await_caught_up();
        self.signal_all(Signal::CONT);
    }

    /// Stalls a program right after it has printed `started`, takes its lease, and resumes it once the other has printed `done` twice.
    fn stall(&mut self, program: usize, started: &str, leased_keys: &str, done: &str) {
        self.wait_for_next(&[program], started);
        self.programs[program].process.signal(Signal::STOP);
        self.revoke(leased_keys);
        for _ in 0..2 {
            self.wait_for_next(&[1 - program], done);
        }
        self.programs[program].process.signal(Signal::CONT);
    }

    /// The two numbers of every line `WORD A wrote B`, as a map from B to A. No B may occur twice.
    fn writes(&self) -> BTreeMap<u64, u64> {
        let mut writes = BTreeMap::new();
        for line in self.programs.iter().flat_map(Program::lines) {
            if let [_, token, "wrote", value] = Vec::from_iter(line.split(' '))[..] {
                let previous = writes.insert(value.parse().unwrap(), token.parse().unwrap());
                assert_eq!(
                    previous,
                    None,
                    "{value} was written twice\n{}",
                    self.output()
                );
            }
        }
        writes
    }
}

#[test]
fn configuration_follows_whole_transactions() {
    let Some(mut scenario) = Scenario::start("config", &GO_AND_RUST, &[]) else {
        return;
    };
    let set = |value| [("/config/a", value), ("/config/b", value)];
    scenario.wait_until_all_show("config:");
    scenario.write(&set(Some("1")));
    scenario.wait_until_all_show("config: a=1 b=1");
    scenario.write_unobserved(&set(None));
    scenario.wait_until_all_show("config:");
    scenario.kill_leader();
    scenario.write(&set(Some("2")));
    scenario.wait_until_all_show("config: a=2 b=2");
    for program in &scenario.programs {
        let mut lines = program.lines();
        lines.dedup();
        assert_eq!(
            lines,
            ["config:", "config: a=1 b=1", "config:", "config: a=2 b=2"]
        );
    }
}

#[test]
fn discovery_lists_the_live_instances() {
    let languages = ["go", "node", "python", "rust"];
    let Some(mut scenario) = Scenario::start("discovery", &languages, &["LANGUAGE", "host:1"])
    else {
        return;
    };
    let all = "instances: go=host:1 node=host:1 python=host:1 rust=host:1";
    let mark = |scenario: &mut Scenario, value| {
        scenario.write(&[("/services/web/z", Some(value))]);
        scenario.wait_until_all_show(&format!("{all} z={value}"));
    };
    mark(&mut scenario, "1");
    scenario.write_unobserved(&[("/services/web/z", None)]);
    scenario.wait_until_all_show(all);
    scenario.kill_leader();
    mark(&mut scenario, "2");
    scenario.revoke("/services/web/");
    mark(&mut scenario, "3");
    scenario.programs.pop();
    scenario.wait_until_all_show("instances: go=host:1 node=host:1 python=host:1 z=3");
}

#[test]
fn the_lock_loses_no_increment() {
    let Some(mut scenario) = Scenario::start("lock", &GO_AND_RUST, &[]) else {
        return;
    };
    for program in [0, 1] {
        scenario.stall(program, "read", "/locks/", "wrote");
    }
    scenario.write_unobserved(&[]);
    scenario.kill_leader();
    for program in [0, 1] {
        scenario.wait_for_next(&[program], "wrote");
    }
    assert!(
        scenario.writes().values().is_sorted(),
        "{}",
        scenario.output()
    );
    let counter = scenario.list("/counter").remove(0);
    assert_eq!(
        counter.value,
        counter.version.to_string(),
        "{}",
        scenario.output()
    );
}

#[test]
fn a_replaced_leader_writes_nothing() {
    let Some(mut scenario) = Scenario::start("election", &GO_AND_RUST, &["LANGUAGE"]) else {
        return;
    };
    let first = scenario.wait_for_next(&[0, 1], "wrote");
    for leader in [first, 1 - first] {
        scenario.stall(leader, "wrote", "/elections/", "wrote");
    }
    scenario.write_unobserved(&[]);
    scenario.kill_leader();
    let leader = scenario.wait_for_next(&[0, 1], "wrote");
    scenario.programs[leader].process.signal(Signal::STOP);
    scenario.wait_for_next(&[1 - leader], "wrote");
    let terms = Vec::from_iter(scenario.writes().into_values());
    assert!(terms.is_sorted(), "{}", scenario.output());
}

#[test]
fn every_job_has_exactly_one_result() {
    let Some(mut scenario) = Scenario::start("queue", &GO_AND_RUST, &["work"]) else {
        return;
    };
    let mut jobs = 0;
    // Each job is added in both languages, which must make no difference.
    let mut add = |scenario: &mut Scenario, count| {
        for _ in 0..count {
            jobs += 1;
            for language in GO_AND_RUST {
                let mut add = command(language, "queue").unwrap();
                add.args(["add", &format!("{jobs:02}"), &format!("job {jobs}")]);
                let status = Program::start(&mut add, &scenario.cluster)
                    .process
                    .wait(TIMEOUT);
                assert!(status.expect("timed out: queue add").success());
            }
        }
    };
    let drain = |scenario: &mut Scenario| {
        scenario.wait("the queue is empty", |scenario| {
            scenario.list("/queue/jobs/").is_empty()
        });
    };
    // A worker stalls with a job, and the other takes that job over.
    for (worker, other) in [(0, 1), (1, 0)] {
        scenario.programs[other].process.signal(Signal::STOP);
        let started = scenario.programs[worker].count("started");
        add(&mut scenario, 1);
        scenario.wait("a job starts", |scenario| {
            scenario.programs[worker].count("started") > started
        });
        scenario.programs[worker].process.signal(Signal::STOP);
        scenario.revoke("/queue/claims/");
        scenario.programs[other].process.signal(Signal::CONT);
        drain(&mut scenario);
        scenario.programs[worker].process.signal(Signal::CONT);
    }
    scenario.write_unobserved(&[("/queue/jobs/00", Some("job 0"))]);
    drain(&mut scenario);
    add(&mut scenario, 4);
    scenario.kill_leader();
    add(&mut scenario, 4);
    drain(&mut scenario);
    let results = scenario.list("/queue/results/").into_iter();
    let results = Vec::from_iter(results.map(|kv| (kv.value, kv.version)));
    let expected = Vec::from_iter((0..=jobs).map(|job| (format!("JOB {job}").into(), 1)));
    assert_eq!(results, expected, "{}", scenario.output());
}

#[test]
fn a_list_may_exceed_the_default_message_size() {
    let value = "x".repeat(1 << 20);
    for (recipe, arguments, prefix, word) in [
        ("config", &[][..], "/config/", " 4=x"),
        ("queue", &["work"], "/queue/jobs/", "finished 4"),
    ] {
        let Some(mut scenario) = Scenario::start(recipe, &[], &[]) else {
            return;
        };
        for index in 0..5 {
            scenario.write(&[(&format!("{prefix}{index}"), Some(&value))]);
        }
        let Some(mut command) = command("rust", recipe) else {
            return;
        };
        let program = Program::start(command.args(arguments), &scenario.cluster);
        scenario.programs.push(program);
        scenario.wait(word, |scenario| scenario.programs[0].count(word) > 0);
    }
}

#[test]
fn a_key_need_not_be_text() {
    for (language, recipe, arguments, prefix, word) in [
        (
            "python",
            "discovery",
            &["a", "host:1"][..],
            "/services/web/",
            "=binary",
        ),
        ("rust", "queue", &["work"], "/queue/jobs/", "finished"),
    ] {
        let Some(mut scenario) = Scenario::start(recipe, &[language], arguments) else {
            return;
        };
        let request = pb::PutRequest {
            key: [prefix.as_bytes(), b"\xff"].concat().into(),
            value: "binary".into(),
            ..Default::default()
        };
        scenario.call::<pb::PutResponse>("KV/Put", &request);
        scenario.wait(word, |scenario| scenario.programs[0].count(word) > 0);
    }
}

#[test]
fn a_rejected_job_is_not_retried() {
    let arguments = ["add", "1", &"x".repeat(8192)];
    let Some(mut scenario) =
        Scenario::start_with(&SMALL_REQUESTS, "queue", &GO_AND_RUST, &arguments)
    else {
        return;
    };
    for program in &mut scenario.programs {
        let status = program.process.wait(TIMEOUT).expect("timed out: queue add");
        assert_eq!(status.code(), Some(1));
        assert!(program.stderr.finished().contains("request is too large"));
    }
}

/// A put that has timed out can be applied after a later one. With another lease that still exists, it would take the key over.
#[test]
fn a_failed_put_leaves_no_second_lease() {
    let languages = ["go", "node", "python", "rust"];
    let arguments = ["LANGUAGE", &"x".repeat(8192)];
    let Some(mut scenario) =
        Scenario::start_with(&SMALL_REQUESTS, "discovery", &languages, &arguments)
    else {
        return;
    };
    // Some revocations then fail too.
    let follower = scenario.cluster.follower();
    scenario.cluster.kill(follower);
    let has_retried = |program: &Program| {
        let lines = program.stderr.lines_so_far();
        lines
            .iter()
            .filter(|line| line.contains("too large"))
            .count()
            >= 5
    };
    scenario.wait("five failed puts", |scenario| {
        scenario.programs.iter().all(has_retried)
    });
    // A grant whose response was lost leaves an unused lease, until it expires.
    scenario.wait("one lease for each program", |scenario| {
        let request = pb::LeaseLeasesRequest::default();
        let listed: pb::LeaseLeasesResponse = scenario.call("Lease/LeaseLeases", &request);
        listed.leases.len() <= languages.len()
    });
}
