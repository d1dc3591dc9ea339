//! The settings, in groups by topic. A row declares a flag with its help text and its default, and the field that holds its value.

use super::declare::group;
use super::follower_commit::FollowerCommitPolicy;
use super::gates::FeatureGates;
use super::ignored::IgnoredPassword;
use super::io::Io;
use super::origins::Origins;
use super::security::TransportSecurity;
use super::url::Url;
use super::value::{self, ClusterState};
use reeve_import::access::WiderAccess;
use reeve_platform::log::{Format, Level};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "each group's type describes it")]
pub struct Config {
    pub member: MemberConfig,
    pub listeners: ListenerConfig,
    pub api: ApiConfig,
    pub cluster: ClusterConfig,
    pub raft: RaftConfig,
    pub storage: StorageConfig,
    pub client_transport_security: TransportSecurity,
    pub peer_transport_security: TransportSecurity,
    pub security: SecurityConfig,
    pub auth: AuthConfig,
    pub discovery: Discovery,
    pub recovery: RecoveryConfig,
    pub migration: MigrationConfig,
    pub logging: LoggingConfig,
    pub monitoring: MonitoringConfig,
    pub distributed_tracing: Tracing,

    /// The names of the flags that were set on the command line, in the environment or in the file.
    pub given: BTreeSet<&'static str>,
    pub(super) origins: Origins,
    pub(super) ignored_password: Option<IgnoredPassword>,
    /// `--initial-cluster` was derived from `--name` and the advertised peer URLs.
    pub(super) is_cluster_derived: bool,
    /// The advertised peer URL has the address of the host's default route.
    pub(super) is_peer_url_detected: bool,
}

group! {
    /// The member's name, directories and process.
    member: MemberConfig {
        /// Human-readable name of this member.
        "name" = "default" => name: String;

        /// Path to the data directory.
        "data-dir" = "" shown as "${name}.etcd" => data_dir: PathBuf;

        /// Path to a dedicated WAL directory.
        "wal-dir" = "" => wal_dir: PathBuf;

        /// Number of reactor (event loop) threads. 0 means one per core, plus one on two or three cores, but at most max(2, memory
        /// / 64 MiB).
        "reactors" = "0" => reactors: usize;

        /// Lock the process's memory to prevent swapping.
        "memory-mlock" = "false" => memory_mlock: bool;

        /// Comma-separated name=true|false pairs. InitialCorruptCheck: compare the store's hash with peers before serving.
        /// CompactHashCheck: see --compact-hash-check-time. LeaseCheckpoint (on by default): leases keep their remaining TTL
        /// through leader changes and restarts. SetMemberLocalAddr: use the address in --initial-advertise-peer-urls as the source
        /// of peer connections.
        "feature-gates" = "" => feature_gates: FeatureGates;
    }
}

group! {
    /// The sockets on which the member accepts connections.
    listeners: ListenerConfig {
        /// Comma-separated URLs to listen on for peer traffic.
        "listen-peer-urls" = "http://localhost:2380" => listen_peer_urls: Vec<Url>;

        /// Comma-separated URLs to listen on for gRPC client traffic. They also serve HTTP unless --listen-client-http-urls is set.
        "listen-client-urls" = "http://localhost:2379" => listen_client_urls: Vec<Url>;

        /// URLs to listen on for HTTP client traffic. If set, --listen-client-urls serves only gRPC.
        "listen-client-http-urls" = "" => listen_client_http_urls: Vec<Url>;

        /// Additional URLs that serve only the metrics and health endpoints.
        "listen-metrics-urls" = "" => listen_metrics_urls: Vec<Url>;

        /// Set SO_REUSEPORT on listeners, so that several processes can bind the same port.
        "socket-reuse-port" = "false" => socket_reuse_port: bool;

        /// Set SO_REUSEADDR on listeners. Reeve always sets it.
        "socket-reuse-address" = "false" => socket_reuse_address: bool;

        /// Minimum interval between keepalive pings from a client.
        "grpc-keepalive-min-time" = "5s" => grpc_keepalive_min_time: Duration;

        /// Idle time after which the server pings a client (0 disables pings).
        "grpc-keepalive-interval" = "2h0m0s" => grpc_keepalive_interval: Duration;

        /// Time to wait for a ping response before closing the connection.
        "grpc-keepalive-timeout" = "20s" => grpc_keepalive_timeout: Duration;
    }
}

group! {
    /// The APIs that clients can use, and the limits of their requests.
    api: ApiConfig {
        /// Maximum number of operations in a transaction.
        "max-txn-ops" = "128" => max_txn_ops: u64;

        /// Maximum size of a client request in bytes.
        "max-request-bytes" = "1572864" => max_request_bytes: u64, value::size;

        /// Maximum number of concurrent streams per client connection (capped at 16384).
        "max-concurrent-streams" = "4294967295" => max_concurrent_streams: u32, value::max_streams;

        /// Serve the v3 API as JSON over HTTP (gRPC gateway).
        "enable-grpc-gateway" = "true" => enable_grpc_gateway: bool;

        /// Serve etcd's v2 API below /v2/ and expire v2 keys. Set it on every member.
        "enable-v2" = "false" => enable_v2: bool;

        /// Mode of the web console at /console/ on the client URLs: 'read' (read-only), 'write' (editing allowed) or 'off'.
        /// Requires --enable-grpc-gateway.
        #[cfg(feature = "full")]
        "console" = "read" => console: reeve_console::Mode;

        /// Only 'off' is valid in this build.
        #[cfg(not(feature = "full"))]
        "console" = "off" => console: String, value::no_console;

        /// Interval between watch progress notifications (0 means 10 minutes).
        "watch-progress-notify-interval" = "0s" => watch_progress_notify_interval: Duration;

        /// Send a progress notification as soon as a client reads the key that is the prefix of its own progress_notify watch. The
        /// Kubernetes API server does this before each consistent read from its cache.
        "watch-progress-on-read" = "true" => watch_progress_on_read: bool;
    }
}

group! {
    /// The member's advertised URLs, the initial members and the rules for membership changes.
    cluster: ClusterConfig {
        /// Peer URLs of this member to advertise to the rest of the cluster.
        "initial-advertise-peer-urls" = "http://localhost:2380" => initial_advertise_peer_urls: Vec<Url>;

        /// Client URLs of this member to advertise to clients.
        "advertise-client-urls" = "http://localhost:2379" => advertise_client_urls: Vec<Url>;

        /// Initial cluster membership for bootstrapping: name=url,...
        "initial-cluster" = "default=http://localhost:2380" => initial_cluster: String;

        /// 'new' to bootstrap a cluster, 'existing' to join one. Ignored once the data directory is initialized.
        "initial-cluster-state" = "new" => initial_cluster_state: ClusterState;

        /// Bootstrap token that distinguishes clusters with the same initial membership.
        "initial-cluster-token" = "etcd-cluster" => initial_cluster_token: String;

        /// Reject membership changes that would cause quorum loss.
        "strict-reconfig-check" = "true" => strict_reconfig_check: bool;

        /// Maximum number of learners in the cluster.
        "max-learners" = "1" => max_learners: u64;
    }
}

group! {
    /// Elections, replication and the length of the Raft log.
    raft: RaftConfig {
        /// Heartbeat interval in milliseconds.
        "heartbeat-interval" = "100" => heartbeat_interval: u64;

        /// Election timeout in milliseconds.
        "election-timeout" = "1000" => election_timeout: u64;

        /// Shorten the first election timeout after startup.
        "initial-election-tick-advance" = "true" => initial_election_tick_advance: bool;

        /// Enable Raft PreVote, so that a partitioned member does not disrupt the cluster when it rejoins.
        "pre-vote" = "true" => pre_vote: bool;

        /// Preference for leadership; lower is preferred. A leader hands over to a voter of a lower rank that is up to date and has
        /// been healthy for 10 s. Set it on members that should lead only if no other can, such as a distant one.
        "leader-rank" = "0" => leader_rank: u32;

        /// With two or three voters, let a follower commit an entry once it and the leader have fsynced it, which saves a round
        /// trip: 'auto' (if the round trip from the leader to every other voter is 0.5 ms or more), 'always' or 'never'.
        "follower-commit" = "auto" => follower_commit: FollowerCommitPolicy;

        /// A value below the default triggers checkpoints that keep the Raft log about this many entries long, plus
        /// --snapshot-catchup-entries. An idle member always writes a checkpoint.
        "snapshot-count" = "10000" => snapshot_count: u64;

        /// Number of Raft entries to keep from before the last checkpoint, so that slow followers can catch up. At most 1 GiB of
        /// entries is kept. If the flag is not set, the number follows the needs of the members.
        "snapshot-catchup-entries" = "100000" => snapshot_catchup_entries: u64;
    }
}

group! {
    /// The size of the store, its history and its disk I/O.
    storage: StorageConfig {
        /// Raise the NOSPACE alarm when the data in use exceeds this size, such as 8GiB (0 means 2 GiB, negative disables the quota).
        "quota-backend-bytes" = "0" => quota_backend_bytes: i64, value::size;

        /// Unit of --auto-compaction-retention: 'periodic' for a duration, 'revision' for a number of revisions.
        "auto-compaction-mode" = "periodic" => auto_compaction_mode: String;

        /// History to retain. In periodic mode, a number of hours or a duration such as 30m; in revision mode, a number of
        /// revisions. 0 disables auto compaction.
        "auto-compaction-retention" = "0" => auto_compaction_retention: String;

        /// Compact the oldest history when the store nears its quota, so that writes do not fail. At least a twentieth of the quota
        /// is kept as history.
        "compact-by-space" = "false" => compact_by_space: bool;

        /// Defragment at startup if that frees at least this many megabytes (0 disables it).
        "bootstrap-defrag-threshold-megabytes" = "0" => bootstrap_defrag_threshold_megabytes: u64;

        /// Compress values of 768 bytes or more that are written through this member. If you disable this flag, values that Reeve
        /// compressed earlier remain readable.
        "compress-values" = "true" => compress_values: bool;

        /// Bytes of dirty pages that trigger a checkpoint. Dirty pages can use up to three times this much memory. 0 means 1/16 of
        /// the memory limit, clamped to between 16 MiB and 1 GiB. The memory limit is the lowest of RAM, the cgroup limit and the
        /// RSS limit (ulimit -m).
        "checkpoint-bytes" = "0" => checkpoint_bytes: u64, value::size;

        /// Disk I/O backend: 'uring' (io_uring), 'threads' (a thread pool; 'epoll' is an alias), or 'auto' (io_uring if available,
        /// otherwise the thread pool).
        "io" = "auto" => io: Io;

        /// If WAL fsyncs stall periodically, as on a volume at its IOPS limit, space out group commits by up to 16 ms and slow down
        /// checkpoints to stay below the limit.
        "detect-iops-limit" = "true" => detect_iops_limit: bool;

        /// Acknowledge writes without fsync. A power failure or kernel crash can lose or corrupt data. For tests only.
        "unsafe-no-fsync" = "false" => unsafe_no_fsync: bool;
    }
}

group! {
    /// The access rules and TLS parameters that are not part of one port's [`TransportSecurity`].
    security: SecurityConfig {
        /// Comma-separated other origins whose web pages may send requests (CORS); * allows all.
        "cors" = "" => cors: BTreeSet<String>, value::origins;

        /// Comma-separated additional host names by which browsers may reach a plaintext port; * allows all.
        "browser-hosts" = "" => browser_hosts: Vec<String>;

        /// Comma-separated host names that all plaintext HTTP clients must use, besides IP addresses and the member's own names; *
        /// allows all.
        "host-whitelist" = "" => host_whitelist: BTreeSet<String>;

        /// Path to a secret that all members share. The peer port refuses callers that lack it.
        "peer-secret-file" = "" => peer_secret_file: PathBuf;

        /// Validity of generated self-signed certificates, in years.
        "self-signed-cert-validity" = "1" => self_signed_cert_validity: u64;

        /// Comma-separated TLS 1.2 cipher suites, named as in Go's crypto/tls.
        "cipher-suites" = "" => cipher_suites: Vec<String>;

        /// Minimum TLS version: TLS1.2 or TLS1.3.
        "tls-min-version" = "TLS1.2" => tls_min_version: String;

        /// Maximum TLS version: TLS1.2 or TLS1.3.
        "tls-max-version" = "" => tls_max_version: String;
    }
}

group! {
    /// Auth tokens and password hashes.
    auth: AuthConfig {
        /// Auth token type: 'simple', or 'jwt' followed by its options.
        "auth-token" = "simple" => auth_token: String;

        /// TTL of simple tokens in seconds, reset on each use.
        "auth-token-ttl" = "300" => auth_token_ttl: u64;

        /// bcrypt cost for hashing passwords, from 4 to 31.
        "bcrypt-cost" = "10" => bcrypt_cost: u32;
    }
}

group! {
    /// How the members of a new cluster find each other without `--initial-cluster`.
    discovery: Discovery {
        /// URL of a directory on a v2 discovery service, used to bootstrap a new cluster.
        "discovery" = "" => url: String;

        /// DNS domain whose SRV records (_etcd-server._tcp, _etcd-server-ssl._tcp) list the initial members.
        "discovery-srv" = "" => srv: String;

        /// Suffix of the SRV service name, as in _etcd-server-SUFFIX._tcp.
        "discovery-srv-name" = "" => srv_name: String;

        /// Token under which the initial members register in the discovery cluster.
        "discovery-token" = "" => token: String;

        /// Comma-separated client endpoints (host:port) of the discovery cluster.
        "discovery-endpoints" = "" => endpoints: Vec<String>, value::sorted_list;

        /// Dial timeout for the discovery cluster.
        "discovery-dial-timeout" = "2s" => dial_timeout: Duration;

        /// Timeout for each request to the discovery cluster.
        "discovery-request-timeout" = "5s" => request_timeout: Duration;

        /// Idle time after which the connection to the discovery cluster is pinged.
        "discovery-keepalive-time" = "2s" => keepalive_time: Duration;

        /// Time to wait for a ping response from the discovery cluster.
        "discovery-keepalive-timeout" = "6s" => keepalive_timeout: Duration;

        /// Connect without TLS to discovery endpoints that have no scheme, unless a certificate or CA is set.
        "discovery-insecure-transport" = "true" => insecure_transport: bool;

        /// Skip TLS verification of the discovery cluster. For testing only.
        "discovery-insecure-skip-tls-verify" = "false" => insecure_skip_tls_verify: bool;

        /// Path to the client certificate for the discovery cluster (PEM).
        "discovery-cert" = "" => cert: PathBuf;

        /// Path to the private key for --discovery-cert (PEM).
        "discovery-key" = "" => key: PathBuf;

        /// Path to the CA bundle used to verify the discovery cluster (defaults to the system's CAs).
        "discovery-cacert" = "" => cacert: PathBuf;

        /// User for the discovery cluster: name or name:password.
        "discovery-user" = "" => user: String;

        /// Password for --discovery-user.
        "discovery-password" = "" => password: String;

        /// Action when discovery fails. 'proxy' is treated as 'exit'.
        "discovery-fallback" = "exit" => fallback: String, value::discovery_fallback;
    }
}

group! {
    /// The detection of corruption, and the recovery from it or from the loss of a quorum.
    recovery: RecoveryConfig {
        /// Interval between corruption checks across members (0 means 5s).
        "corrupt-check-time" = "0s" => corrupt_check_time: Duration;

        /// With the CompactHashCheck feature gate, corruption checks run at this interval or at --corrupt-check-time, whichever is
        /// shorter.
        "compact-hash-check-time" = "1m0s" => compact_hash_check_time: Duration;

        /// If this member's data is corrupt or diverged, rebuild it from the other members, as 'reeve rebuild' does. The old files
        /// are kept. A member repairs itself at most once an hour.
        "self-repair" = "false" => self_repair: bool;

        /// Remove all other members and continue as a one-member cluster. Use only after permanent quorum loss.
        "force-new-cluster" = "false" => force_new_cluster: bool;

        /// When --force-new-cluster takes effect, a positive amount makes the revision jump past all that clients can have seen,
        /// and 0 keeps the revision and the history. By default, it jumps if other voters are removed, or on a copy of the files.
        "force-new-cluster-bump-amount" = "" => bump_amount: Option<u64>, value::bump_amount;

        /// When --force-new-cluster takes effect, raise the revision by exactly this amount, at most 10^15, instead of the jump.
        /// Overrides --force-new-cluster-bump-amount.
        "force-new-cluster-bump-exactly" = "" => exact_bump: Option<u64>, value::bump_amount;
    }
}

group! {
    /// The import of etcd's data.
    migration: MigrationConfig {
        /// If the data directory contains etcd's data, import it. If false, refuse to start on such a directory.
        "import-etcd" = "true" => import_etcd: bool;

        /// Comma-separated cases in which to import etcd's data although Reeve then accepts requests that etcd refused: 'v2-auth',
        /// 'v2-keys', 'enable-v2', 'peer-san', 'pprof', 'tls-keys', 'grpc-gateway', 'http-urls' or 'allowed-names'.
        "accept-wider-access" = "" => accepted_access: BTreeSet<WiderAccess>;
    }
}

group! {
    /// The log's level, format and outputs.
    logging: LoggingConfig {
        /// Log level: debug, info, warn, error, panic or fatal.
        "log-level" = "info" => log_level: Level;

        /// Log format: json or console.
        "log-format" = "json" => log_format: Format;

        /// Comma-separated log targets: stderr, stdout, systemd/journal or file paths. 'default' is stderr.
        "log-outputs" = "default" => log_outputs: Vec<String>, value::sorted_list;

        /// Rotate the log file named in --log-outputs.
        "enable-log-rotation" = "false" => enable_log_rotation: bool;

        /// Log rotation settings: maxsize (MB), maxage (days) and maxbackups (number of files). A maxage or maxbackups of 0 means
        /// no limit.
        "log-rotation-config-json" = r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#
            => log_rotation_config_json: String;

        /// Logger type. 'capnslog' is treated as 'zap'.
        "logger" = "zap" => logger: String;
    }
}

group! {
    /// Metrics, profiles and reports of slow requests.
    monitoring: MonitoringConfig {
        /// Metrics detail: 'basic', or 'extensive' to add gRPC latency histograms.
        "metrics" = "basic" => metrics: String;

        /// Serve CPU profiles at /debug/pprof.
        "enable-pprof" = "false" => enable_pprof: bool;

        /// Log a warning when applying an entry takes longer than this.
        "warning-apply-duration" = "100ms" => warning_apply_duration: Duration;

        /// Log a warning when a unary request takes longer than this.
        "warning-unary-request-duration" = "300ms" => warning_unary_request_duration: Duration;

        /// Log the median and p99 latency of each stage of a put, every 500 puts or 10 s. Only puts that overlap with no other put
        /// are measured, so use a single client.
        "trace-puts" = "false" => trace_puts: bool;
    }
}

group! {
    /// The export of traces to an OpenTelemetry collector.
    distributed_tracing: Tracing {
        /// Send traces to an OpenTelemetry collector.
        "enable-distributed-tracing" = "false" => is_enabled: bool;

        /// Address (host:port) of the OpenTelemetry collector.
        "distributed-tracing-address" = "localhost:4317" => address: String;

        /// Service name reported in traces.
        "distributed-tracing-service-name" = "etcd" => service_name: String;

        /// Instance ID reported in traces.
        "distributed-tracing-instance-id" = "" => instance_id: String;

        /// Number of requests sampled per million.
        "distributed-tracing-sampling-rate" = "0" => sampling_rate: i64;
    }
}
