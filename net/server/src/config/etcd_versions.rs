//! The etcd versions that read each variable and file key, for the settings that grant no access. `origins` has the others.
//!
//! Settings that have no effect in Reeve, or only at bootstrap, are left out.

use super::origins::{ALL_VERSIONS, Source};

/// Settings that every release has since 3.5.0.
const SINCE_3_5: &[&str] = &[
    "auth-token-ttl",
    "enable-log-rotation",
    "log-rotation-config-json",
    "unsafe-no-fsync",
];

/// Settings that every release has since 3.6.0. Late patch releases of 3.4 and 3.5 have some of them.
const SINCE_3_6: &[&str] = &[
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "corrupt-check-time",
    "enable-distributed-tracing",
    "feature-gates",
    "log-format",
    "max-concurrent-streams",
    "max-learners",
    "memory-mlock",
    "snapshot-catchup-entries",
    "socket-options.reuse-port",
    "tls-max-version",
    "tls-min-version",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// The minor versions of etcd in which every patch release reads this variable or key. `name` is that of the flag, or the key's path.
pub(super) fn reading(source: Source, name: &str) -> &'static [u32] {
    let is_key = source == Source::Key;
    match name {
        "socket-reuse-port" | "experimental-snapshot-catchup-entries" if is_key => &[],
        "self-signed-cert-validity" if is_key => &[6, 7],
        "self-signed-cert-validity" | "socket-reuse-port" => &[5, 6, 7],
        "debug" | "log-output" => &[4],
        "experimental-corrupt-check-time" | "experimental-initial-corrupt-check" => &[4, 5, 6],
        "experimental-warning-apply-duration"
        | "experimental-watch-progress-notify-interval"
        | "experimental-bootstrap-defrag-threshold-megabytes"
        | "experimental-distributed-tracing-address"
        | "experimental-distributed-tracing-instance-id"
        | "experimental-distributed-tracing-service-name"
        | "experimental-enable-distributed-tracing"
        | "experimental-memory-mlock" => &[5, 6],
        "experimental-compact-hash-check-enabled"
        | "experimental-compact-hash-check-time"
        | "experimental-distributed-tracing-sampling-rate"
        | "experimental-snapshot-catch-up-entries"
        | "experimental-snapshot-catchup-entries"
        | "experimental-warning-unary-request-duration" => &[6],
        _ if SINCE_3_5.contains(&name)
            || name.ends_with("client-cert-file")
            || name.ends_with("client-key-file") =>
        {
            &[5, 6, 7]
        }
        _ if SINCE_3_6.contains(&name)
            || name.starts_with("distributed-tracing-")
            || name.contains("-transport-security.allowed-") =>
        {
            &[6, 7]
        }
        _ => ALL_VERSIONS,
    }
}
