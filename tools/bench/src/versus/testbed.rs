//! The programs, the directory and the settings from which `versus` starts its clusters.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use reeve_cli::counted;
use serde::Serialize;
use tempfile::TempDir;

use super::options::VersusOptions;
use crate::cluster::{
    Binary, Certificates, Cluster, reserve_ports, temporary_directory, warn_of_development_build,
};
use crate::environment::Environment;
use crate::error::{BenchError, BenchResult};
use crate::files::{to_json, write};
use crate::report::comparison::Report;
use crate::report::document::conditions;
use crate::report::printer;
use crate::summary::Case;

pub(super) struct Testbed<'a> {
    pub(super) options: &'a VersusOptions,
    /// etcd and Reeve.
    pub(super) binaries: [Binary; 2],
    pub(super) directory: TempDir,
    certificates: Option<Certificates>,
    environment: Environment,
    /// Set if Reeve is a development build.
    pub(super) warning: Option<String>,
}

impl<'a> Testbed<'a> {
    pub(super) fn new(options: &'a VersusOptions, stop: &AtomicBool) -> BenchResult<Self> {
        let etcd = Binary::etcd(options.etcd.as_deref())?;
        let reeve = Binary::reeve(options.reeve.as_deref())?;
        let directory = temporary_directory(&options.dir)?;
        let certificates = options.tls.then(|| Certificates::create(directory.path()));

        printer::line(format!("starting {} and {}", etcd.name, reeve.name));
        Ok(Self {
            options,
            certificates: certificates
                .transpose()
                .map_err(BenchError::local("certificates"))?,
            environment: Environment::read(Some(directory.path()))?,
            warning: warn_of_development_build(&reeve, directory.path(), stop),
            binaries: [etcd, reeve],
            directory,
        })
    }

    /// Starts etcd (0) or Reeve (1). The user's flags override `flags`.
    pub(super) fn start(
        &self,
        side: usize,
        directory: &Path,
        flags: &[String],
        stop: &AtomicBool,
    ) -> BenchResult<Cluster> {
        let count = 2 * self.options.members;
        let first = self
            .options
            .first_port
            .map(|port| port + count * side as u16);
        let ports = reserve_ports(first, count)?;
        let flags = [flags, &self.options.server_flags(side)].concat();
        let tls = self.certificates.as_ref();
        Cluster::start(&self.binaries[side], directory, &ports, &flags, tls, stop)
    }

    pub(super) fn start_both(
        &self,
        directory: &Path,
        stop: &AtomicBool,
    ) -> BenchResult<[Cluster; 2]> {
        let profiling = self
            .options
            .flame_graph
            .as_ref()
            .map(|_| "--enable-pprof".to_owned());
        Ok([
            self.start(0, directory, &[], stop)?,
            self.start(1, directory, profiling.as_slice(), stop)?,
        ])
    }

    pub(super) fn conditions(&self) -> Vec<String> {
        let members = counted(self.options.members, "member") + " each";
        let line = conditions(&members, Some([self.options.tls; 2]), &self.environment);
        let mut lines = vec![
            line + " shared with the load generator; CPU and memory are sums over the members",
        ];
        for (side, binary) in self.binaries.iter().enumerate() {
            let flags = self.options.server_flags(side).join(" ");
            lines.extend((!flags.is_empty()).then(|| format!("{} flags: {flags}", binary.product)));
        }
        lines
    }

    pub(super) fn report<'c>(&self, workload: &str, cases: &'c [Case]) -> Report<'c> {
        Report {
            workload: workload.to_owned(),
            names: self.binaries.each_ref().map(|binary| binary.name.clone()),
            cases,
            conditions: self.conditions(),
            alerts: Vec::from_iter(self.warning.clone()),
            notes: Vec::new(),
        }
    }

    /// Writes `results` and their conditions, if `--json` is set.
    pub(super) fn write_json(&self, results: impl Serialize) -> BenchResult<()> {
        #[derive(Serialize)]
        struct Json<'a, T> {
            members: u16,
            tls: bool,
            server_flags: [Vec<String>; 2],
            environment: &'a Environment,
            warning: &'a Option<String>,
            #[serde(flatten)]
            results: T,
        }
        let json = Json {
            members: self.options.members,
            tls: self.options.tls,
            server_flags: [0, 1].map(|side| self.options.server_flags(side)),
            environment: &self.environment,
            warning: &self.warning,
            results,
        };
        let path = self.options.json.as_deref();
        path.map_or(Ok(()), |path| write(path, &to_json(&json)?))
    }
}
