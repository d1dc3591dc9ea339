//! The one table of flags: name, default, what it sets, and help.

use super::{
    defaults::{ClusterState, Config, DEFAULT_LOG_ROTATION},
    flags::{Flag, Kind},
    gates,
    number::parse_number,
    url::Url,
};
use std::{collections::BTreeSet, path::PathBuf};

/// Names with commas.
fn list(value: &str) -> Vec<String> {
    let names = value.split(',').map(str::trim);
    names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

fn state(config: &mut Config, value: &str) -> Result<(), String> {
    config.initial_cluster_state = match value {
        "new" => ClusterState::New,
        "existing" => ClusterState::Existing,
        _ => return Err("invalid value".to_owned()),
    };
    Ok(())
}

/// A setter for a field whose value is made by a function that may refuse the text.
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
/// A setter for a field that takes any text.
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
        Kind::Switch(|config, value| config.$($field).+ = value)
    };
}
macro_rules! time {
    ($($field:ident).+) => {
        Kind::Time(|config, value| config.$($field).+ = value)
    };
}

/// Texts with commas between them, each once and in order, as etcd takes them.
fn texts(value: &str) -> Vec<String> {
    if value.is_empty() {
        return Vec::new();
    }
    let mut texts: Vec<String> = value
        .split(',')
        .map(|text| text.trim().to_owned())
        .collect();
    texts.sort();
    texts.dedup();
    texts
}

/// The same, where `*` stands for all.
fn names(value: &str) -> BTreeSet<String> {
    texts(value).into_iter().collect()
}

/// Origins: URLs without a path, or `*` for all. The errors are etcd's texts.
fn origins(value: &str) -> Result<BTreeSet<String>, String> {
    if value == "*" {
        return Ok(names(value));
    }
    let urls = Url::parse_list(value)?;
    Ok(urls.iter().map(Url::to_string).collect())
}

/// A number whose errors have other texts than those of other numbers.
fn streams(value: &str) -> Result<u32, String> {
    parse_number(value).map_err(|reason| {
        let reason = reason.replace("parse error", "invalid syntax");
        format!("strconv.ParseUint: parsing {value:?}: {reason}")
    })
}

/// The stages of the deprecation of etcd's API v2.
const STAGES: [&str; 4] = [
    "gone",
    "write-only",
    "write-only-drop-data",
    "write-only-skip-check",
];

fn stage(_: &mut Config, value: &str) -> Result<(), String> {
    match value.split(',').find(|stage| !STAGES.contains(stage)) {
        Some(unknown) => Err(format!("invalid value {unknown:?}")),
        None => Ok(()),
    }
}

fn fallback(config: &mut Config, value: &str) -> Result<(), String> {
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
    ("Authorization", AUTHORIZATION),
    ("Discovery", DISCOVERY),
    ("Unsafe", UNSAFE),
    ("Logging", LOGGING),
    ("Metrics and traces", OBSERVATION),
    ("Features", FEATURES),
    ("Reeve", REEVE),
    (
        "Without effect in Reeve, accepted for the sake of etcd's settings",
        WITHOUT_EFFECT,
    ),
    ("", HIDDEN),
];

#[rustfmt::skip]
const MEMBER: &[Flag] = &[
    Flag::new("name", "default", any!(name, str::to_owned), "Human-readable name of this member."),
    Flag::new("data-dir", "${name}.etcd", any!(data_dir, PathBuf::from), "Path to the data directory."),
    Flag::new("wal-dir", "", any!(wal_dir, PathBuf::from), "Path to a WAL directory of its own."),
    Flag::new("snapshot-count", "10000", number!(snapshot_count), "Number of entries after which a checkpoint is made at the next quiet moment."),
    Flag::new("snapshot-catchup-entries", "100000", number!(snapshot_catchup_entries), "Number of entries kept behind a checkpoint for slow members, unless they take more than 1 GiB."),
    Flag::new("heartbeat-interval", "100", number!(heartbeat_interval), "Time in milliseconds between heartbeats."),
    Flag::new("election-timeout", "1000", number!(election_timeout), "Time in milliseconds without a leader until an election."),
    Flag::new("initial-election-tick-advance", "true", switch!(initial_election_tick_advance), "Whether the first election after a start comes early."),
    Flag::new("listen-peer-urls", "http://localhost:2380", urls!(listen_peer_urls, Url::parse_list), "URLs to listen on for other members."),
    Flag::new("listen-client-urls", "http://localhost:2379", urls!(listen_client_urls, Url::parse_list), "URLs to listen on for clients: gRPC, and HTTP unless that has URLs of its own."),
    Flag::new("listen-client-http-urls", "", urls!(listen_client_http_urls, Url::parse_list), "URLs to listen on for HTTP alone; --listen-client-urls then serves gRPC alone."),
    Flag::new("listen-metrics-urls", "", urls!(listen_metrics_urls, Url::parse_list), "URLs to listen on for metrics and health alone."),
    Flag::new("quota-backend-bytes", "0", number!(quota_backend_bytes), "Size of the data in bytes at which the space alarm is raised; 0 for 2 GiB, negative for none."),
    Flag::new("max-txn-ops", "128", number!(max_txn_ops), "Operations that a transaction may have."),
    Flag::new("max-request-bytes", "1572864", number!(max_request_bytes), "Size of the largest request in bytes."),
    Flag::new("max-concurrent-streams", "4294967295", text!(max_concurrent_streams, streams), "Calls that a connection may have open at once; never more than 16384."),
    Flag::new("grpc-keepalive-min-time", "5s", time!(grpc_keepalive_min_time), "Least time between two pings of a client."),
    Flag::new("grpc-keepalive-interval", "2h0m0s", time!(grpc_keepalive_interval), "Silence after which the server pings a client; 0 for never."),
    Flag::new("grpc-keepalive-timeout", "20s", time!(grpc_keepalive_timeout), "Time for a client to answer a ping."),
    Flag::new("socket-reuse-port", "false", switch!(socket_reuse_port), "Listen with SO_REUSEPORT, so that several servers can share a port."),
    Flag::new("socket-reuse-address", "false", switch!(socket_reuse_address), "Listen with SO_REUSEADDR. Reeve always does."),
    Flag::new("memory-mlock", "false", switch!(memory_mlock), "Keep the process's memory from being swapped out."),
    Flag::new("enable-grpc-gateway", "true", switch!(enable_grpc_gateway), "Serve the API as JSON over HTTP, too."),
];

#[rustfmt::skip]
const CLUSTERING: &[Flag] = &[
    Flag::new("initial-advertise-peer-urls", "http://localhost:2380", urls!(initial_advertise_peer_urls, Url::parse_list), "URLs under which other members reach this one."),
    Flag::new("advertise-client-urls", "http://localhost:2379", urls!(advertise_client_urls, Url::parse_list), "URLs under which clients reach this member."),
    Flag::new("initial-cluster", "default=http://localhost:2380", any!(initial_cluster, str::to_owned), "Members of a new cluster: name=url,..."),
    Flag::new("initial-cluster-state", "new", Kind::Text(state), "'new' to make a cluster, 'existing' to join one. Ignored once the data directory is filled."),
    Flag::new("initial-cluster-token", "etcd-cluster", any!(initial_cluster_token, str::to_owned), "Keeps clusters of equal members apart."),
    Flag::new("strict-reconfig-check", "true", switch!(strict_reconfig_check), "Refuse membership changes that would lose the quorum."),
    Flag::new("pre-vote", "true", switch!(pre_vote), "Ask before standing for election, so that a member that was cut off does not disturb."),
    Flag::new("max-learners", "1", number!(max_learners), "Learners that the cluster may have."),
    Flag::new("auto-compaction-mode", "periodic", any!(auto_compaction_mode, str::to_owned), "How to read --auto-compaction-retention: 'periodic' for a time, 'revision' for a number of revisions."),
    Flag::new("auto-compaction-retention", "0", any!(auto_compaction_retention, str::to_owned), "Compact what is older: hours, a duration such as 30m, or revisions; 0 for never."),
];

#[rustfmt::skip]
const SECURITY: &[Flag] = &[
    Flag::new("cert-file", "", any!(client_transport_security.cert_file, PathBuf::from), "Certificate that this member shows to clients, in PEM."),
    Flag::new("key-file", "", any!(client_transport_security.key_file, PathBuf::from), "Private key of --cert-file, in PEM."),
    Flag::new("client-cert-auth", "false", switch!(client_transport_security.client_cert_auth), "Take connections only from clients with a certificate that --trusted-ca-file vouches for."),
    Flag::new("trusted-ca-file", "", any!(client_transport_security.trusted_ca_file, PathBuf::from), "Authorities whose certificates clients may show."),
    Flag::new("client-crl-file", "", any!(client_transport_security.revocation_list_file, PathBuf::from), "Certificates that are taken from no client any more, in PEM or DER."),
    Flag::new("client-cert-allowed-hostname", "", any!(client_transport_security.allowed_hostnames, list), "Host names, with commas, one of which certificates of clients have to be valid for."),
    Flag::new("auto-tls", "false", switch!(client_transport_security.auto_tls), "Encrypt for clients with a certificate of this member's own making, which nobody checks, unless --cert-file is given."),
    Flag::new("cors", "*", text!(cors, origins), "Origins, with commas, whose pages may ask from a browser; * for all."),
    Flag::new("host-whitelist", "*", any!(host_whitelist, names), "Names, with commas, under which this member may be asked over plain HTTP; * for all."),
    Flag::new("peer-cert-file", "", any!(peer_transport_security.cert_file, PathBuf::from), "Certificate that this member shows to other members, in PEM."),
    Flag::new("peer-key-file", "", any!(peer_transport_security.key_file, PathBuf::from), "Private key of --peer-cert-file, in PEM."),
    Flag::new("peer-client-cert-auth", "false", switch!(peer_transport_security.client_cert_auth), "Take connections only from members with a certificate that --peer-trusted-ca-file vouches for."),
    Flag::new("peer-client-cert-file", "", any!(peer_transport_security.client_cert_file, PathBuf::from), "Certificate that this member shows when it dials, if not --peer-cert-file."),
    Flag::new("peer-client-key-file", "", any!(peer_transport_security.client_key_file, PathBuf::from), "Private key of --peer-client-cert-file."),
    Flag::new("peer-trusted-ca-file", "", any!(peer_transport_security.trusted_ca_file, PathBuf::from), "Authorities whose certificates other members may show; also asks for certificates, as --peer-client-cert-auth."),
    Flag::new("peer-cert-allowed-cn", "", any!(peer_transport_security.allowed_names, list), "Common names, with commas, that certificates of other members may have."),
    Flag::new("peer-cert-allowed-hostname", "", any!(peer_transport_security.allowed_hostnames, list), "Host names, with commas, one of which certificates of other members have to be valid for."),
    Flag::new("peer-auto-tls", "false", switch!(peer_transport_security.auto_tls), "Encrypt with a certificate of this member's own making, which nobody checks, unless --peer-cert-file is given."),
    Flag::new("self-signed-cert-validity", "1", number!(self_signed_cert_validity), "Years for which such a certificate is valid."),
    Flag::new("peer-crl-file", "", any!(peer_transport_security.revocation_list_file, PathBuf::from), "Certificates that are taken from nobody any more: a list of the authority, in PEM or DER."),
    Flag::new("peer-skip-client-san-verification", "false", switch!(peer_transport_security.skip_client_address_check), "Do not compare the address of a member that dials with those in its certificate."),
    Flag::new("cipher-suites", "", any!(cipher_suites, list), "Cipher suites of TLS 1.2, with commas, by Go's names."),
    Flag::new("tls-min-version", "TLS1.2", any!(tls_min_version, str::to_owned), "Oldest version of TLS: TLS1.2 or TLS1.3."),
    Flag::new("tls-max-version", "", any!(tls_max_version, str::to_owned), "Newest version of TLS: TLS1.2 or TLS1.3."),
];

#[rustfmt::skip]
const DISCOVERY: &[Flag] = &[
    Flag::new("discovery-srv", "", any!(discovery_srv, str::to_owned), "DNS domain whose SRV records (_etcd-server._tcp, _etcd-server-ssl._tcp) name the members of a new cluster."),
    Flag::new("discovery-srv-name", "", any!(discovery_srv_name, str::to_owned), "What follows _etcd-server or _etcd-server-ssl in the names of these records, behind a hyphen."),
    Flag::new("discovery-token", "", any!(discovery.token, str::to_owned), "Name of the cluster that is to begin, under which its members find each other in the cluster at --discovery-endpoints."),
    Flag::new("discovery-endpoints", "", any!(discovery.endpoints, texts), "Where clients reach the cluster through which the members find each other: host:port,..."),
    Flag::new("discovery-dial-timeout", "2s", time!(discovery.dial_timeout), "Time to connect to an endpoint of it."),
    Flag::new("discovery-request-timeout", "5s", time!(discovery.request_timeout), "Time for one request to it."),
    Flag::new("discovery-keepalive-time", "2s", time!(discovery.keepalive_time), "Silence after which the connection to it is checked."),
    Flag::new("discovery-keepalive-timeout", "6s", time!(discovery.keepalive_timeout), "Time for it to answer such a check."),
    Flag::new("discovery-insecure-transport", "true", switch!(discovery.insecure_transport), "Endpoints without http:// or https:// are not reached by TLS, unless there is a certificate or an authority for it."),
    Flag::new("discovery-insecure-skip-tls-verify", "false", switch!(discovery.insecure_skip_tls_verify), "Believe whatever certificate it shows. Only for tests."),
    Flag::new("discovery-cert", "", any!(discovery.cert, PathBuf::from), "Certificate to show to it, in PEM."),
    Flag::new("discovery-key", "", any!(discovery.key, PathBuf::from), "Private key of --discovery-cert, in PEM."),
    Flag::new("discovery-cacert", "", any!(discovery.cacert, PathBuf::from), "Authorities that vouch for it, in PEM; those of the system if not given."),
    Flag::new("discovery-user", "", any!(discovery.user, str::to_owned), "User to log in as there: name or name:password."),
    Flag::new("discovery-password", "", any!(discovery.password, str::to_owned), "Password of that user."),
    Flag::new("discovery-fallback", "exit", Kind::Text(fallback), "What to do when it fails; 'exit' is all there is."),
];

#[rustfmt::skip]
const AUTHORIZATION: &[Flag] = &[
    Flag::new("auth-token", "simple", any!(auth_token, str::to_owned), "Kind of the tokens that users get: simple, or jwt with its options."),
    Flag::new("auth-token-ttl", "300", number!(auth_token_ttl), "Seconds for which a simple token is valid after its last use."),
    Flag::new("bcrypt-cost", "10", number!(bcrypt_cost), "Cost of hashing a password, from 4 to 31."),
];

#[rustfmt::skip]
const UNSAFE: &[Flag] = &[
    Flag::new("unsafe-no-fsync", "false", switch!(unsafe_no_fsync), "Acknowledge writes without fsync. A power failure or kernel crash can lose or corrupt data. For tests only."),
    Flag::new("force-new-cluster", "false", switch!(force_new_cluster), "Take all other members out of the cluster, whose quorum is lost for ever: this one goes on alone with its data."),
];

#[rustfmt::skip]
const LOGGING: &[Flag] = &[
    Flag::new("log-level", "info", text!(log_level, str::parse), "debug, info, warn, error, panic or fatal."),
    Flag::new("log-format", "json", text!(log_format, str::parse), "json or console."),
    Flag::new("log-outputs", "default", any!(log_outputs, texts), "Where the log goes, with commas: stderr, stdout, systemd/journal, or files; 'default' is stderr."),
    Flag::new("enable-log-rotation", "false", switch!(enable_log_rotation), "Begin a new file when the one of --log-outputs is full."),
    Flag::new("log-rotation-config-json", DEFAULT_LOG_ROTATION, any!(log_rotation_config_json, str::to_owned), "When a file is full (maxsize, in MB), and what is kept of the old ones (maxage in days, maxbackups; 0 for all)."),
    Flag::new("logger", "zap", any!(logger, str::to_owned), "'zap' is all there is: the form of the lines."),
];

#[rustfmt::skip]
const OBSERVATION: &[Flag] = &[
    Flag::new("metrics", "basic", any!(metrics, str::to_owned), "'extensive' for histograms of the calls as well."),
    Flag::new("enable-pprof", "false", switch!(enable_pprof), "Serve profiles below /debug/pprof."),
    Flag::new("warning-apply-duration", "100ms", time!(warning_apply_duration), "Applying an entry is logged if it takes longer."),
    Flag::new("warning-unary-request-duration", "300ms", time!(warning_unary_request_duration), "A request is logged if it takes longer."),
    Flag::new("enable-distributed-tracing", "false", switch!(distributed_tracing.is_enabled), "Send traces to an OpenTelemetry collector."),
    Flag::new("distributed-tracing-address", "localhost:4317", any!(distributed_tracing.address, str::to_owned), "Host and port of the collector."),
    Flag::new("distributed-tracing-service-name", "etcd", any!(distributed_tracing.service_name, str::to_owned), "Name of the service there."),
    Flag::new("distributed-tracing-instance-id", "", any!(distributed_tracing.instance_id, str::to_owned), "Name of this member there."),
    Flag::new("distributed-tracing-sampling-rate", "0", number!(distributed_tracing.sampling_rate), "Of a million requests, how many are traced."),
];

#[rustfmt::skip]
const FEATURES: &[Flag] = &[
    Flag::new("corrupt-check-time", "0s", time!(corrupt_check_time), "Time between two comparisons of the members' states; 0 for 5s."),
    Flag::new("compact-hash-check-time", "1m0s", time!(compact_hash_check_time), "With the feature gate CompactHashCheck, the states are compared at least this often."),
    Flag::new("feature-gates", "", Kind::Text(|config, value| gates::set(&mut config.feature_gates, value)), "Comma-separated name=true or name=false. InitialCorruptCheck: compare what is stored with the other members before serving. CompactHashCheck: see --compact-hash-check-time. SetMemberLocalAddr: reach other members from the address of --initial-advertise-peer-urls."),
    Flag::new("watch-progress-notify-interval", "0s", time!(watch_progress_notify_interval), "Time between progress notifications of a watch; 0 for 10 minutes."),
    Flag::new("bootstrap-defrag-threshold-megabytes", "0", number!(bootstrap_defrag_threshold_megabytes), "Defragment at the start if that frees so many megabytes; 0 for never."),
];

#[rustfmt::skip]
const REEVE: &[Flag] = &[
    Flag::new("reactors", "0", number!(reactors), "Number of reactors (threads); 0 for one per core that the process may use."),
    Flag::new("io", "auto", text!(io, str::parse), "How the server reaches its disk: 'uring', 'epoll' for threads in place of io_uring, or 'auto' for io_uring unless this host forbids it."),
    Flag::new("trace-puts", "false", switch!(trace_puts), "Log how long each stage of a put takes while one client writes: medians and 99th percentiles of 500 puts, or of 10 s."),
    Flag::new("checkpoint-bytes", "0", number!(checkpoint_bytes), "Bytes of changed pages in memory after which a checkpoint begins; up to three times as many are kept. 0: a sixteenth of the memory, 32 MiB to 1 GiB."),
];

const fn ignored(name: &'static str) -> Flag {
    Flag::new(name, "", Kind::Ignored, "")
}

/// Flags that are read for the sake of who brings them along; `without_effect` says why they change nothing.
#[rustfmt::skip]
const WITHOUT_EFFECT: &[Flag] = &[
    Flag::new("backend-batch-interval", "0s", Kind::Time(|_, _| {}), "Time between two commits of bbolt."),
    Flag::new("backend-batch-limit", "0", Kind::Number(unused_number), "Operations between two commits of bbolt."),
    Flag::new("backend-bbolt-freelist-type", "", Kind::Text(|_, _| Ok(())), "How bbolt keeps its free pages."),
    Flag::new("client-cert-file", "", any!(client_transport_security.client_cert_file, PathBuf::from), "Certificate that this member shows when it calls itself as a client, if not --cert-file."),
    Flag::new("client-key-file", "", any!(client_transport_security.client_key_file, PathBuf::from), "Private key of --client-cert-file."),
    Flag::new("compaction-batch-limit", "0", Kind::Number(unused_number), "Revisions that one slice of a compaction drops."),
    Flag::new("compaction-sleep-interval", "0s", Kind::Time(|_, _| {}), "Pause between two slices of a compaction."),
    Flag::new("downgrade-check-time", "5s", Kind::Time(|_, _| {}), "Time between two looks whether the cluster is being downgraded."),
    Flag::new("max-snapshots", "5", Kind::Number(unused_count), "Snapshot files that are kept."),
    Flag::new("max-wals", "5", Kind::Number(unused_count), "Files of the log that are kept."),
    Flag::new("raft-read-timeout", "5s", Kind::Time(|_, _| {}), "Silence after which a connection between members is closed."),
    Flag::new("raft-write-timeout", "5s", Kind::Time(|_, _| {}), "The same for writing."),
    Flag::new("v2-deprecation", "write-only", Kind::Text(stage), "What is left of the API v2."),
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
    ignored("v"),
    ignored("vv"),
];
