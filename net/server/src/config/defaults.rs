//! The configuration structs and their defaults.

use super::gates::FeatureGates;
use super::io::Io;
use super::security::TransportSecurity;
use super::tracing::Tracing;
use super::url::Url;
use reeve_platform::log::{Format, Level};
use std::{collections::BTreeSet, fmt, net::IpAddr, path::PathBuf, time::Duration};

/// Whether this member bootstraps a new cluster or joins an existing one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// The members in `--initial-cluster` form a new cluster.
    #[default]
    New,
    /// This member joins an existing cluster.
    Existing,
}

impl fmt::Display for ClusterState {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            ClusterState::New => "new",
            ClusterState::Existing => "existing",
        })
    }
}

/// The settings for discovering the members of a new cluster through another cluster. Each field is named after its flag, without
/// the `discovery-` prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Discovery {
    /// `--discovery`: the URL of a v2 discovery service; empty for none.
    pub url: String,
    /// The token that identifies the new cluster; empty for none.
    pub token: String,
    /// The endpoints of the discovery cluster; empty for none.
    pub endpoints: Vec<String>,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    pub keepalive_time: Duration,
    pub keepalive_timeout: Duration,
    /// Endpoints without a scheme use plaintext, unless other settings require TLS.
    pub insecure_transport: bool,
    pub insecure_skip_tls_verify: bool,
    /// Empty if unset, like the next two fields.
    pub cert: PathBuf,
    pub key: PathBuf,
    pub cacert: PathBuf,
    /// `name` or `name:password`; empty to connect without authentication.
    pub user: String,
    pub password: String,
}

impl Default for Discovery {
    fn default() -> Self {
        Discovery {
            url: String::new(),
            token: String::new(),
            endpoints: Vec::new(),
            dial_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            keepalive_time: Duration::from_secs(2),
            keepalive_timeout: Duration::from_secs(6),
            insecure_transport: true,
            insecure_skip_tls_verify: false,
            cert: PathBuf::new(),
            key: PathBuf::new(),
            cacert: PathBuf::new(),
            user: String::new(),
            password: String::new(),
        }
    }
}

impl Discovery {
    /// Whether v2 or v3 discovery is configured.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        !self.endpoints.is_empty() || !self.url.is_empty()
    }

    /// The user name and password; `None` if no user is set.
    #[must_use]
    pub fn login(&self) -> Option<(&str, &str)> {
        match self.user.split_once(':') {
            _ if self.user.is_empty() => None,
            Some((name, password)) if self.password.is_empty() => Some((name, password)),
            _ => Some((&self.user, &self.password)),
        }
    }
}

/// The configuration of a server. Each field is named after its flag.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Config {
    pub name: String,
    /// `<name>.etcd` if the flag is empty; see [`Config::data_directory`].
    pub data_dir: PathBuf,
    /// Empty for the default location inside the data directory.
    pub wal_dir: PathBuf,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    /// In milliseconds.
    pub heartbeat_interval: u64,
    /// In milliseconds.
    pub election_timeout: u64,
    pub initial_election_tick_advance: bool,
    pub listen_peer_urls: Vec<Url>,
    /// Serves gRPC, and also HTTP unless `listen_client_http_urls` is set.
    pub listen_client_urls: Vec<Url>,
    /// Serves only HTTP; empty for none.
    pub listen_client_http_urls: Vec<Url>,
    /// Serves only metrics and health checks; empty for none.
    pub listen_metrics_urls: Vec<Url>,
    /// In bytes; 0 for the default of 2 GiB, negative for no quota.
    pub quota_backend_bytes: i64,
    pub max_txn_ops: u64,
    pub max_request_bytes: u64,
    pub max_concurrent_streams: u32,
    pub grpc_keepalive_min_time: Duration,
    pub grpc_keepalive_interval: Duration,
    pub grpc_keepalive_timeout: Duration,
    pub socket_reuse_port: bool,
    pub socket_reuse_address: bool,
    pub memory_mlock: bool,
    pub initial_advertise_peer_urls: Vec<Url>,
    pub advertise_client_urls: Vec<Url>,
    /// Comma-separated `name=url` pairs.
    pub initial_cluster: String,
    pub initial_cluster_state: ClusterState,
    pub initial_cluster_token: String,
    /// The DNS domain whose SRV records list the members of a new cluster; empty for none.
    pub discovery_srv: String,
    /// A suffix for the SRV service name, appended after a hyphen.
    pub discovery_srv_name: String,
    /// Discovery through another cluster.
    pub discovery: Discovery,
    /// Always `exit` after loading.
    pub discovery_fallback: String,
    pub strict_reconfig_check: bool,
    pub pre_vote: bool,
    pub force_new_cluster: bool,
    pub unsafe_no_fsync: bool,
    pub max_learners: u64,
    /// `periodic` or `revision`; see [`Config::auto_compaction`].
    pub auto_compaction_mode: String,
    /// A number or a duration; see [`Config::auto_compaction`].
    pub auto_compaction_retention: String,
    /// Defragment at startup if that frees at least this many megabytes; 0 disables it.
    pub bootstrap_defrag_threshold_megabytes: u64,
    /// TLS for client connections. Allowed common names do not apply to them.
    pub client_transport_security: TransportSecurity,
    pub peer_transport_security: TransportSecurity,
    /// In years.
    pub self_signed_cert_validity: u64,
    /// The file with the secret that peers must know; empty for none.
    pub peer_secret_file: PathBuf,
    /// Go's cipher suite names; empty for all secure suites.
    pub cipher_suites: Vec<String>,
    /// `TLS1.2` or `TLS1.3`; see [`Config::tls_versions`].
    pub tls_min_version: String,
    /// Like `tls_min_version`, or empty for the newest version.
    pub tls_max_version: String,
    /// The other origins whose web pages may send requests; `*` for all.
    pub cors: BTreeSet<String>,
    /// The `Host` names that plaintext HTTP accepts besides the member's own; `*` for all.
    pub host_whitelist: BTreeSet<String>,
    pub enable_grpc_gateway: bool,
    pub enable_v2: bool,
    #[cfg(feature = "full")]
    pub console: reeve_console::Mode,
    /// `simple`, or `jwt` followed by comma-separated options.
    pub auth_token: String,
    /// From 4 to 31.
    pub bcrypt_cost: u32,
    /// In seconds; never 0.
    pub auth_token_ttl: u64,
    pub enable_pprof: bool,
    /// `basic` or `extensive`.
    pub metrics: String,
    /// Each field is named after its flag, without the `distributed-tracing-` prefix.
    pub distributed_tracing: Tracing,
    /// The interval of the corruption check. Zero means five seconds, because the check cannot be disabled.
    pub corrupt_check_time: Duration,
    /// An upper bound on the interval of the corruption check. Applies only if the CompactHashCheck feature gate is on.
    pub compact_hash_check_time: Duration,
    /// etcd's feature gates.
    pub feature_gates: FeatureGates,
    /// Zero for etcd's default of 10 minutes.
    pub watch_progress_notify_interval: Duration,
    pub warning_apply_duration: Duration,
    pub warning_unary_request_duration: Duration,
    pub log_level: Level,
    pub log_format: Format,
    /// Only `zap` is valid.
    pub logger: String,
    /// The log destinations: `default`, `stderr`, `stdout`, `systemd/journal` or file paths. Sorted and deduplicated.
    pub log_outputs: Vec<String>,
    pub enable_log_rotation: bool,
    /// See [`Config::log_rotation`].
    pub log_rotation_config_json: String,
    /// The number of reactors (event loop threads); zero to derive it from the available cores and the memory limit.
    pub reactors: usize,
    /// The disk I/O backend.
    pub io: Io,
    /// `--compress-values`.
    pub compress_values: bool,
    /// Whether to log a latency breakdown of puts.
    pub trace_puts: bool,
    /// Whether an etcd data directory is imported at startup.
    pub import_etcd: bool,
    /// The size of dirty pages, in bytes, that triggers a checkpoint; zero to derive it from the memory limit.
    pub checkpoint_bytes: u64,
    /// The names of the flags that were set on the command line, in the environment or in the file.
    pub given: BTreeSet<&'static str>,
}

/// The default of `--initial-cluster`.
pub(super) const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";

/// The default of `--bcrypt-cost`, also used if the value is invalid.
pub(super) const DEFAULT_BCRYPT_COST: u32 = 10;

/// The default of `--auth-token-ttl`, also used if the value is invalid.
pub(super) const DEFAULT_AUTH_TOKEN_TTL: u64 = 300;

/// The default of `--log-rotation-config-json`.
pub(super) const DEFAULT_LOG_ROTATION: &str =
    r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;

/// The default of `--name`.
pub(super) const DEFAULT_NAME: &str = "default";

impl Default for Config {
    #[allow(clippy::too_many_lines, reason = "a line for each flag")]
    fn default() -> Self {
        let url = |text: &str| Url::parse(text).into_iter().collect::<Vec<_>>();
        Config {
            name: DEFAULT_NAME.to_owned(),
            data_dir: PathBuf::new(),
            wal_dir: PathBuf::new(),
            snapshot_count: 10_000,
            snapshot_catchup_entries: 100_000,
            heartbeat_interval: 100,
            election_timeout: 1_000,
            initial_election_tick_advance: true,
            listen_peer_urls: url("http://localhost:2380"),
            listen_client_urls: url("http://localhost:2379"),
            listen_client_http_urls: Vec::new(),
            listen_metrics_urls: Vec::new(),
            quota_backend_bytes: 0,
            max_txn_ops: 128,
            max_request_bytes: 1_572_864,
            max_concurrent_streams: u32::MAX,
            grpc_keepalive_min_time: Duration::from_secs(5),
            grpc_keepalive_interval: Duration::from_secs(7_200),
            grpc_keepalive_timeout: Duration::from_secs(20),
            socket_reuse_port: false,
            socket_reuse_address: false,
            memory_mlock: false,
            initial_advertise_peer_urls: url("http://localhost:2380"),
            advertise_client_urls: url("http://localhost:2379"),
            initial_cluster: DEFAULT_CLUSTER.to_owned(),
            initial_cluster_state: ClusterState::New,
            initial_cluster_token: "etcd-cluster".to_owned(),
            discovery_srv: String::new(),
            discovery_srv_name: String::new(),
            discovery: Discovery::default(),
            discovery_fallback: "exit".to_owned(),
            strict_reconfig_check: true,
            pre_vote: true,
            force_new_cluster: false,
            unsafe_no_fsync: false,
            max_learners: 1,
            auto_compaction_mode: "periodic".to_owned(),
            auto_compaction_retention: "0".to_owned(),
            bootstrap_defrag_threshold_megabytes: 0,
            client_transport_security: TransportSecurity::default(),
            peer_transport_security: TransportSecurity::default(),
            self_signed_cert_validity: 1,
            cipher_suites: Vec::new(),
            tls_min_version: "TLS1.2".to_owned(),
            tls_max_version: String::new(),
            peer_secret_file: PathBuf::new(),
            cors: BTreeSet::new(),
            host_whitelist: BTreeSet::new(),
            enable_grpc_gateway: true,
            enable_v2: false,
            #[cfg(feature = "full")]
            console: reeve_console::Mode::Read,
            auth_token: "simple".to_owned(),
            bcrypt_cost: DEFAULT_BCRYPT_COST,
            auth_token_ttl: DEFAULT_AUTH_TOKEN_TTL,
            enable_pprof: false,
            metrics: "basic".to_owned(),
            distributed_tracing: Tracing::default(),
            corrupt_check_time: Duration::ZERO,
            compact_hash_check_time: Duration::from_secs(60),
            feature_gates: FeatureGates::default(),
            watch_progress_notify_interval: Duration::ZERO,
            warning_apply_duration: Duration::from_millis(100),
            warning_unary_request_duration: Duration::from_millis(300),
            log_level: Level::Info,
            log_format: Format::Json,
            logger: "zap".to_owned(),
            log_outputs: vec!["default".to_owned()],
            enable_log_rotation: false,
            log_rotation_config_json: DEFAULT_LOG_ROTATION.to_owned(),
            reactors: 0,
            io: Io::default(),
            compress_values: true,
            trace_puts: false,
            import_etcd: true,
            checkpoint_bytes: 0,
            given: BTreeSet::new(),
        }
    }
}

impl Config {
    /// The data directory: `--data-dir`, or else `<name>.etcd` in the working directory.
    pub fn data_directory(&self) -> PathBuf {
        if self.data_dir.as_os_str().is_empty() {
            PathBuf::from(format!("{}.etcd", self.name))
        } else {
            self.data_dir.clone()
        }
    }

    /// Whether `--host-whitelist` refuses clients that are not browsers.
    pub(crate) fn restricts_hosts(&self) -> bool {
        !self.host_whitelist.is_empty() && !self.host_whitelist.contains("*")
    }

    /// The source address for connections to peers, with the SetMemberLocalAddr feature gate: the first advertised peer IP that is
    /// neither loopback nor unspecified.
    pub(crate) fn peer_source_address(&self) -> Option<IpAddr> {
        let urls = self.initial_advertise_peer_urls.iter();
        let mut addresses = urls.filter_map(|url| url.host.parse::<IpAddr>().ok());
        addresses
            .find(|address| !address.is_loopback() && !address.is_unspecified())
            .filter(|_| self.feature_gates.set_member_local_address())
    }

    /// The maximum gRPC message size: the request limit plus etcd's allowance for overhead.
    pub fn max_message_bytes(&self) -> usize {
        usize::try_from(self.max_request_bytes)
            .unwrap_or(usize::MAX)
            .saturating_add(512 * 1024)
    }
}
