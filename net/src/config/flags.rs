//! What a flag is, and what a value does to the configuration.

use super::defaults::Config;
use super::table::SECTIONS;
use crate::duration::parse_duration;
use std::time::Duration;

/// What a flag takes, and what it does.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Any text; the setter checks it.
    Text(fn(&mut Config, &str) -> Result<(), String>),
    /// The same for an integer.
    Number(fn(&mut Config, &str) -> Result<(), String>),
    /// The same for URLs.
    Urls(fn(&mut Config, &str) -> Result<(), String>),
    /// On or off; on without a value.
    Switch(fn(&mut Config, bool)),
    /// A duration; in a file, nanoseconds.
    Time(fn(&mut Config, Duration)),
    /// Accepted and ignored, as in etcd.
    Ignored,
    /// Handled before all others: `--config-file`, `--version`.
    Special,
}

impl Kind {
    /// Whether the flag may stand without a value.
    pub(super) fn is_switch(self) -> bool {
        matches!(self, Kind::Switch(_) | Kind::Ignored)
    }
}

/// One flag.
#[derive(Clone, Copy)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    /// What `--help` says; empty for flags it does not show.
    pub(super) help: &'static str,
    pub(super) kind: Kind,
}

impl Flag {
    pub(super) const fn new(
        name: &'static str,
        default: &'static str,
        kind: Kind,
        help: &'static str,
    ) -> Self {
        Flag {
            name,
            default,
            help,
            kind,
        }
    }
}

/// Finds a flag by name.
pub(super) fn find(name: &str) -> Option<&'static Flag> {
    SECTIONS
        .iter()
        .flat_map(|(_, flags)| *flags)
        .find(|flag| flag.name == name)
}

impl Flag {
    /// Applies a value as it stands on the command line or in the environment. The errors are those of Go's flag
    /// package, without the name of the flag.
    pub(super) fn set(&self, config: &mut Config, value: &str) -> Result<(), String> {
        match self.kind {
            // An empty list changes nothing.
            Kind::Urls(_) if value.is_empty() => {}
            Kind::Text(set) | Kind::Number(set) | Kind::Urls(set) => set(config, value)?,
            Kind::Switch(set) => set(config, parse_switch(value)?),
            Kind::Time(set) => set(config, parse_duration(value)?),
            Kind::Ignored | Kind::Special => {}
        }
        config.given.insert(self.name);
        Ok(())
    }

    /// Whether an empty text in a file leaves the default as it is.
    pub(super) fn ignores_empty(&self) -> bool {
        matches!(self.kind, Kind::Urls(_))
            || ["cors", "host-whitelist", "initial-cluster-state"].contains(&self.name)
    }
}

/// Go's `strconv.ParseBool`.
pub(crate) fn parse_switch(value: &str) -> Result<bool, String> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("parse error".to_owned()),
    }
}
