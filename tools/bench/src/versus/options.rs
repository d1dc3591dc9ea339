//! The command line of `versus`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches, Subcommand, value_parser};

use crate::arguments::command_of;
use crate::clock::{parse_duration, parse_latency};
use crate::options::{Command, RatioThresholds, Workload};
use crate::replay::ReplayOptions;
use crate::thresholds::Thresholds;

/// The flags of a workload that describe running servers or a single run.
const FOREIGN_FLAGS: [&str; 9] = [
    "endpoints",
    "cacert",
    "cert",
    "key",
    "insecure_skip_tls_verify",
    "user",
    "server_pid",
    "hdr_log",
    "probe_dir",
];

/// Beyond this, the default election timeout of 1 s no longer keeps a leader.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);

fn parse_round_trip(text: &str) -> Result<Duration, String> {
    let round_trip = parse_latency(text)?;
    if round_trip.is_zero() || round_trip > MAX_ROUND_TRIP {
        return Err(format!("must be above zero and at most {MAX_ROUND_TRIP:?}"));
    }
    Ok(round_trip)
}

/// Options of `versus`.
#[derive(Debug, Args)]
pub(crate) struct VersusOptions {
    /// Path to etcd [default: the first etcd or etcd.distrib on the PATH that is not Reeve]
    #[arg(long, global = true)]
    pub(super) etcd: Option<PathBuf>,
    /// Path to Reeve [default: reeve next to this program, or on the PATH]
    #[arg(long, global = true)]
    pub(super) reeve: Option<PathBuf>,
    /// Members of each cluster
    #[arg(long, global = true, default_value_t = 3, value_parser = value_parser!(u16).range(1..=7))]
    pub(super) members: u16,
    /// Use TLS with client certificates, for clients and between members
    #[arg(long, global = true)]
    pub(super) tls: bool,
    /// Emulate this round-trip time between the members, as in 2ms; the clients are not delayed
    #[arg(long, global = true, value_parser = parse_round_trip)]
    pub(super) rtt: Option<Duration>,
    /// A flag for the members of both clusters; may be repeated
    #[arg(long, global = true, value_name = "FLAG", allow_hyphen_values = true)]
    server_flag: Vec<String>,
    /// A flag for etcd's members, as in --etcd-flag=--snapshot-count=1000; may be repeated
    #[arg(long, global = true, value_name = "FLAG", allow_hyphen_values = true)]
    etcd_flag: Vec<String>,
    /// A flag for Reeve's members, as in --reeve-flag=--reactors=2; may be repeated
    #[arg(long, global = true, value_name = "FLAG", allow_hyphen_values = true)]
    reeve_flag: Vec<String>,
    /// Rounds of each benchmark; the order of the servers alternates
    #[arg(long, global = true, default_value_t = 1, value_parser = value_parser!(u16).range(1..=100))]
    pub(super) rounds: u16,
    /// Limit the requests of each benchmark to this many, for a quick check
    #[arg(long, global = true, value_parser = value_parser!(u64).range(1..))]
    pub(super) max_requests: Option<u64>,
    /// Directory on the disk to measure; the servers' data goes into a temporary subdirectory
    #[arg(long, global = true, default_value = ".")]
    pub(super) dir: PathBuf,
    /// First of the 4 ports per member that the clusters use on 127.0.0.1 [default: any free ports]
    #[arg(long, global = true, value_parser = value_parser!(u16).range(1..=65_500))]
    pub(super) first_port: Option<u16>,
    /// Write the table and the chart as one HTML file [default: versus.html for a workload, replay.html for replay]
    #[arg(long, global = true)]
    pub(super) html: Option<PathBuf>,
    /// Write the results as JSON; - is standard output
    #[arg(long, global = true)]
    pub(super) json: Option<PathBuf>,
    /// Write the chart of latency over load to this SVG file; needs a workload with several rates
    #[arg(long, global = true)]
    pub(super) svg: Option<PathBuf>,
    /// Profile Reeve's leader during an additional run of puts, and write a flame graph to this SVG file
    #[arg(long, global = true)]
    pub(super) flame_graph: Option<PathBuf>,
    /// Length of that profile in seconds
    #[arg(long, global = true, default_value_t = 5, value_parser = value_parser!(u64).range(1..=30))]
    pub(super) profile_seconds: u64,
    #[command(flatten)]
    pub(super) ratios: RatioThresholds,
    #[command(subcommand)]
    pub(super) workload: Option<VersusWorkload>,
    #[arg(skip)]
    pub(super) thresholds: Thresholds,
    /// Whether the command line sets the workload's `--conns`.
    #[arg(skip)]
    pub(super) has_conns: bool,
}

/// Replaces etcd's benchmarks.
#[derive(Debug, Subcommand)]
pub(super) enum VersusWorkload {
    /// Compare the servers with a trace from record instead
    Replay {
        #[command(flatten)]
        replay: Box<ReplayOptions>,
        /// Repeat the trace at full speed for at least this long
        #[arg(long, value_parser = parse_duration, default_value = "10s", help_heading = "Replay")]
        capacity_duration: Duration,
    },
    #[command(flatten)]
    Run(Box<Workload>),
}

impl VersusOptions {
    pub(crate) fn add_to(command: clap::Command) -> clap::Command {
        let adapt = |flag: clap::Arg| {
            match flag.get_id().as_str() {
            "conns" => flag.hide_default_value(true).help("Total number of connections [default: 1 per client, up to 100]"),
            "clients" => flag.help(
                "Total number of clients, each with one request in flight [default: enough for --rate or for each server's limit; \
                 with --conns, 1 per connection, or 256 per connection with --rate]",
            ),
            id if FOREIGN_FLAGS.contains(&id) => flag.hide(true),
            _ => flag,
        }
        };
        Thresholds::add_to_workloads(Self::augment_args(command))
            .mut_subcommands(|workload| workload.mut_args(adapt))
    }

    /// Inserts the workload `put` if `arguments`, which begin with `versus`, have a flag that needs a workload but name none.
    pub(crate) fn add_default_workload(command: &clap::Command, arguments: &mut Vec<OsString>) {
        let has_workload = arguments
            .get(1)
            .is_some_and(|word| command.find_subcommand(word).is_some());
        let mut flags = arguments
            .iter()
            .filter_map(|word| word.to_str()?.split('=').next());
        if !has_workload && flags.any(|flag| ["--rate", "--search-p99"].contains(&flag)) {
            arguments.insert(1, "put".into());
        }
    }

    /// Refuses every flag that would have no effect.
    pub(crate) fn parse(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let refuse = |text: &str| {
            Err(clap::Error::raw(
                ErrorKind::ArgumentConflict,
                format!("{text}\n"),
            ))
        };
        let mut options = Self::from_arg_matches(matches)?;
        options.thresholds = Thresholds::of_workload(matches)?;

        let mut rates = 0;
        if let Some(VersusWorkload::Run(workload)) = &mut options.workload
            && let Some((_, flags)) = matches.subcommand()
            && let Command::Run(with_fitting_prefix) = command_of(matches)?
        {
            *workload = with_fitting_prefix;
            let run = workload.run_options();
            rates = if run.search_p99.is_some() {
                0
            } else {
                run.rate.0.len()
            };
            let is_set = |id: &str| flags.value_source(id) == Some(ValueSource::CommandLine);
            options.has_conns = is_set("conns");
            if let Some(id) = FOREIGN_FLAGS.into_iter().find(|id| is_set(id)) {
                let flag = id.replace('_', "-");
                return refuse(&format!(
                    "--{flag} does not apply to versus, which starts its own servers; see --tls, --dir and --rate"
                ));
            }
        }

        match &options.workload {
            _ if options.rtt.is_some() && options.members == 1 => {
                refuse("--rtt delays the traffic between members, so it needs at least two")
            }
            _ if options.svg.is_some() && rates < 2 => {
                refuse("--svg needs a workload with several rates, as in put --rate 1000,2000")
            }
            Some(_) if options.max_requests.is_some() || options.flame_graph.is_some() => refuse(
                "--max-requests and --flame-graph apply only to etcd's benchmarks; see --total and profile",
            ),
            Some(VersusWorkload::Replay { .. }) if options.rounds > 1 => {
                refuse("--rounds does not apply to replay; see compare")
            }
            _ => Ok(options),
        }
    }

    /// The additional flags of etcd (0) or of Reeve (1).
    pub(super) fn server_flags(&self, side: usize) -> Vec<String> {
        [
            &self.server_flag[..],
            [&self.etcd_flag, &self.reeve_flag][side],
        ]
        .concat()
    }
}
