//! etcd flags that have no effect in Reeve, with the reason for each. They are accepted so that existing configurations keep
//! working, and each one that is set is logged.

use super::{
    flags::{Kind, find},
    load::{Notice, notice},
    settings::Config,
};
use reeve_platform::log::Level;

const REASONS: &[(&str, &str)] = &[
    ("backend-batch-interval", NO_BBOLT),
    ("backend-batch-limit", NO_BBOLT),
    ("backend-bbolt-freelist-type", NO_BBOLT),
    ("compaction-batch-limit", COMPACTION),
    ("compaction-sleep-interval", COMPACTION),
    (
        "downgrade-check-time",
        "adjacent releases interoperate without a downgrade procedure",
    ),
    ("max-snapshots", "Reeve keeps no snapshot files"),
    (
        "max-wals",
        "WAL segments are released as soon as they are no longer needed",
    ),
    ("raft-read-timeout", PEER_TIMEOUTS),
    ("raft-write-timeout", PEER_TIMEOUTS),
    ("v2-deprecation", "the v2 API is controlled by --enable-v2"),
    (
        "discovery-proxy",
        "Reeve connects to the discovery service directly",
    ),
    (
        "log-package-levels",
        "--log-level applies to the whole server",
    ),
    (
        "next-cluster-version-compatible",
        "a cluster cannot mix Reeve and etcd members",
    ),
    (
        "grpc-additional-server-options",
        "these are options of Go's gRPC library",
    ),
    ("proxy-dial-timeout", NO_PROXY),
    ("proxy-failure-wait", NO_PROXY),
    ("proxy-read-timeout", NO_PROXY),
    ("proxy-refresh-interval", NO_PROXY),
    ("proxy-write-timeout", NO_PROXY),
    (
        "experimental-enable-v2v3",
        "without --enable-v2, the v2 API is not served",
    ),
];

const NO_BBOLT: &str = "Reeve does not use bbolt";
const NO_PROXY: &str = "Reeve has no v2 proxy mode";
const COMPACTION: &str = "compaction runs in short time slices between requests";
const PEER_TIMEOUTS: &str = "heartbeats detect dead peer connections";

/// etcd's deprecation warnings. Its tests wait for these exact messages.
const DEPRECATED: &[(&str, &str)] = &[
    (
        "max-snapshots",
        "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
    ),
    (
        "v2-deprecation",
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
    ),
];

/// Adds a warning for each of these flags that is set.
pub(super) fn warn(config: &Config, notices: &mut Vec<Notice>) {
    for (flag, reason) in REASONS
        .iter()
        .filter(|(flag, _)| config.given.contains(flag))
    {
        let deprecated = DEPRECATED.iter().find(|(known, _)| known == flag);
        let message = match deprecated {
            Some((_, message)) => (*message).to_owned(),
            None => format!("--{flag} has no effect in Reeve"),
        };
        let fields = vec![("reason", (*reason).to_owned())];
        notices.push(notice(Level::Warn, message, fields));
    }
    config.member.feature_gates.warn_about_no_effect(notices);
    let ignored = |flag: &&&str| find(flag).is_some_and(|flag| matches!(flag.kind, Kind::Ignored));
    for flag in config.given.iter().filter(ignored) {
        let message = "flag is no longer supported - ignoring";
        let fields = vec![("flag-name", (*flag).to_owned())];
        notices.push(notice(Level::Warn, message, fields));
    }
}

/// Why a flag has no effect; `None` if it has one.
#[cfg(test)]
pub(super) fn reason(flag: &str) -> Option<&'static str> {
    let found = REASONS.iter().find(|(known, _)| *known == flag);
    found.map(|(_, reason)| *reason)
}

#[cfg(test)]
mod tests {
    use super::super::{file_keys::FILE_ONLY, table::SECTIONS};
    use super::*;

    #[test]
    fn every_flag_without_effect_has_a_reason() {
        let table_flags = SECTIONS
            .iter()
            .find(|(title, _)| title.starts_with("Without effect"));
        let table_flags: Vec<&str> = table_flags
            .unwrap()
            .1
            .iter()
            .map(|flag| flag.name)
            .collect();
        let flags_with_reason: Vec<&str> = REASONS.iter().map(|(flag, _)| *flag).collect();
        assert!(flags_with_reason.starts_with(&table_flags));
        let is_key = |name| FILE_ONLY.iter().any(|key| key.name == name);
        assert!(
            flags_with_reason
                .into_iter()
                .all(|name| find(name).is_some() || is_key(name))
        );
    }
}
