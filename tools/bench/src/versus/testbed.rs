//! The programs, the directory and the settings from which `versus` starts its clusters.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use reeve_cli::counted;
use serde::Serialize;
use tempfile::TempDir;

use super::options::VersusOptions;
use crate::clock::unix_seconds;
use crate::cluster::{
    Binary, Certificates, Cluster, Network, reserve_ports, temporary_directory,
    warn_of_development_build,
};
use crate::compare::{Side, write_keys};
use crate::delay::ping_during;
use crate::environment::Environment;
use crate::error::{BenchError, BenchResult};
use crate::files::{publish_document, to_json, write};
use crate::options::Workload;
use crate::report::comparison::Report;
use crate::report::document::{conditions, date_and_host};
use crate::report::printer;
use crate::summary::Case;
use crate::units::latency;
use crate::verdict::Verdict;

/// A cluster and its workload. The fields are in the order in which they must be dropped.
pub(super) struct Contender {
    pub(super) side: Side,
    _cluster: Cluster,
    _directory: TempDir,
}

/// The round trip that `--rtt` asked for, and the one that was measured during each server's runs.
#[derive(Serialize)]
struct RoundTrip {
    requested_us: f64,
    p50_us: [Option<f64>; 2],
    p99_us: [Option<f64>; 2],
}

pub(super) struct Testbed<'a> {
    pub(super) options: &'a VersusOptions,
    /// etcd and Reeve.
    pub(super) binaries: [Binary; 2],
    pub(super) directory: TempDir,
    certificates: Option<Certificates>,
    environment: Environment,
    /// In seconds since the Unix epoch.
    started: u64,
    /// Set if Reeve is a development build.
    pub(super) warning: Option<String>,
    /// The pings during each server's measured runs, in microseconds.
    round_trips: RefCell<[Vec<f64>; 2]>,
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
            started: unix_seconds(),
            warning: warn_of_development_build(&reeve, directory.path(), stop),
            binaries: [etcd, reeve],
            directory,
            round_trips: RefCell::default(),
        })
    }

    pub(super) fn names(&self) -> [&str; 2] {
        self.binaries.each_ref().map(|binary| binary.name.as_str())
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
        let network = Network {
            tls: self.certificates.as_ref(),
            round_trip: self.options.rtt,
        };
        Cluster::start(
            &self.binaries[side],
            directory,
            &ports,
            &flags,
            network,
            stop,
        )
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

    /// Starts new clusters of these `sides`, with the keys that `workload` reads.
    pub(super) fn prepare<const N: usize>(
        &self,
        sides: [usize; N],
        workload: &Workload,
        stop: &Arc<AtomicBool>,
    ) -> BenchResult<[Contender; N]> {
        let mut contenders = Vec::new();
        for side in sides {
            let directory = temporary_directory(self.directory.path())?;
            let cluster = self.start(side, directory.path(), &[], stop)?;
            let mut workload = workload.clone();
            cluster.set_target(&mut workload.run_options_mut().target);
            contenders.push(Contender {
                side: Side::temporary(workload)?,
                _cluster: cluster,
                _directory: directory,
            });
        }

        write_keys(
            &Vec::from_iter(contenders.iter().map(|one| &one.side)),
            stop,
        )?;
        Ok(contenders
            .try_into()
            .unwrap_or_else(|_| unreachable!("each side has one contender")))
    }

    /// Runs `work`, and also returns the round trips meanwhile. There are none without `--rtt`.
    pub(super) fn pinging<T>(
        &self,
        work: impl FnOnce() -> BenchResult<T>,
    ) -> BenchResult<(T, Vec<f64>)> {
        let (outcome, round_trips) = match self.options.rtt {
            Some(round_trip) => ping_during(round_trip, work)?,
            None => (work(), Vec::new()),
        };
        Ok((outcome?, round_trips))
    }

    pub(super) fn add_round_trips(&self, side: usize, round_trips: Vec<f64>) {
        let all = &mut self.round_trips.borrow_mut()[side];
        all.extend(round_trips);
        all.sort_by(f64::total_cmp);
    }

    /// Makes a run that the report shows, and keeps its round trips for the report.
    pub(super) fn measure<T>(
        &self,
        side: usize,
        run: impl FnOnce() -> BenchResult<T>,
    ) -> BenchResult<T> {
        let (outcome, round_trips) = self.pinging(run)?;
        self.add_round_trips(side, round_trips);
        Ok(outcome)
    }

    fn round_trip(&self) -> Option<RoundTrip> {
        let sorted = self.round_trips.borrow();
        let at = |percent: usize| {
            sorted
                .each_ref()
                .map(|all| all.get(all.len() * percent / 100).copied())
        };
        Some(RoundTrip {
            requested_us: self.options.rtt?.as_secs_f64() * 1e6,
            p50_us: at(50),
            p99_us: at(99),
        })
    }

    pub(super) fn conditions(&self) -> Vec<String> {
        let members = counted(self.options.members, "member") + " each";
        let line = conditions(&members, Some([self.options.tls; 2]), &self.environment);
        let mut lines = vec![
            line + " shared with the load generator; CPU and memory are sums over the members",
            date_and_host(self.started, &self.environment),
        ];

        if let Some(RoundTrip {
            requested_us,
            p50_us,
            p99_us,
        }) = self.round_trip()
        {
            let [etcd, reeve] = [0, 1].map(|side| {
                let [p50, p99] =
                    [p50_us, p99_us].map(|values| values[side].map_or("-".to_owned(), latency));
                format!("{p50} (p99 {p99})")
            });
            lines.push(format!(
                "emulated round trip of {} between members, none to clients; measured {etcd} with etcd, {reeve} with Reeve",
                latency(requested_us)
            ));
        }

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
            ..Report::default()
        }
    }

    pub(super) fn publish(&self, report: &Report<'_>, page: Option<&Path>) -> BenchResult<()> {
        #[derive(Serialize)]
        struct Json<'a> {
            /// etcd and Reeve, which are A and B in each comparison.
            servers: &'a [String; 2],
            benchmarks: &'a [Case],
        }
        publish_document(&report.document(), page)?;
        self.write_json(
            &report.verdict,
            Json {
                servers: &report.names,
                benchmarks: report.cases,
            },
        )
    }

    /// Writes `results` and their conditions, if `--json` is set.
    pub(super) fn write_json(&self, verdict: &Verdict, results: impl Serialize) -> BenchResult<()> {
        #[derive(Serialize)]
        struct Json<'a, T> {
            verdict: &'a Verdict,
            members: u16,
            tls: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            round_trip: Option<RoundTrip>,
            server_flags: [Vec<String>; 2],
            environment: &'a Environment,
            warning: &'a Option<String>,
            #[serde(flatten)]
            results: T,
        }
        let json = Json {
            verdict,
            members: self.options.members,
            tls: self.options.tls,
            round_trip: self.round_trip(),
            server_flags: [0, 1].map(|side| self.options.server_flags(side)),
            environment: &self.environment,
            warning: &self.warning,
            results,
        };
        let path = self.options.json.as_deref();
        path.map_or(Ok(()), |path| write(path, &to_json(&json)?))
    }
}
