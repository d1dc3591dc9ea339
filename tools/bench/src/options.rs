//! The command line. Options have the same names as in etcd's `benchmark` where it has an equivalent.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use super::clock::parse_duration;
use super::pacing::parse_rates;
use super::sizes::Sizes;

/// A load generator for servers of the etcd v3 API.
#[derive(Debug, Parser)]
#[command(name = "reeve-bench", version, max_term_width = 100)]
pub(crate) struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// A workload, run once.
    #[command(flatten)]
    Run(Box<Workload>),
    /// Run one workload against two servers in interleaved rounds; prints medians and ratios
    Compare(CompareOptions),
    /// Record a history of reads and writes, and check linearizability and revision order
    Verify(VerifyOptions),
    /// Print this machine's description, including the disk's fsync latency
    Environment {
        /// Directory whose disk is probed.
        #[arg(long, default_value = ".")]
        probe_dir: PathBuf,
    },
}

/// The workloads.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Workload {
    /// Put keys
    Put(RunOptions),
    /// Read single keys
    Get {
        /// Read consistency.
        #[command(flatten)]
        read: ConsistencyOptions,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Read a fixed key range
    Range {
        /// Read consistency.
        #[command(flatten)]
        read: ConsistencyOptions,
        /// The range to read.
        #[command(flatten)]
        range: RangeOptions,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Read the key space page by page
    Pages {
        /// Read consistency.
        #[command(flatten)]
        read: ConsistencyOptions,
        /// Keys per page
        #[arg(long, default_value_t = 500)]
        limit: i64,
        /// Read all pages of a pass at the revision of the first page
        #[arg(long)]
        pinned: bool,
        /// Read this many revisions behind the latest
        #[arg(long, default_value_t = 0)]
        revision_lag: i64,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Delete keys
    Delete(RunOptions),
    /// Put several keys per transaction
    TxnPut {
        /// Puts per transaction
        #[arg(long, default_value_t = 1)]
        txn_ops: usize,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Mix read-only transactions with transactions that put
    TxnMixed {
        /// Read consistency.
        #[command(flatten)]
        read: ConsistencyOptions,
        /// Reads per write
        #[arg(long, default_value_t = 1.0)]
        rw_ratio: f64,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Compare-and-swap: read a key, put it if it has not changed since
    Cas(RunOptions),
    /// Watch fan-out: put one key (or --watched-key-total keys) that many clients watch
    Watch {
        /// The watchers.
        #[command(flatten)]
        watch: WatchOptions,
        /// Run options; --conns and --clients apply to the writers.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Measure the time from sending a put to receiving its event, with one watcher on all keys
    WatchLatency(RunOptions),
    /// Grant leases
    LeaseGrant {
        /// Time to live in seconds
        #[arg(long, default_value_t = 60)]
        ttl: i64,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Renew leases, one per client, over one stream per connection
    LeaseKeepalive {
        /// Time to live in seconds
        #[arg(long, default_value_t = 60)]
        ttl: i64,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Grant leases with a key each and let them expire; measures how late the keys are deleted
    LeaseStorm {
        /// Time to live in seconds
        #[arg(long, default_value_t = 5)]
        ttl: i64,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Compete for locks
    Lock {
        /// Number of distinct locks
        #[arg(long, default_value_t = 1)]
        names: usize,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Compete in elections
    Election {
        /// Number of distinct elections
        #[arg(long, default_value_t = 1)]
        names: usize,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Connect, read once, close, and connect again
    ConnStorm(RunOptions),
    /// Simulate a Kubernetes control plane: pods, leases, events, watches
    Kubernetes(RunOptions),
    /// The YCSB core workloads
    Ycsb {
        /// Workload letter
        #[arg(value_enum)]
        workload: Ycsb,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
    /// Run a mix of operations from a TOML file
    Mix {
        /// Path to the TOML file
        file: PathBuf,
        /// Run options.
        #[command(flatten)]
        run: RunOptions,
    },
}

/// The YCSB core workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Ycsb {
    /// Half reads, half updates.
    A,
    /// 95 % reads, 5 % updates.
    B,
    /// Reads only.
    C,
    /// Reads of the latest inserts.
    D,
    /// Short scans.
    E,
    /// Read-modify-write.
    F,
}

/// Read consistency.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConsistencyOptions {
    /// Linearizable (l) or serializable (s)
    #[arg(long, default_value = "l", value_parser = ["l", "s", "linearizable", "serializable"])]
    pub(crate) consistency: String,
}

/// The range to read.
#[derive(Debug, Clone, Args)]
pub(crate) struct RangeOptions {
    /// First key
    #[arg(value_name = "KEY")]
    pub(crate) from: String,
    /// End of the range, exclusive
    #[arg(value_name = "END")]
    pub(crate) to: Option<String>,
    /// Read all keys that begin with KEY
    #[arg(long, conflicts_with = "to")]
    pub(crate) prefix: bool,
    /// Maximum number of keys to return (0 means all)
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Return only the count
    #[arg(long)]
    pub(crate) count_only: bool,
    /// Return only the keys
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Read this many revisions behind the latest
    #[arg(long, default_value_t = 0)]
    pub(crate) revision_lag: i64,
}

/// The watchers of a fan-out.
#[derive(Debug, Clone, Args)]
pub(crate) struct WatchOptions {
    /// Number of watcher connections
    #[arg(long, default_value_t = 10)]
    pub(crate) watch_conns: usize,
    /// Watch streams per connection
    #[arg(long, default_value_t = 10)]
    pub(crate) streams: usize,
    /// Watchers per stream
    #[arg(long, alias = "watchers-per-stream", default_value_t = 10)]
    pub(crate) watch_per_stream: usize,
    /// Number of watched keys; each watcher watches one key
    #[arg(long, default_value_t = 1)]
    pub(crate) watched_key_total: u64,
}

/// Options of every workload.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Load")]
pub(crate) struct RunOptions {
    /// Total number of connections
    #[arg(long, default_value_t = 1)]
    pub(crate) conns: usize,
    /// Total number of clients, each with one request in flight [default: 1 per connection, or 256 per connection with --rate]
    #[arg(long)]
    pub(crate) clients: Option<usize>,
    /// Load generator threads [default: one per four processors]
    #[arg(long)]
    pub(crate) threads: Option<usize>,
    /// Total number of operations [default: as many as --duration allows]
    #[arg(long, alias = "put-total", conflicts_with = "duration")]
    pub(crate) total: Option<u64>,
    /// How long to measure
    #[arg(long, value_parser = parse_duration, default_value = "10s")]
    pub(crate) duration: Duration,
    /// Warm-up time before measuring [default: 1s, or none with --total]
    #[arg(long, value_parser = parse_duration)]
    pub(crate) warm_up: Option<Duration>,
    /// Target rate in requests/s (0 runs closed-loop). To step through rates, pass RATE,RATE,... or FROM..TO/BY;
    /// each step runs for --duration. Latency counts from when a request was due
    #[arg(long, alias = "put-rate", default_value = "0", value_parser = parse_rate_list)]
    #[arg(allow_negative_numbers = true)]
    pub(crate) rate: RateList,
    /// Search for the highest rate whose 99th percentile stays within this latency
    #[arg(long, value_parser = parse_duration)]
    pub(crate) search_p99: Option<Duration>,
    /// Interval between compactions to the current revision; the first runs after half an interval. With --nodes, each compacts to the revision of one interval earlier
    #[arg(long, value_parser = parse_duration)]
    pub(crate) compact_every: Option<Duration>,
    /// Make those compactions physical: each waits until its space is free
    #[arg(long, requires = "compact_every")]
    pub(crate) compact_physical: bool,
    /// Request timeout
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    pub(crate) timeout: Duration,
    /// Servers and credentials.
    #[command(flatten)]
    pub(crate) target: TargetOptions,
    /// Keys and values.
    #[command(flatten)]
    pub(crate) data: DataOptions,
    /// Output files.
    #[command(flatten)]
    pub(crate) output: OutputOptions,
}

/// Rates of an open loop; empty for a closed one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RateList(pub Vec<f64>);

fn parse_rate_list(text: &str) -> Result<RateList, String> {
    let rates = parse_rates(text)?;
    Ok(RateList(if rates == [0.0] { Vec::new() } else { rates }))
}

/// Servers, TLS and user.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Servers")]
pub(crate) struct TargetOptions {
    /// gRPC endpoints
    #[arg(long, value_delimiter = ',', value_parser = reeve_cli::list_item, default_value = "127.0.0.1:2379")]
    pub(crate) endpoints: Vec<String>,
    /// Connect only to the leader, which need not be among the endpoints
    #[arg(long)]
    pub(crate) target_leader: bool,
    /// Dial timeout
    #[arg(long, value_parser = parse_duration, default_value = "5s")]
    pub(crate) dial_timeout: Duration,
    /// Verify certificates of HTTPS-enabled servers using this CA bundle
    #[arg(long)]
    pub(crate) cacert: Option<PathBuf>,
    /// Identify the client using this certificate file
    #[arg(long)]
    pub(crate) cert: Option<PathBuf>,
    /// Identify the client using this key file
    #[arg(long)]
    pub(crate) key: Option<PathBuf>,
    /// Skip server certificate verification
    #[arg(long)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// User as NAME:PASSWORD
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// Processes whose CPU and memory are reported [default: the local listeners on the endpoints]
    #[arg(long, value_delimiter = ',')]
    pub(crate) server_pid: Vec<u32>,
}

/// Keys and values.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Keys and values")]
pub(crate) struct DataOptions {
    /// Key size: 32, 16..64, or weighted as 16:50,64:50
    #[arg(long, default_value = "32")]
    pub(crate) key_size: Sizes,
    /// Value size, in bytes or with a unit as in 4KiB: N; MIN..MAX; SIZE:WEIGHT,...; or exp:MEAN for an exponential distribution
    #[arg(long, default_value = "256")]
    pub(crate) val_size: Sizes,
    /// Number of keys
    #[arg(long, default_value_t = 100_000)]
    pub(crate) key_space_size: u64,
    /// Use sequential keys
    #[arg(long)]
    pub(crate) sequential_keys: bool,
    /// Key distribution: sequential, uniform, zipfian or latest
    #[arg(long, default_value = "uniform", conflicts_with = "sequential_keys")]
    pub(crate) key_order: String,
    /// Exponent of the zipfian order, between 0 and 1
    #[arg(long, default_value_t = 0.99)]
    pub(crate) zipf_exponent: f64,
    /// Key prefix; the default becomes b/ if the keys are too small for it
    #[arg(long, default_value = "bench/")]
    pub(crate) key_prefix: String,
    /// Do not load missing keys before a workload that reads
    #[arg(long)]
    pub(crate) no_load: bool,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
}

/// Output files.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Output")]
pub(crate) struct OutputOptions {
    /// Write the results as JSON; - is standard output
    #[arg(long)]
    pub(crate) json: Option<PathBuf>,
    /// Write a report as one HTML file
    #[arg(long)]
    pub(crate) html: Option<PathBuf>,
    /// Write the histograms in HdrHistogram's log format
    #[arg(long)]
    pub(crate) hdr_log: Option<PathBuf>,
    /// Do not print progress
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// Measure the fsync latency of this directory's disk for the report
    #[arg(long)]
    pub(crate) probe_dir: Option<PathBuf>,
}

/// Options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareOptions {
    /// Endpoints of server A (comma-separated)
    pub(crate) a: String,
    /// Endpoints of server B; ratios are B divided by A
    pub(crate) b: String,
    /// Number of rounds; each round measures both servers, in alternating order
    #[arg(long, default_value_t = 5)]
    pub(crate) rounds: usize,
    /// Write the comparison as JSON; - is standard output
    #[arg(long)]
    pub(crate) json: Option<PathBuf>,
    /// Write the comparison as one HTML file
    #[arg(long)]
    pub(crate) html: Option<PathBuf>,
    /// Compact after each run; this discards the history of all keys, including those of other clients
    #[arg(long)]
    pub(crate) compact: bool,
    /// Do not delete the generated keys at the end
    #[arg(long)]
    pub(crate) keep_data: bool,
    /// The workload and its options, as for a single run, without --endpoints
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
    pub(crate) workload: Vec<String>,
    #[command(flatten)]
    pub(crate) ratios: RatioThresholds,
}

fn parse_ratio(text: &str) -> Result<f64, &'static str> {
    let ratio = text
        .parse()
        .ok()
        .filter(|ratio: &f64| ratio.is_finite() && *ratio > 0.0);
    ratio.ok_or("expected a number above zero, as in 0.5")
}

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Thresholds on Reeve / etcd, or on B / A (exit code 5)")]
pub(crate) struct RatioThresholds {
    /// Fail if the ratio of the CPU time per request is higher, as in 0.5
    #[arg(long, global = true, value_name = "RATIO", value_parser = parse_ratio)]
    pub(crate) max_cpu_ratio: Option<f64>,
    /// Fail if the ratio of the peak RSS is higher
    #[arg(long, global = true, value_name = "RATIO", value_parser = parse_ratio)]
    pub(crate) max_rss_ratio: Option<f64>,
    /// Fail if the ratio of the median latency is higher
    #[arg(long, global = true, value_name = "RATIO", value_parser = parse_ratio)]
    pub(crate) max_p50_ratio: Option<f64>,
    /// Fail if the ratio of the 99th percentile is higher
    #[arg(long, global = true, value_name = "RATIO", value_parser = parse_ratio)]
    pub(crate) max_p99_ratio: Option<f64>,
    /// Fail if the ratio of the requests per second is lower
    #[arg(long, global = true, value_name = "RATIO", value_parser = parse_ratio)]
    pub(crate) min_rate_ratio: Option<f64>,
}

/// Options of `verify`.
#[derive(Debug, Clone, Args)]
pub(crate) struct VerifyOptions {
    /// Concurrent clients, each with its own connection
    #[arg(long, default_value_t = 10)]
    pub(crate) clients: usize,
    /// Number of keys; fewer keys cause more conflicts
    #[arg(long, default_value_t = 5)]
    pub(crate) keys: usize,
    /// How long to write and read
    #[arg(long, value_parser = parse_duration, default_value = "10s")]
    pub(crate) duration: Duration,
    /// Key prefix; must not be used by other clients
    #[arg(long, default_value = "verify/")]
    pub(crate) key_prefix: String,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Request timeout; the outcome of a timed-out request is recorded as unknown
    #[arg(long, value_parser = parse_duration, default_value = "5s")]
    pub(crate) timeout: Duration,
    /// Write the history, one operation per line, as JSON; - is standard output
    #[arg(long)]
    pub(crate) history: Option<PathBuf>,
    /// Servers and credentials.
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}
