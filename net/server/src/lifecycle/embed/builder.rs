//! The settings of an embedded member.

use super::Error;
use super::ports::{ReservedPorts, has_port_zero};
use super::server::{Prepared, Server};
use crate::config::{self, Config, Loaded, Outcome, RootPassword, RootPasswordError};
use crate::lifecycle::start;
use crate::replica::storage::FatalError;
use crate::runtime::log::Level;
use crate::runtime::reactor::Stop;
use reeve_platform::log::{Sink, WriteLine};
use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// The default listen URL for clients and for peers.
const ANY_LOOPBACK_PORT: &str = "http://127.0.0.1:0";

/// Configures and starts one member.
///
/// By default the member is a cluster of its own, has two reactors (event loop threads), listens on free ports of 127.0.0.1 and logs
/// to stderr. Settings are validated when it starts.
///
/// ```no_run
/// let server = reeve_net::embed::Builder::new("/var/lib/app/metadata")
///     .client_url("http://127.0.0.1:2379")
///     .flag("auto-compaction-retention", "1h")
///     .logger(|_level, line| println!("{line}"))
///     .start()?;
/// # Ok::<(), reeve_net::embed::Error>(())
/// ```
#[derive(Clone)]
#[must_use]
pub struct Builder {
    base: Base,
    flags: BTreeMap<String, String>,
    root_password: Option<String>,
    logger: Option<Arc<WriteLine>>,
    pub(super) ready_timeout: Duration,
    allows_profiler: bool,
}

/// The constructor that a builder came from.
#[derive(Clone, Debug)]
enum Base {
    Directory(PathBuf),
    Temporary,
    Config(Box<Config>),
}

impl fmt::Debug for Builder {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The values are omitted, because they may be secrets.
        let flags = self.flags.keys();
        (to.debug_struct("Builder").field("flags", &flags)).finish_non_exhaustive()
    }
}

impl Builder {
    /// A member that keeps its data in `data_dir`, which is created if necessary.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self::with_base(Base::Directory(data_dir.into()))
    }

    /// A member for tests. Its data is in a temporary directory, which is deleted with the [`Server`] or
    /// [`Cluster`](super::Cluster). It has one reactor, does not fsync and logs only errors.
    pub fn temporary() -> Self {
        Self::with_base(Base::Temporary)
            .flag("unsafe-no-fsync", true)
            .flag("reactors", 1)
            .flag("log-level", "error")
    }

    /// A member with a configuration from [`config::load`], which has the defaults of the `reeve` program. It cannot be combined
    /// with [`flag`](Self::flag) or its shorthands.
    pub fn from_config(config: Config) -> Self {
        Self::with_base(Base::Config(Box::new(config)))
    }

    fn with_base(base: Base) -> Self {
        Builder {
            base,
            flags: BTreeMap::new(),
            root_password: None,
            logger: None,
            ready_timeout: Duration::from_secs(60),
            allows_profiler: false,
        }
    }

    /// Sets one of the flags of the `reeve` program, and replaces its earlier value. Flags that need control of the whole process
    /// are refused at the start.
    pub fn flag(mut self, name: &str, value: impl fmt::Display) -> Self {
        let name = name.trim_start_matches('-').to_owned();
        self.flags.insert(name, value.to_string());
        self
    }

    /// Sets the member's name (`--name`).
    pub fn name(self, name: &str) -> Self {
        self.flag("name", name)
    }

    /// Sets the URL on which clients are served (`--listen-client-urls`). Port 0 selects a free port. The URL is also advertised,
    /// unless `--advertise-client-urls` is set.
    pub fn client_url(self, url: &str) -> Self {
        self.flag("listen-client-urls", url)
    }

    /// Like [`client_url`](Self::client_url), for the other members (`--listen-peer-urls`). They store this URL, so a member of a
    /// cluster that outlives the process needs a fixed port.
    pub fn peer_url(self, url: &str) -> Self {
        self.flag("listen-peer-urls", url)
    }

    /// Enables authentication, with this password for the user `root`, before the first client is served. If it is already enabled,
    /// the stored password stays valid, and a different one is only logged as a warning.
    pub fn root_password(mut self, password: &str) -> Self {
        self.root_password = Some(password.to_owned());
        self
    }

    /// Passes the member's log lines to `write` instead of stderr. `--log-level` and `--log-format` apply. It is called on the
    /// member's threads, which serve no requests until it returns.
    pub fn logger(mut self, write: impl Fn(Level, &str) + Send + Sync + 'static) -> Self {
        self.logger = Some(Arc::new(write));
        self
    }

    /// Sets how long [`start`](Self::start) waits for the member to become ready. The default is one minute.
    pub fn ready_timeout(mut self, timeout: Duration) -> Self {
        self.ready_timeout = timeout;
        self
    }

    /// Starts the member and waits until it serves clients, which requires a quorum.
    ///
    /// # Errors
    /// [`Error`]. The member has then stopped. Invalid flags and busy ports are detected before any data is written.
    pub fn start(self) -> Result<Server, Error> {
        let timeout = self.ready_timeout;
        let server = self.spawn()?;
        server.wait_ready(timeout)?;
        Ok(server)
    }

    /// Starts the member in the background. Its URLs are known at once, and [`Server::wait_ready`] reports the outcome.
    ///
    /// # Errors
    /// A flag is invalid, a port is busy, or the temporary directory cannot be created.
    pub fn spawn(self) -> Result<Server, Error> {
        Server::spawn(Arc::new(self.prepare()?))
    }

    /// Runs the member on this thread as the only job of its process, as the `reeve` program does. Unlike an embedded member, it
    /// takes every flag, uses the process's logger, adjusts the process's limits, reports to systemd and stops on the
    /// [stop signals](reeve_platform::signals::block_stop_signals).
    ///
    /// # Errors
    /// Why the member cannot start.
    pub fn run_standalone(self) -> Result<Stop, FatalError> {
        let config = self.load().map_err(FatalError::other)?.config;
        let root_password = match self.checked_password().map_err(FatalError::other)? {
            Some(password) => Some(password),
            None => password_from_environment().map_err(FatalError::other)?,
        };

        start::fit_into_memory();
        if config.member.memory_mlock {
            start::lock_memory()?;
        }

        start::serve(&config, root_password, None)
    }

    /// Enables the profiler, for a caller that owns the process and its signal handlers.
    pub(crate) fn with_profiler(mut self) -> Self {
        self.allows_profiler = true;
        self.flag("enable-pprof", true)
    }

    /// Sets a flag unless it is set already.
    pub(super) fn default_flag(mut self, name: &str, value: impl fmt::Display) -> Self {
        if !matches!(self.base, Base::Config(_)) {
            (self.flags.entry(name.to_owned())).or_insert_with(|| value.to_string());
        }
        self
    }

    /// Validates the settings, reserves the ports and creates the temporary directory.
    pub(super) fn prepare(self) -> Result<Prepared, Error> {
        let Loaded {
            mut config,
            notices,
        } = self.load()?;
        check_embeddable(&config, self.allows_profiler)?;
        // An import waits for the other members and cannot be interrupted, so an etcd data directory is refused instead.
        config.migration.import_etcd = false;
        let root_password = self.checked_password()?;

        // The ports come before the directory, so that a busy port leaves no files behind.
        let ports = reserve_ports(&mut config)?;
        start::check_listeners(&config)?;

        let directory = match self.base {
            Base::Temporary => Some(temporary_directory()?),
            Base::Directory(_) | Base::Config(_) => None,
        };
        if let Some(directory) = &directory {
            config.member.data_dir = directory.path().to_owned();
        }

        // The program may change its working directory while the member runs.
        config.member.data_dir = absolute(&config.data_directory())?;
        if !config.member.wal_dir.as_os_str().is_empty() {
            config.member.wal_dir = absolute(&config.member.wal_dir)?;
        }

        Ok(Prepared {
            log: Sink {
                level: config.logging.log_level,
                level_override: Arc::default(),
                format: config.logging.log_format,
                write: self.logger.unwrap_or_else(|| Arc::new(log_to_stderr)),
            },
            config,
            notices,
            root_password,
            _ports: ports,
            _directory: directory,
        })
    }

    fn load(&self) -> Result<Loaded, Error> {
        let refuse = |reason: &str| Err(Error::Config(reason.to_owned()));
        let data_dir = match &self.base {
            Base::Config(config) if self.flags.is_empty() => {
                return Ok(Loaded {
                    config: Config::clone(config),
                    notices: Vec::new(),
                });
            }
            Base::Config(_) => return refuse("flags cannot be added to a loaded configuration"),
            Base::Directory(path) if path.as_os_str().is_empty() => {
                return refuse("the path of the data directory is empty");
            }
            Base::Directory(path) => path.clone(),
            Base::Temporary => PathBuf::new(),
        };

        if self.flags.contains_key("data-dir") {
            return refuse("--data-dir: pass the directory to `Builder::new`");
        }
        if self.flags.contains_key("config-file") {
            return refuse("--config-file: use `config::load` and `Builder::from_config`");
        }

        // The environment is empty, because its `ETCD_` variables are not meant for a member inside another program.
        match config::load(&self.arguments(), &BTreeMap::new()) {
            Ok(Outcome::Run(mut loaded)) => {
                loaded.config.member.data_dir = data_dir;
                Ok(*loaded)
            }
            Ok(_) => refuse("--help and --version do not start a member"),
            Err(error) => refuse(&error.to_string()),
        }
    }

    /// The command line, with the defaults that differ from those of the `reeve` program.
    fn arguments(&self) -> Vec<String> {
        let given = self.flags.iter();
        let mut flags = BTreeMap::from([("name", "embedded"), ("reactors", "2")]);
        flags.extend(given.map(|(name, value)| (name.as_str(), value.as_str())));
        for (listen, advertise) in [
            ("listen-client-urls", "advertise-client-urls"),
            ("listen-peer-urls", "initial-advertise-peer-urls"),
        ] {
            let urls = *flags.entry(listen).or_insert(ANY_LOOPBACK_PORT);
            flags.entry(advertise).or_insert(urls);
        }
        let argument = |(name, value)| format!("--{name}={value}");
        flags.into_iter().map(argument).collect()
    }

    fn checked_password(&self) -> Result<Option<RootPassword>, Error> {
        let password = self.root_password.iter().cloned();
        let variables = password.map(|password| ("REEVE_ROOT_PASSWORD".to_owned(), password));
        RootPassword::from_environment(&variables.collect()).map_err(|_| {
            Error::Config("the root password must be text of 1 to 72 bytes".to_owned())
        })
    }
}

fn password_from_environment() -> Result<Option<RootPassword>, RootPasswordError> {
    let text = |value: std::ffi::OsString| value.to_string_lossy().into_owned();
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    RootPassword::from_environment(&environment.collect())
}

/// Refuses the flags that would affect the whole process, or that start work that cannot be stopped.
fn check_embeddable(config: &Config, allows_profiler: bool) -> Result<(), Error> {
    let imports = config.migration.import_etcd && config.given.contains("import-etcd");
    let has_log_outputs =
        config.logging.log_outputs != ["default"] && config.logging.log_outputs != ["stderr"];
    #[rustfmt::skip]
    let refusals = [
        (config.member.memory_mlock, "--memory-mlock", "it locks the memory of the whole process"),
        (config.monitoring.enable_pprof && !allows_profiler, "--enable-pprof", "it installs a signal handler"),
        (config.monitoring.trace_puts, "--trace-puts", "it measures the whole process"),
        (config.recovery.self_repair, "--self-repair", "it restarts the process; run `reeve rebuild` instead"),
        (config.discovery.is_wanted(), "A discovery service", "the wait for it cannot be stopped; use --initial-cluster"),
        (imports, "--import-etcd", "convert the directory with `reeveutl migrate` first"),
        (has_log_outputs, "--log-outputs", "use `Builder::logger`"),
        (config.distributed_tracing.is_enabled && !cfg!(feature = "full"), "Tracing", "enable the feature `full` of reeve-net"),
    ];
    match refusals.into_iter().find(|(applies, ..)| *applies) {
        Some((_, setting, reason)) => Err(Error::Config(format!(
            "{setting} is not available to an embedded member: {reason}"
        ))),
        None => Ok(()),
    }
}

/// Replaces port 0 in all URLs of `config` with reserved ports.
fn reserve_ports(config: &mut Config) -> Result<ReservedPorts, Error> {
    let picks_peer_port = config
        .cluster
        .initial_advertise_peer_urls
        .iter()
        .any(has_port_zero);
    if picks_peer_port && config.given.contains("initial-cluster") {
        let reason =
            "--initial-cluster needs a peer URL with a fixed port; set one, or use `Cluster`";
        return Err(Error::Config(reason.to_owned()));
    }

    let ports = ReservedPorts::assign(config)?;
    // The default `--initial-cluster` was derived from the peer URLs while they still had port 0.
    if picks_peer_port && !config.cluster.initial_cluster.is_empty() {
        config.cluster.initial_cluster = config.initial_cluster_entries();
    }
    Ok(ports)
}

fn temporary_directory() -> Result<TempDir, Error> {
    let mut builder = tempfile::Builder::new();
    let private = std::fs::Permissions::from_mode(0o700);
    let created = builder.prefix("reeve-").permissions(private).tempdir();
    created.map_err(|error| {
        Error::Failed(format!(
            "cannot create a temporary directory: {error}. Set TMPDIR to a writable directory"
        ))
    })
}

fn absolute(path: &std::path::Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(|error| Error::Failed(format!("{}: {error}", path.display())))
}

fn log_to_stderr(_: Level, line: &str) {
    use std::io::Write as _;
    // A failure to write to stderr cannot be reported anywhere.
    let _ = std::io::stderr().write_all(format!("{line}\n").as_bytes());
}
