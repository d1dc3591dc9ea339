//! The list of all flags, and the flags that set no field.

use super::flags::{Flag, Kind};
use super::value::{self, Syntax};
use super::{retired, security, settings};
use std::time::Duration;

/// All flags, in the sections of `--help`.
pub(super) const SECTIONS: &[(&str, &[Flag])] = &[
    ("Member", settings::MemberConfig::FLAGS),
    ("Listeners", settings::ListenerConfig::FLAGS),
    ("Client API", settings::ApiConfig::FLAGS),
    ("Clustering", settings::ClusterConfig::FLAGS),
    ("Raft", settings::RaftConfig::FLAGS),
    ("Storage", settings::StorageConfig::FLAGS),
    ("Client TLS", security::CLIENT_FLAGS),
    ("Peer TLS", security::PEER_FLAGS),
    ("Security", settings::SecurityConfig::FLAGS),
    ("Authentication", settings::AuthConfig::FLAGS),
    ("Discovery", settings::Discovery::FLAGS),
    ("Corruption and recovery", settings::RecoveryConfig::FLAGS),
    ("Migration from etcd", settings::MigrationConfig::FLAGS),
    ("Logging", settings::LoggingConfig::FLAGS),
    ("Monitoring", settings::MonitoringConfig::FLAGS),
    ("Tracing", settings::Tracing::FLAGS),
    (
        "Without effect in Reeve (accepted for compatibility with etcd)",
        WITHOUT_EFFECT,
    ),
    ("Flags of etcd 3.4 to 3.6", retired::FLAGS),
    ("", HIDDEN),
];

const fn ignored(name: &'static str) -> Flag {
    Flag::new(name, "", Kind::Ignored, "")
}

/// Flags that are accepted only for compatibility. `without_effect` says why each has no effect.
#[rustfmt::skip]
const WITHOUT_EFFECT: &[Flag] = &[
    Flag::new("backend-batch-interval", "0s", Kind::unused::<Duration>(), "Maximum time between bbolt commits."),
    Flag::new("backend-batch-limit", "0", Kind::unused::<i64>(), "Maximum operations between bbolt commits."),
    Flag::new("backend-bbolt-freelist-type", "", Kind::unused::<String>(), "bbolt freelist type."),
    Flag::new("compaction-batch-limit", "0", Kind::unused::<i64>(), "Maximum revisions removed per compaction batch."),
    Flag::new("compaction-sleep-interval", "0s", Kind::unused::<Duration>(), "Pause between compaction batches."),
    Flag::new("downgrade-check-time", "5s", Kind::unused::<Duration>(), "Interval between downgrade status checks."),
    Flag::new("max-snapshots", "5", Kind::unused::<u64>(), "Maximum number of snapshot files to retain."),
    Flag::new("max-wals", "5", Kind::unused::<u64>(), "Maximum number of WAL files to retain."),
    Flag::new("raft-read-timeout", "5s", Kind::unused::<Duration>(), "Read timeout on peer connections."),
    Flag::new("raft-write-timeout", "5s", Kind::unused::<Duration>(), "Write timeout on peer connections."),
    Flag::new("v2-deprecation", "write-only", Kind::Value(Syntax::Text, |_, text| value::check_v2_deprecation(text)), "Deprecation stage of the v2 store."),
];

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
