//! `reeve-bench profile`: runs a workload on a temporary or a running Reeve, and adds what the server did to the HTML report.

mod findings;
pub(crate) mod flame_graph;
mod pprof;
mod stacks;
mod write_time;

pub(crate) use pprof::Recording;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::{Args, value_parser};
use tempfile::TempDir;

use self::findings::Findings;
use self::pprof::ProfileError;
use self::write_time::WriteTime;
use crate::campaign::prepare;
use crate::cluster::{
    Binary, Cluster, Network, reserve_ports, temporary_directory, warn_of_development_build,
};
use crate::control_plane::ControlPlaneOptions;
use crate::error::{BenchError, BenchResult, check_stop};
use crate::measure::{check_output, measure};
use crate::metrics;
use crate::observer::Observer;
use crate::options::{RunOptions, Workload};
use crate::replay::{self, Replay, Script};
use crate::report::{html, printer};
use crate::servers::Servers;
use crate::thresholds::Thresholds;
use crate::verdict::Verdict;

pub(crate) const ABOUT: &str =
    "Run a workload on a temporary Reeve, and write an HTML report with a flame graph";

pub(crate) const AFTER_HELP: &str = "Example:\n  reeve-bench profile put --conns 20 --clients 200\n\n\
    The report is profile.html, or the file that --html names. With --endpoints, the workload runs on those\n\
    servers instead, and the first one is profiled; it needs --enable-pprof.\n\n\
    Flame graphs are drawn by inferno, whose source is at https://github.com/jonhoo/inferno under the CDDL 1.0.";

const DEFAULT_REPORT: &str = "profile.html";

/// Options of `profile`.
#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Temporary server")]
pub(crate) struct ProfileOptions {
    /// Number of members; the load goes to the leader [default: 1]
    #[arg(long, global = true, value_parser = value_parser!(u16).range(1..=7))]
    pub(crate) members: Option<u16>,
    /// Path to Reeve [default: reeve next to this program, or on the PATH]
    #[arg(long, global = true)]
    reeve: Option<PathBuf>,
    /// Directory on the disk to measure; the data goes into a temporary subdirectory [default: .]
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    /// A flag for every member, as in --server-flag=--reactors=2; may be repeated
    #[arg(long, global = true, value_name = "FLAG", allow_hyphen_values = true)]
    server_flag: Vec<String>,
}

/// A parsed command line.
pub(crate) struct Request {
    pub(crate) options: ProfileOptions,
    pub(crate) workload: Box<Workload>,
    pub(crate) thresholds: Thresholds,
    /// Set for `kubernetes --nodes`.
    pub(crate) control_plane: Option<ControlPlaneOptions>,
    /// Whether `--endpoints` is omitted.
    pub(crate) starts_server: bool,
}

/// Runs the workload and writes the report. No server and no data directory outlives this call.
pub(crate) fn run(mut request: Request, stop: &Arc<AtomicBool>) -> BenchResult<Verdict> {
    let run = request.workload.run_options_mut();
    let mut profiler = Profiler::new(&request.options, request.starts_server, &[], run, stop)?;
    // `range` reads existing keys, and a temporary server has none.
    if let Workload::Range { read, run, .. } = &*request.workload
        && request.starts_server
    {
        let (read, run) = (read.clone(), run.clone());
        prepare(&Workload::Get { read, run }, stop)?;
    }
    let control_plane = request.control_plane.as_ref();
    let outcome = measure(
        &request.workload,
        control_plane,
        &request.thresholds,
        &mut profiler,
        stop,
    );
    profiler.finish();
    outcome
}

/// Like [`run`], for `replay`.
pub(crate) fn run_replay(
    options: &ProfileOptions,
    replay: &Replay,
    starts_server: bool,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Verdict> {
    let mut run = replay.run_options()?;
    let endpoints = run.target.endpoints.len();
    let script = Script::read(&replay.options, starts_server, endpoints, stop)?;
    let mut profiler = Profiler::new(
        options,
        starts_server,
        &script.server_flags(),
        &mut run,
        stop,
    )?;
    let outcome = replay::measure(&script, &run, &mut profiler, stop);
    profiler.finish();
    outcome
}

/// Records the CPU profile and the metrics of the first endpoint.
struct Profiler<'a> {
    stop: &'a AtomicBool,
    /// The recording, and the metrics at its start.
    started: Option<(Recording, Option<String>)>,
    has_ended: bool,
    report: PathBuf,
    /// The cluster comes first, so that its members end before their directory is deleted.
    temporary: Option<(Cluster, TempDir)>,
    /// Set if the temporary server is a development build.
    warning: Option<String>,
}

impl<'a> Profiler<'a> {
    /// Points `run` at the report and, with `starts_server`, at a temporary cluster that gets the workload's `flags`.
    fn new(
        options: &ProfileOptions,
        starts_server: bool,
        flags: &[String],
        run: &mut RunOptions,
        stop: &'a AtomicBool,
    ) -> BenchResult<Self> {
        let report = run
            .output
            .html
            .get_or_insert_with(|| DEFAULT_REPORT.into())
            .clone();
        check_output(run)?;
        let mut profiler = Self {
            stop,
            started: None,
            has_ended: false,
            report,
            temporary: None,
            warning: None,
        };
        if starts_server {
            // Ctrl-C also reaches the servers, so it would otherwise be reported as their failure.
            let started = profiler.start_cluster(options, flags, run);
            started.map_err(|error| check_stop(stop).err().unwrap_or(error))?;
        } else if *options != ProfileOptions::default() {
            let text = "--members, --reeve, --dir and --server-flag describe a temporary server, and cannot be used with --endpoints";
            return Err(BenchError::Options(text.into()));
        }
        Ok(profiler)
    }

    fn start_cluster(
        &mut self,
        options: &ProfileOptions,
        flags: &[String],
        run: &mut RunOptions,
    ) -> BenchResult<()> {
        let reeve = Binary::reeve(options.reeve.as_deref())?;
        let directory = temporary_directory(options.dir.as_deref().unwrap_or(Path::new(".")))?;
        let path = directory.path();
        self.warning = warn_of_development_build(&reeve, path, self.stop);
        let ports = reserve_ports(None, 2 * options.members.unwrap_or(1))?;
        let flags = [flags, &["--enable-pprof".to_owned()], &options.server_flag].concat();
        let cluster = Cluster::start(&reeve, path, &ports, &flags, Network::default(), self.stop)?;
        printer::line(format!("started {} in {}", reeve.name, path.display()));
        cluster.set_target(&mut run.target);
        run.target.target_leader = true;
        run.output.probe_dir.get_or_insert_with(|| path.to_owned());
        self.temporary = Some((cluster, directory));
        Ok(())
    }

    fn finish(self) {
        if self.has_ended && self.report.exists() {
            self.warning.iter().for_each(printer::line);
            printer::line(format!("report: {}", self.report.display()));
        }
    }
}

impl Observer for Profiler<'_> {
    fn begin(&mut self, servers: &Servers, warm_up: Duration, duration: Duration) {
        let target = &servers.target;
        let recording = Recording::start(target, warm_up, duration, self.stop);
        self.started = Some((recording, metrics::text(target, &target.endpoints[0])));
    }

    fn end(&mut self, servers: &Servers) -> String {
        self.has_ended = true;
        let (target, member) = (&servers.target, &servers.target.endpoints[0]);
        let mut findings = Findings {
            member: member.authority.clone(),
            stacks: Err(ProfileError::Empty),
            write_time: None,
        };
        if let Some((recording, before)) = self.started.take() {
            let metrics = before.zip(metrics::text(target, member));
            findings.write_time =
                metrics.and_then(|(before, after)| WriteTime::between(&before, &after));
            findings.stacks = recording.finish(self.stop);
        }
        printer::line(findings.text());
        let banner = self.warning.as_deref().map(html::banner);
        findings.html() + &banner.unwrap_or_default()
    }
}
