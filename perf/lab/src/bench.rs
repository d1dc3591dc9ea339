//! What a benchmark uses to measure one product: its servers, the load generator, and the scale of the run.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use reeve_bench::result::{OperationResult, RunResult, UNANSWERED};
use serde::de::DeserializeOwned;

use crate::command::{self, Job};
use crate::error::{LabError, LabResult};
use crate::files;
use crate::lab::{Lab, Product};
use crate::server::{Server, Setup};

/// One product under test.
#[derive(Clone, Copy)]
pub(crate) struct Bench<'a> {
    pub(crate) lab: &'a Lab,
    pub(crate) product: Product,
}

/// A run of `reeve-bench`. Dropping it ends the run.
pub(crate) struct Load {
    job: Job,
    json: PathBuf,
    timeout: Duration,
}

impl Bench<'_> {
    /// A number of keys or objects, reduced for a smoke test.
    pub(crate) fn count(&self, full: u64) -> u64 {
        if self.lab.is_quick {
            full.div_ceil(100)
        } else {
            full
        }
    }

    /// A duration, reduced for a smoke test.
    pub(crate) fn seconds(&self, full: u64) -> u64 {
        if self.lab.is_quick { 1 } else { full }
    }

    pub(crate) fn sleep(&self, seconds: u64) {
        sleep(Duration::from_secs(self.seconds(seconds)));
    }

    /// The options that measure a workload for `seconds` after a warm-up of `warm_up` seconds.
    pub(crate) fn timing(&self, warm_up: u64, seconds: u64) -> String {
        let warm_up = if self.lab.is_quick { 0 } else { warm_up };
        format!("--warm-up={warm_up}s --duration={}s", self.seconds(seconds))
    }

    pub(crate) fn start(&self, setup: Setup) -> LabResult<Server> {
        Server::start(self.lab.binary(self.product)?, &self.lab.data, setup)
    }

    /// Starts `reeve-bench` with space-separated arguments. A server can have one run at a time.
    pub(crate) fn spawn(
        &self,
        server: &Server,
        endpoints: &str,
        workload: &str,
    ) -> LabResult<Load> {
        let json = server.directory().join("load.json");
        let pids = Vec::from_iter(server.pids().iter().map(u32::to_string));
        let mut command = command::new(&self.lab.generator, workload);
        command.args(["--endpoints", endpoints, "--server-pid", &pids.join(",")]);
        // A server that misses the rate still has figures.
        command.args(workload.contains("--rate").then_some("--min-rate=0"));
        // Each benchmark judges the errors itself. `bystander` has no thresholds.
        let has_thresholds = !workload.starts_with("bystander");
        command.args(has_thresholds.then(|| format!("--max-errors={}", u64::MAX)));
        command.args(server.setup.tls.then_some("--insecure-skip-tls-verify"));
        Ok(Load {
            job: Job::start(
                command.arg("--json").arg(&json),
                &json.with_extension("log"),
            )?,
            json,
            timeout: server.setup.timeout,
        })
    }

    /// Runs a workload with its clients spread over all members.
    pub(crate) fn run(&self, server: &Server, workload: &str) -> LabResult<RunResult> {
        self.run_at(server, &server.endpoints(), workload)
    }

    pub(crate) fn run_at(
        &self,
        server: &Server,
        endpoints: &str,
        workload: &str,
    ) -> LabResult<RunResult> {
        self.spawn(server, endpoints, &format!("{workload} --quiet"))?
            .finish()
    }

    /// Puts `keys` keys in order. `shape` has the options for their sizes and for the number of clients.
    pub(crate) fn fill(&self, server: &Server, keys: u64, shape: &str) -> LabResult<()> {
        let workload = format!(
            "put --total={keys} --key-space-size={keys} --sequential-keys --timeout=60s {shape}"
        );
        completed(&self.run(server, &workload)?, "put").map(drop)
    }

    /// Measures the middle of a workload: `measure` is called once the store has reached `revision` and `warm_up` more seconds have
    /// passed. Returns its outcome and the number of writes meanwhile.
    pub(crate) fn during_load<T>(
        &self,
        server: &Server,
        (endpoints, workload): (&str, &str),
        (revision, warm_up): (u64, u64),
        measure: impl FnOnce() -> LabResult<T>,
    ) -> LabResult<(T, f64)> {
        let mut client = server.client_of(0)?;
        let mut current = || LabResult::Ok(client.count(b"x", b"")?.1.cast_unsigned());
        let mut load = self.spawn(
            server,
            endpoints,
            &format!("{workload} --quiet --duration=60s"),
        )?;
        while current()? < revision {
            load.job.check_running()?;
            sleep(Duration::from_millis(100));
        }
        self.sleep(warm_up);
        let before = current()?;
        let outcome = measure()?;
        let writes = current()? - before;
        load.job.check_running()?;
        Ok((outcome, writes as f64))
    }
}

impl Load {
    /// Fails if the run has ended.
    pub(crate) fn check_running(&mut self) -> LabResult<()> {
        self.job.check_running()
    }

    /// Waits for the end of the run, and reads its result.
    pub(crate) fn finish<T: DeserializeOwned>(self) -> LabResult<T> {
        self.job.finish(self.timeout)?;
        files::read_json(&self.json)
    }
}

/// The results of the operation called `name`. Failed and unanswered requests are an error, because they would make a server look fast.
pub(crate) fn completed<'a>(result: &'a RunResult, name: &str) -> LabResult<&'a OperationResult> {
    if let Some(count) = result.counters.get(UNANSWERED) {
        return Err(LabError::WrongResult(format!("{count} {UNANSWERED}")));
    }

    let mut operations = result.operations.iter();
    let found = operations.find(|one| one.name == name && one.count > 0 && one.failures == 0);
    found.ok_or_else(|| {
        LabError::WrongResult(format!(
            "{name} failed or never completed: {:?}",
            result.errors
        ))
    })
}

/// Server CPU time per completed request, in microseconds.
pub(crate) fn server_cpu(result: &RunResult) -> LabResult<f64> {
    let exited = || LabError::Server("the server exited during the run".into());
    result.server_cpu_us().ok_or_else(exited)
}
