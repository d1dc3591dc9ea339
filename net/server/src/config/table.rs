//! The table of all flags: name, default, setter and help text.

use super::{
    defaults::{ClusterState, Config, DEFAULT_LOG_ROTATION},
    flags::{Flag, Kind},
    gates,
    number::parse_number,
    retired,
    url::Url,
};
use std::{collections::BTreeSet, path::PathBuf};

/// Splits a comma-separated list.
fn list(value: &str) -> Vec<String> {
    let names = value.split(',').map(str::trim);
    names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

fn parse_cluster_state(config: &mut Config, value: &str) -> Result<(), String> {
    config.initial_cluster_state = match value {
        "new" => ClusterState::New,
        "existing" => ClusterState::Existing,
        _ => return Err("invalid value".to_owned()),
    };
    Ok(())
}

/// A setter for a field whose value comes from a fallible parser.
macro_rules! text {
    ($($field:ident).+, $parse:expr) => {
        Kind::Text(|config, value| {
            config.$($field).+ = $parse(value)?;
            Ok(())
        })
    };
}
macro_rules! number {
    ($($field:ident).+) => {
        Kind::Number(|config, value| {
            config.$($field).+ = parse_number(value)?;
            Ok(())
        })
    };
}
macro_rules! urls {
    ($($field:ident).+, $parse:expr) => {
        Kind::Urls(|config, value| {
            config.$($field).+ = $parse(value)?;
            Ok(())
        })
    };
}
/// A setter for a field that accepts any string.
macro_rules! any {
    ($($field:ident).+, $make:expr) => {
        Kind::Text(|config, value| {
            config.$($field).+ = $make(value);
            Ok(())
        })
    };
}
macro_rules! switch {
    ($($field:ident).+) => {
        Kind::Bool(|config, value| config.$($field).+ = value)
    };
}
macro_rules! time {
    ($($field:ident).+) => {
        Kind::Time(|config, value| config.$($field).+ = value)
    };
}

/// Splits a comma-separated list, then sorts and deduplicates it as etcd does.
fn sorted_list(value: &str) -> Vec<String> {
    if value.is_empty() {
        return Vec::new();
    }
    let mut sorted_list: Vec<String> = value
        .split(',')
        .map(|text| text.trim().to_owned())
        .collect();
    sorted_list.sort();
    sorted_list.dedup();
    sorted_list
}

/// Parses a comma-separated list into a set, in which `*` matches everything.
fn names(value: &str) -> BTreeSet<String> {
    // As in etcd, an empty list has one empty name, and so matches no real name.
    let names = value.split(',').map(|name| name.trim().to_owned());
    names.collect()
}

/// Parses CORS origins: URLs without a path, or `*` for all. The errors are etcd's.
fn origins(value: &str) -> Result<BTreeSet<String>, String> {
    if value == "*" {
        return Ok(names(value));
    }
    let urls = Url::parse_list(value)?;
    Ok(urls.iter().map(Url::to_string).collect())
}

/// Parses `--max-concurrent-streams`, whose errors in etcd differ from those of other numbers.
fn parse_max_streams(value: &str) -> Result<u32, String> {
    parse_number(value).map_err(|reason| {
        let reason = reason.replace("parse error", "invalid syntax");
        format!("strconv.ParseUint: parsing {value:?}: {reason}")
    })
}

/// Several bumps of this size keep the revision below 2^53, up to which JavaScript's numbers are exact.
const MAX_BUMP_AMOUNT: u64 = 10_u64.pow(15);

fn parse_bump_amount(config: &mut Config, value: &str) -> Result<(), String> {
    let is_set = !value.is_empty();
    let amount = is_set.then(|| parse_number(value)).transpose()?;
    if amount > Some(MAX_BUMP_AMOUNT) {
        return Err(format!("must be at most {MAX_BUMP_AMOUNT}"));
    }
    config.settings_mut().bump_amount = amount;
    Ok(())
}

/// The stages of etcd's v2 deprecation.
const V2_DEPRECATION_STAGES: [&str; 5] = [
    "gone",
    "not-yet",
    "write-only",
    "write-only-drop-data",
    "write-only-skip-check",
];

fn parse_v2_deprecation(_: &mut Config, value: &str) -> Result<(), String> {
    match value
        .split(',')
        .find(|stage| !V2_DEPRECATION_STAGES.contains(stage))
    {
        Some(unknown) => Err(format!("invalid value {unknown:?}")),
        None => Ok(()),
    }
}

fn parse_discovery_fallback(config: &mut Config, value: &str) -> Result<(), String> {
    if !["exit", "proxy"].contains(&value) {
        return Err("invalid value".to_owned());
    }
    value.clone_into(&mut config.discovery_fallback);
    Ok(())
}

/// All flags, in the sections of `--help`.
pub(super) const SECTIONS: &[(&str, &[Flag])] = &[
    ("Member", MEMBER),
    ("Clustering", CLUSTERING),
    ("Security", SECURITY),
    ("Authentication", AUTHENTICATION),
    ("Discovery", DISCOVERY),
    ("Unsafe", UNSAFE),
    ("Logging", LOGGING),
    ("Metrics and tracing", OBSERVABILITY),
    ("Features", FEATURES),
    ("Reeve", REEVE),
    (
        "Without effect in Reeve (accepted for compatibility with etcd)",
        WITHOUT_EFFECT,
    ),
    ("Flags of etcd 3.4 to 3.6", retired::FLAGS),
    ("", HIDDEN),
];

#[rustfmt::skip]
const MEMBER: &[Flag] = &[
    Flag::new("name", "default", any!(name, str::to_owned), "Human-readable name of this member."),
    Flag::new("data-dir", "${name}.etcd", any!(data_dir, PathBuf::from), "Path to the data directory."),
    Flag::new("wal-dir", "", any!(wal_dir, PathBuf::from), "Path to a dedicated WAL directory."),
    Flag::new("snapshot-count", "10000", number!(snapshot_count), "A value below the default triggers checkpoints that keep the Raft log about this many entries long, plus --snapshot-catchup-entries. An idle member always writes a checkpoint."),
    Flag::new("snapshot-catchup-entries", "100000", number!(snapshot_catchup_entries), "Number of Raft entries to keep from before the last checkpoint, so that slow followers can catch up. At most 1 GiB of entries is kept. If the flag is not set, entries that no member needs may be released earlier."),
    Flag::new("heartbeat-interval", "100", number!(heartbeat_interval), "Heartbeat interval in milliseconds."),
    Flag::new("election-timeout", "1000", number!(election_timeout), "Election timeout in milliseconds."),
    Flag::new("initial-election-tick-advance", "true", switch!(initial_election_tick_advance), "Shorten the first election timeout after startup."),
    Flag::new("listen-peer-urls", "http://localhost:2380", urls!(listen_peer_urls, Url::parse_list), "Comma-separated URLs to listen on for peer traffic."),
    Flag::new("listen-client-urls", "http://localhost:2379", urls!(listen_client_urls, Url::parse_list), "Comma-separated URLs to listen on for gRPC client traffic. They also serve HTTP unless --listen-client-http-urls is set."),
    Flag::new("listen-client-http-urls", "", urls!(listen_client_http_urls, Url::parse_list), "URLs to listen on for HTTP client traffic. If set, --listen-client-urls serves only gRPC."),
    Flag::new("listen-metrics-urls", "", urls!(listen_metrics_urls, Url::parse_list), "Additional URLs that serve only the metrics and health endpoints."),
    Flag::new("quota-backend-bytes", "0", number!(quota_backend_bytes), "Raise the NOSPACE alarm when the data in use exceeds this many bytes (0 means 2 GiB, negative disables the quota)."),
    Flag::new("max-txn-ops", "128", number!(max_txn_ops), "Maximum number of operations in a transaction."),
    Flag::new("max-request-bytes", "1572864", number!(max_request_bytes), "Maximum size of a client request in bytes."),
    Flag::new("max-concurrent-streams", "4294967295", text!(max_concurrent_streams, parse_max_streams), "Maximum number of concurrent streams per client connection (capped at 16384)."),
    Flag::new("grpc-keepalive-min-time", "5s", time!(grpc_keepalive_min_time), "Minimum interval between keepalive pings from a client."),
    Flag::new("grpc-keepalive-interval", "2h0m0s", time!(grpc_keepalive_interval), "Idle time after which the server pings a client (0 disables pings)."),
    Flag::new("grpc-keepalive-timeout", "20s", time!(grpc_keepalive_timeout), "Time to wait for a ping response before closing the connection."),
    Flag::new("socket-reuse-port", "false", switch!(socket_reuse_port), "Set SO_REUSEPORT on listeners, so that several processes can bind the same port."),
    Flag::new("socket-reuse-address", "false", switch!(socket_reuse_address), "Set SO_REUSEADDR on listeners. Reeve always sets it."),
    Flag::new("memory-mlock", "false", switch!(memory_mlock), "Lock the process's memory to prevent swapping."),
    Flag::new("enable-grpc-gateway", "true", switch!(enable_grpc_gateway), "Serve the v3 API as JSON over HTTP (gRPC gateway)."),
    Flag::new("enable-v2", "false", switch!(enable_v2), "Serve etcd's v2 API below /v2/ and expire v2 keys. Set it on every member."),
    #[cfg(not(feature = "full"))]
    Flag::new("console", "off", Kind::Text(|_, mode| (mode == "off").then_some(()).ok_or_else(|| "the console needs the feature `full` of reeve-net".to_owned())), ""),
    #[cfg(feature = "full")]
    Flag::new("console", "read", text!(console, str::parse), "Mode of the web console at /console/ on the client URLs: 'read' (read-only), 'write' (editing allowed) or 'off'. Requires --enable-grpc-gateway."),
];

#[rustfmt::skip]
const CLUSTERING: &[Flag] = &[
    Flag::new("initial-advertise-peer-urls", "http://localhost:2380", urls!(initial_advertise_peer_urls, Url::parse_list), "Peer URLs of this member to advertise to the rest of the cluster."),
    Flag::new("advertise-client-urls", "http://localhost:2379", urls!(advertise_client_urls, Url::parse_list), "Client URLs of this member to advertise to clients."),
    Flag::new("initial-cluster", "default=http://localhost:2380", any!(initial_cluster, str::to_owned), "Initial cluster membership for bootstrapping: name=url,..."),
    Flag::new("initial-cluster-state", "new", Kind::Text(parse_cluster_state), "'new' to bootstrap a cluster, 'existing' to join one. Ignored once the data directory is initialized."),
    Flag::new("initial-cluster-token", "etcd-cluster", any!(initial_cluster_token, str::to_owned), "Bootstrap token that distinguishes clusters with the same initial membership."),
    Flag::new("strict-reconfig-check", "true", switch!(strict_reconfig_check), "Reject membership changes that would cause quorum loss."),
    Flag::new("pre-vote", "true", switch!(pre_vote), "Enable Raft PreVote, so that a partitioned member does not disrupt the cluster when it rejoins."),
    Flag::new("max-learners", "1", number!(max_learners), "Maximum number of learners in the cluster."),
    Flag::new("auto-compaction-mode", "periodic", any!(auto_compaction_mode, str::to_owned), "Unit of --auto-compaction-retention: 'periodic' for a duration, 'revision' for a number of revisions."),
    Flag::new("auto-compaction-retention", "0", any!(auto_compaction_retention, str::to_owned), "History to retain. In periodic mode, a number of hours or a duration such as 30m; in revision mode, a number of revisions. 0 disables auto compaction."),
];

#[rustfmt::skip]
const SECURITY: &[Flag] = &[
    Flag::new("cert-file", "", any!(client_transport_security.cert_file, PathBuf::from), "Path to the TLS server certificate for client connections (PEM)."),
    Flag::new("key-file", "", any!(client_transport_security.key_file, PathBuf::from), "Path to the private key for --cert-file (PEM)."),
    Flag::new("client-cert-file", "", any!(client_transport_security.client_cert_file, PathBuf::from), "Path to the client certificate that 'reeve rebuild' presents to the other members' client ports (defaults to --cert-file)."),
    Flag::new("client-key-file", "", any!(client_transport_security.client_key_file, PathBuf::from), "Path to the private key for --client-cert-file."),
    Flag::new("client-cert-auth", "false", switch!(client_transport_security.client_cert_auth), "Require clients to present a certificate signed by a CA in --trusted-ca-file."),
    Flag::new("trusted-ca-file", "", any!(client_transport_security.trusted_ca_file, PathBuf::from), "Path to the CA bundle used to verify client certificates."),
    Flag::new("client-crl-file", "", any!(client_transport_security.revocation_list_file, PathBuf::from), "Path to the client certificate revocation list (CRL), in PEM or DER."),
    Flag::new("client-cert-allowed-hostname", "", any!(client_transport_security.allowed_hostnames, list), "Comma-separated host names; a client certificate must be valid for one of them."),
    Flag::new("auto-tls", "false", switch!(client_transport_security.auto_tls), "Use a generated self-signed certificate for client connections, unless --cert-file is set."),
    Flag::new("allow-plaintext", "false", switch!(client_transport_security.allow_plaintext), "Start although clients can bypass the required certificates through an http URL."),
    Flag::new("cors", "", text!(cors, origins), "Comma-separated other origins whose web pages may send requests (CORS); * allows all."),
    Flag::new("host-whitelist", "", any!(host_whitelist, names), "Comma-separated host names that plain HTTP accepts besides IP addresses and the member's own names; * allows all. If unset, only browsers are checked."),
    Flag::new("peer-cert-file", "", any!(peer_transport_security.cert_file, PathBuf::from), "Path to the TLS certificate for peer connections (PEM)."),
    Flag::new("peer-key-file", "", any!(peer_transport_security.key_file, PathBuf::from), "Path to the private key for --peer-cert-file (PEM)."),
    Flag::new("peer-client-cert-auth", "false", switch!(peer_transport_security.client_cert_auth), "Require peers to present a certificate signed by a CA in --peer-trusted-ca-file."),
    Flag::new("peer-client-cert-file", "", any!(peer_transport_security.client_cert_file, PathBuf::from), "Path to the certificate for outgoing peer connections (defaults to --peer-cert-file)."),
    Flag::new("peer-client-key-file", "", any!(peer_transport_security.client_key_file, PathBuf::from), "Path to the private key for --peer-client-cert-file."),
    Flag::new("peer-trusted-ca-file", "", any!(peer_transport_security.trusted_ca_file, PathBuf::from), "Path to the CA bundle used to verify peer certificates. Implies --peer-client-cert-auth."),
    Flag::new("peer-cert-allowed-cn", "", any!(peer_transport_security.allowed_names, list), "Comma-separated common names (CN) allowed in peer certificates."),
    Flag::new("peer-cert-allowed-hostname", "", any!(peer_transport_security.allowed_hostnames, list), "Comma-separated host names; a peer certificate must be valid for one of them."),
    Flag::new("peer-auto-tls", "false", switch!(peer_transport_security.auto_tls), "Use a generated self-signed certificate for peer connections, unless --peer-cert-file is set. Peers are not authenticated."),
    Flag::new("peer-allow-plaintext", "false", switch!(peer_transport_security.allow_plaintext), "Start although peers can bypass the required certificates through an http URL, as during a move to TLS."),
    Flag::new("peer-secret-file", "", any!(peer_secret_file, PathBuf::from), "Path to a secret that all members share. The peer port refuses callers that lack it."),
    Flag::new("self-signed-cert-validity", "1", number!(self_signed_cert_validity), "Validity of generated self-signed certificates, in years."),
    Flag::new("peer-crl-file", "", any!(peer_transport_security.revocation_list_file, PathBuf::from), "Path to the peer certificate revocation list (CRL), in PEM or DER."),
    Flag::new("peer-skip-client-san-verification", "false", switch!(peer_transport_security.skip_client_address_check), "Do not check a connecting peer's address against the SANs in its certificate."),
    Flag::new("cipher-suites", "", any!(cipher_suites, list), "Comma-separated TLS 1.2 cipher suites, named as in Go's crypto/tls."),
    Flag::new("tls-min-version", "TLS1.2", any!(tls_min_version, str::to_owned), "Minimum TLS version: TLS1.2 or TLS1.3."),
    Flag::new("tls-max-version", "", any!(tls_max_version, str::to_owned), "Maximum TLS version: TLS1.2 or TLS1.3."),
];

#[rustfmt::skip]
const DISCOVERY: &[Flag] = &[
    Flag::new("discovery", "", any!(discovery.url, str::to_owned), "URL of a directory on a v2 discovery service, used to bootstrap a new cluster."),
    Flag::new("discovery-srv", "", any!(discovery_srv, str::to_owned), "DNS domain whose SRV records (_etcd-server._tcp, _etcd-server-ssl._tcp) list the initial members."),
    Flag::new("discovery-srv-name", "", any!(discovery_srv_name, str::to_owned), "Suffix of the SRV service name, as in _etcd-server-SUFFIX._tcp."),
    Flag::new("discovery-token", "", any!(discovery.token, str::to_owned), "Token under which the initial members register in the discovery cluster."),
    Flag::new("discovery-endpoints", "", any!(discovery.endpoints, sorted_list), "Comma-separated client endpoints (host:port) of the discovery cluster."),
    Flag::new("discovery-dial-timeout", "2s", time!(discovery.dial_timeout), "Dial timeout for the discovery cluster."),
    Flag::new("discovery-request-timeout", "5s", time!(discovery.request_timeout), "Timeout for each request to the discovery cluster."),
    Flag::new("discovery-keepalive-time", "2s", time!(discovery.keepalive_time), "Idle time after which the connection to the discovery cluster is pinged."),
    Flag::new("discovery-keepalive-timeout", "6s", time!(discovery.keepalive_timeout), "Time to wait for a ping response from the discovery cluster."),
    Flag::new("discovery-insecure-transport", "true", switch!(discovery.insecure_transport), "Connect without TLS to discovery endpoints that have no scheme, unless a certificate or CA is set."),
    Flag::new("discovery-insecure-skip-tls-verify", "false", switch!(discovery.insecure_skip_tls_verify), "Skip TLS verification of the discovery cluster. For testing only."),
    Flag::new("discovery-cert", "", any!(discovery.cert, PathBuf::from), "Path to the client certificate for the discovery cluster (PEM)."),
    Flag::new("discovery-key", "", any!(discovery.key, PathBuf::from), "Path to the private key for --discovery-cert (PEM)."),
    Flag::new("discovery-cacert", "", any!(discovery.cacert, PathBuf::from), "Path to the CA bundle used to verify the discovery cluster (defaults to the system's CAs)."),
    Flag::new("discovery-user", "", any!(discovery.user, str::to_owned), "User for the discovery cluster: name or name:password."),
    Flag::new("discovery-password", "", any!(discovery.password, str::to_owned), "Password for --discovery-user."),
    Flag::new("discovery-fallback", "exit", Kind::Text(parse_discovery_fallback), "Action when discovery fails. 'proxy' is treated as 'exit'."),
];

#[rustfmt::skip]
const AUTHENTICATION: &[Flag] = &[
    Flag::new("auth-token", "simple", any!(auth_token, str::to_owned), "Auth token type: 'simple', or 'jwt' followed by its options."),
    Flag::new("auth-token-ttl", "300", number!(auth_token_ttl), "TTL of simple tokens in seconds, reset on each use."),
    Flag::new("bcrypt-cost", "10", number!(bcrypt_cost), "bcrypt cost for hashing passwords, from 4 to 31."),
];

#[rustfmt::skip]
const UNSAFE: &[Flag] = &[
    Flag::new("unsafe-no-fsync", "false", switch!(unsafe_no_fsync), "Acknowledge writes without fsync. A power failure or kernel crash can lose or corrupt data. For tests only."),
    Flag::new("force-new-cluster", "false", switch!(force_new_cluster), "Remove all other members and continue as a one-member cluster. Use only after permanent quorum loss."),
];

#[rustfmt::skip]
const LOGGING: &[Flag] = &[
    Flag::new("log-level", "info", text!(log_level, str::parse), "Log level: debug, info, warn, error, panic or fatal."),
    Flag::new("log-format", "json", text!(log_format, str::parse), "Log format: json or console."),
    Flag::new("log-outputs", "default", any!(log_outputs, sorted_list), "Comma-separated log targets: stderr, stdout, systemd/journal or file paths. 'default' is stderr."),
    Flag::new("enable-log-rotation", "false", switch!(enable_log_rotation), "Rotate the log file named in --log-outputs."),
    Flag::new("log-rotation-config-json", DEFAULT_LOG_ROTATION, any!(log_rotation_config_json, str::to_owned), "Log rotation settings: maxsize (MB), maxage (days) and maxbackups (number of files). A maxage or maxbackups of 0 means no limit."),
    Flag::new("logger", "zap", any!(logger, str::to_owned), "Logger type. 'capnslog' is treated as 'zap'."),
];

#[rustfmt::skip]
const OBSERVABILITY: &[Flag] = &[
    Flag::new("metrics", "basic", any!(metrics, str::to_owned), "Metrics detail: 'basic', or 'extensive' to add gRPC latency histograms."),
    Flag::new("enable-pprof", "false", switch!(enable_pprof), "Serve CPU profiles at /debug/pprof."),
    Flag::new("warning-apply-duration", "100ms", time!(warning_apply_duration), "Log a warning when applying an entry takes longer than this."),
    Flag::new("warning-unary-request-duration", "300ms", time!(warning_unary_request_duration), "Log a warning when a unary request takes longer than this."),
    Flag::new("enable-distributed-tracing", "false", switch!(distributed_tracing.is_enabled), "Send traces to an OpenTelemetry collector."),
    Flag::new("distributed-tracing-address", "localhost:4317", any!(distributed_tracing.address, str::to_owned), "Address (host:port) of the OpenTelemetry collector."),
    Flag::new("distributed-tracing-service-name", "etcd", any!(distributed_tracing.service_name, str::to_owned), "Service name reported in traces."),
    Flag::new("distributed-tracing-instance-id", "", any!(distributed_tracing.instance_id, str::to_owned), "Instance ID reported in traces."),
    Flag::new("distributed-tracing-sampling-rate", "0", number!(distributed_tracing.sampling_rate), "Number of requests sampled per million."),
];

#[rustfmt::skip]
const FEATURES: &[Flag] = &[
    Flag::new("corrupt-check-time", "0s", time!(corrupt_check_time), "Interval between corruption checks across members (0 means 5s)."),
    Flag::new("compact-hash-check-time", "1m0s", time!(compact_hash_check_time), "With the CompactHashCheck feature gate, corruption checks run at this interval or at --corrupt-check-time, whichever is shorter."),
    Flag::new("feature-gates", "", Kind::Text(|config, value| gates::set(&mut config.feature_gates, value)), "Comma-separated name=true|false pairs. InitialCorruptCheck: compare the store's hash with peers before serving. CompactHashCheck: see --compact-hash-check-time. LeaseCheckpoint (on by default): leases keep their remaining TTL through leader changes and restarts. SetMemberLocalAddr: use the address in --initial-advertise-peer-urls as the source of peer connections."),
    Flag::new("watch-progress-notify-interval", "0s", time!(watch_progress_notify_interval), "Interval between watch progress notifications (0 means 10 minutes)."),
    Flag::new("bootstrap-defrag-threshold-megabytes", "0", number!(bootstrap_defrag_threshold_megabytes), "Defragment at startup if that frees at least this many megabytes (0 disables it)."),
];

#[rustfmt::skip]
const REEVE: &[Flag] = &[
    Flag::new("reactors", "0", number!(reactors), "Number of reactor (event loop) threads. 0 means one per core, plus one on two or three cores, but at most max(2, memory / 64 MiB)."),
    Flag::new("io", "auto", text!(io, str::parse), "Disk I/O backend: 'uring' (io_uring), 'threads' (a thread pool; 'epoll' is an alias), or 'auto' (io_uring if available, otherwise the thread pool)."),
    Flag::new("leader-rank", "0", number!(feature_gates.settings.leader_rank), "Preference for leadership; lower is preferred. A leader hands over to a voter of a lower rank that is up to date and has been healthy for 10 s. Set it on members that should lead only if no other can, such as a distant one."),
    Flag::new("self-repair", "false", Kind::Bool(|config, value| config.settings_mut().self_repair = value), "If this member's data is corrupt or diverged, rebuild it from the other members, as 'reeve rebuild' does. The old files are kept. A member repairs itself at most once an hour."),
    Flag::new("force-new-cluster-bump-amount", "", Kind::Number(parse_bump_amount), "When --force-new-cluster takes effect, raise the revision by exactly this amount, at most 10^15. 0 keeps the revision and the history. By default, the revision jumps past all that clients can have seen if other voters are removed."),
    Flag::new("import-etcd", "true", switch!(import_etcd), "If the data directory contains etcd's data, import it. If false, refuse to start on such a directory."),
    Flag::new("accept-wider-access", "", text!(feature_gates.settings.accepted_access, reeve_import::access::WiderAccess::parse_list), "Comma-separated cases in which to import etcd's data although Reeve then accepts requests that etcd refused: 'v2-auth', 'v2-keys', 'enable-v2', 'peer-san', 'pprof', 'tls-keys', 'grpc-gateway', 'http-urls' or 'allowed-names'."),
    Flag::new("trace-puts", "false", switch!(trace_puts), "Log the median and p99 latency of each stage of a put, every 500 puts or 10 s. Only puts that overlap with no other put are measured, so use a single client."),
    Flag::new("watch-progress-on-read", "true", Kind::Bool(|config, value| config.settings_mut().watch_progress_on_read = value), "Send a progress notification as soon as a client reads the key that is the prefix of its own progress_notify watch. The Kubernetes API server does this before each consistent read from its cache."),
    Flag::new("detect-iops-limit", "true", Kind::Bool(|config, value| config.settings_mut().detect_iops_limit = value), "If WAL fsyncs stall periodically, as on a volume at its IOPS limit, space out group commits by up to 16 ms and slow down checkpoints to stay below the limit."),
    Flag::new("follower-commit", "auto", text!(feature_gates.settings.follower_commit, str::parse), "With two or three voters, let a follower commit an entry once it and the leader have fsynced it, which saves a round trip: 'auto' (if the round trip from the leader to every other voter is 0.5 ms or more), 'always' or 'never'."),
    Flag::new("compress-values", "true", switch!(compress_values), "Compress values of 768 bytes or more that are written through this member. If you disable this flag, values that Reeve compressed earlier remain readable."),
    Flag::new("checkpoint-bytes", "0", number!(checkpoint_bytes), "Bytes of dirty pages that trigger a checkpoint. Dirty pages can use up to three times this much memory. 0 means 1/16 of the memory limit, clamped to between 16 MiB and 1 GiB. The memory limit is the lowest of RAM, the cgroup limit and the RSS limit (ulimit -m)."),
];

const fn ignored(name: &'static str) -> Flag {
    Flag::new(name, "", Kind::Ignored, "")
}

/// Flags that are accepted only for compatibility. `without_effect` says why each has no effect.
#[rustfmt::skip]
const WITHOUT_EFFECT: &[Flag] = &[
    Flag::new("backend-batch-interval", "0s", Kind::Time(|_, _| {}), "Maximum time between bbolt commits."),
    Flag::new("backend-batch-limit", "0", Kind::Number(unused_number), "Maximum operations between bbolt commits."),
    Flag::new("backend-bbolt-freelist-type", "", Kind::Text(|_, _| Ok(())), "bbolt freelist type."),
    Flag::new("compaction-batch-limit", "0", Kind::Number(unused_number), "Maximum revisions removed per compaction batch."),
    Flag::new("compaction-sleep-interval", "0s", Kind::Time(|_, _| {}), "Pause between compaction batches."),
    Flag::new("downgrade-check-time", "5s", Kind::Time(|_, _| {}), "Interval between downgrade status checks."),
    Flag::new("max-snapshots", "5", Kind::Number(unused_count), "Maximum number of snapshot files to retain."),
    Flag::new("max-wals", "5", Kind::Number(unused_count), "Maximum number of WAL files to retain."),
    Flag::new("raft-read-timeout", "5s", Kind::Time(|_, _| {}), "Read timeout on peer connections."),
    Flag::new("raft-write-timeout", "5s", Kind::Time(|_, _| {}), "Write timeout on peer connections."),
    Flag::new("v2-deprecation", "write-only", Kind::Text(parse_v2_deprecation), "Deprecation stage of the v2 store."),
];

fn unused_number(_: &mut Config, value: &str) -> Result<(), String> {
    parse_number::<i64>(value).map(drop)
}

fn unused_count(_: &mut Config, value: &str) -> Result<(), String> {
    parse_number::<u64>(value).map(drop)
}

const HIDDEN: &[Flag] = &[
    Flag::new("config-file", "", Kind::Special, ""),
    Flag::new("version", "false", Kind::Special, ""),
    ignored("cluster-active-size"),
    ignored("cluster-remove-delay"),
    ignored("cluster-sync-interval"),
    ignored("config"),
    ignored("force"),
    ignored("max-result-buffer"),
    ignored("max-retry-attempts"),
    ignored("peer-election-timeout"),
    ignored("peer-heartbeat-interval"),
    ignored("retry-interval"),
    ignored("snapshot"),
    ignored("test.coverprofile"),
    ignored("test.outputdir"),
    ignored("v"),
    ignored("vv"),
];
