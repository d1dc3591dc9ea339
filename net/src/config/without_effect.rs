//! Flags of etcd that ask for nothing that Reeve could do: why each changes nothing here. They are taken so that etcd's
//! settings go on working, and the log names each that was given.

use super::{
    defaults::Config,
    flags::{Kind, find},
    load::{Notice, notice},
};
use crate::log::Level;

const REASONS: &[(&str, &str)] = &[
    ("backend-batch-interval", NO_BBOLT),
    ("backend-batch-limit", NO_BBOLT),
    ("backend-bbolt-freelist-type", NO_BBOLT),
    ("client-cert-file", NO_CALLS),
    ("client-key-file", NO_CALLS),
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
    ("raft-read-timeout", LINKS),
    ("raft-write-timeout", LINKS),
    ("v2-deprecation", "the v2 API is controlled by --enable-v2"),
];

const NO_BBOLT: &str = "Reeve does not use bbolt";
const NO_CALLS: &str = "the server does not connect to itself";
const COMPACTION: &str = "compaction runs in short time slices between requests";
const LINKS: &str = "heartbeats detect dead peer connections";

/// etcd's words for flags that it will not take for ever; its tests wait for them.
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

/// Notes which of them were given.
pub(super) fn name(config: &Config, notices: &mut Vec<Notice>) {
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
    config.feature_gates.name_idle(notices);
    let ignored = |flag: &&&str| find(flag).is_some_and(|flag| matches!(flag.kind, Kind::Ignored));
    for flag in config.given.iter().filter(ignored) {
        let message = "flag is no longer supported - ignoring";
        let fields = vec![("flag-name", (*flag).to_owned())];
        notices.push(notice(Level::Warn, message, fields));
    }
}

/// Why a flag changes nothing, if it does not.
#[cfg(test)]
pub(super) fn reason(flag: &str) -> Option<&'static str> {
    let found = REASONS.iter().find(|(known, _)| *known == flag);
    found.map(|(_, reason)| *reason)
}

#[cfg(test)]
mod tests {
    use super::super::table::SECTIONS;
    use super::*;

    #[test]
    fn each_has_its_reason() {
        let of_table = SECTIONS
            .iter()
            .find(|(title, _)| title.starts_with("Without effect"));
        let of_table: Vec<&str> = of_table.unwrap().1.iter().map(|flag| flag.name).collect();
        let of_reasons: Vec<&str> = REASONS.iter().map(|(flag, _)| *flag).collect();
        assert_eq!(of_table, of_reasons);
    }
}
