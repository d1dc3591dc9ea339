//! Runs `reeve-bench` as a separate process, so that its CPU usage and affinity are independent of the harness's.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use reeve_bench::result::{OperationResult, RunResult};
use serde::de::DeserializeOwned;

use crate::build::pinned;
use crate::error::{LabError, LabResult};
use crate::files::read_json;
use crate::server::Server;

/// The `reeve-bench` binary and the directory for its result files.
pub(crate) struct Generator {
    pub(crate) binary: PathBuf,
    pub(crate) output: PathBuf,
}

/// A run in progress.
pub(crate) struct Running {
    child: Child,
    json: PathBuf,
    command_line: String,
}

impl Generator {
    /// Runs a workload (space-separated arguments) against `server` to completion.
    pub(crate) fn run(&self, server: &Server, workload: &str) -> LabResult<RunResult> {
        self.start(server, workload, None)?.finish()
    }

    /// Like [`Generator::run`], with all clients connected to one `endpoint`.
    pub(crate) fn run_at(
        &self,
        server: &Server,
        endpoint: &str,
        workload: &str,
    ) -> LabResult<RunResult> {
        self.launch(server, endpoint, workload, None)?.finish()
    }

    /// Like [`Generator::run`], with the load generator pinned to one CPU.
    pub(crate) fn run_on(
        &self,
        server: &Server,
        workload: &str,
        processor: usize,
    ) -> LabResult<RunResult> {
        self.start(server, workload, Some(processor))?.finish()
    }

    /// Runs the Kubernetes workload against one member, and returns its figures by name.
    pub(crate) fn kubernetes(
        &self,
        server: &Server,
        member: usize,
        arguments: &str,
    ) -> LabResult<BTreeMap<String, f64>> {
        let workload = format!("kubernetes {arguments}");
        self.launch(server, &server.endpoint_of(member), &workload, None)?
            .finish_as()
    }

    /// Starts a workload with its clients spread over all members.
    pub(crate) fn start(
        &self,
        server: &Server,
        workload: &str,
        processor: Option<usize>,
    ) -> LabResult<Running> {
        self.launch(server, &server.endpoints(), workload, processor)
    }

    fn launch(
        &self,
        server: &Server,
        endpoints: &str,
        workload: &str,
        processor: Option<usize>,
    ) -> LabResult<Running> {
        // Each server can have one run at a time.
        let server_name = server.directory().file_name().unwrap_or_default();
        let json = self.output.join(server_name).with_extension("json");
        let _ = std::fs::remove_file(&json);
        let pids: Vec<String> = server.pids().iter().map(u32::to_string).collect();
        let mut command = pinned(&self.binary, processor);
        command
            .args(workload.split_ascii_whitespace())
            .args(["--endpoints", endpoints])
            .args(["--server-pid", &pids.join(",")])
            .arg("--quiet")
            .arg("--json")
            .arg(&json)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let command_line = format!("reeve-bench {workload}");
        let child = command
            .spawn()
            .map_err(|error| LabError::Command(format!("{command_line}: {error}")))?;
        Ok(Running {
            child,
            json,
            command_line,
        })
    }
}

impl Running {
    /// Waits for the end of the run, and reads its result.
    pub(crate) fn finish(self) -> LabResult<RunResult> {
        self.finish_as()
    }

    /// Like [`Running::finish`], for any type of result.
    pub(crate) fn finish_as<T: DeserializeOwned>(self) -> LabResult<T> {
        let output = self
            .child
            .wait_with_output()
            .map_err(|error| LabError::Command(format!("{}: {error}", self.command_line)))?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return Err(LabError::Command(format!(
                "{}: {errors}",
                self.command_line
            )));
        }
        let result = read_json(&self.json);
        let _ = std::fs::remove_file(&self.json);
        result
    }
}

/// The results of the operation called `name`. Fails if none completed.
pub(crate) fn operation<'a>(result: &'a RunResult, name: &str) -> LabResult<&'a OperationResult> {
    result
        .operations
        .iter()
        .find(|operation| operation.name == name && operation.count > 0)
        .ok_or_else(|| LabError::Command(format!("no {name} completed: {:?}", result.errors)))
}

/// Server CPU time per completed request, in microseconds.
pub(crate) fn server_cpu(result: &RunResult) -> f64 {
    result.server_cpu_us().unwrap_or(0.0)
}
