//! The definition of a flag, and how its value is applied to the configuration.

use super::defaults::Config;
use super::table::SECTIONS;
use reeve_platform::duration::parse_duration;
use std::time::Duration;

/// A flag's value type, with its setter.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// A string, which the setter validates.
    Text(fn(&mut Config, &str) -> Result<(), String>),
    /// An integer, which the setter parses.
    Number(fn(&mut Config, &str) -> Result<(), String>),
    /// A list of URLs, which the setter parses.
    Urls(fn(&mut Config, &str) -> Result<(), String>),
    /// A boolean; true if the flag has no value.
    Bool(fn(&mut Config, bool)),
    /// A duration; in a file, an integer in nanoseconds.
    Time(fn(&mut Config, Duration)),
    /// A former name of this flag, which takes precedence if both are set.
    Renamed(&'static str),
    /// A boolean that sets this feature gate, unless `--feature-gates` names it.
    Gate(&'static str),
    /// A mode that Reeve lacks. The flag counts as set only if its value is neither empty nor the default.
    Unsupported,
    /// Accepted and ignored, as in etcd.
    Ignored,
    /// Handled before all others: `--config-file`, `--version`.
    Special,
}

impl Kind {
    /// The kind that determines the syntax of the value.
    pub(super) fn syntax(self) -> Kind {
        match self {
            Kind::Renamed(successor) => find(successor).map_or(self, |flag| flag.kind),
            Kind::Gate(_) => Kind::Bool(|_, _| {}),
            _ => self,
        }
    }

    fn apply(self, config: &mut Config, value: &str) -> Result<(), String> {
        match self {
            // An empty list changes nothing.
            Kind::Urls(_) if value.is_empty() => {}
            Kind::Text(set) | Kind::Number(set) | Kind::Urls(set) => set(config, value)?,
            Kind::Bool(set) => set(config, parse_bool(value)?),
            Kind::Time(set) => set(config, parse_duration(value)?),
            Kind::Renamed(successor) if config.given.contains(successor) => {}
            Kind::Renamed(successor) => {
                find(successor).map_or(Ok(()), |flag| flag.kind.apply(config, value))?;
            }
            Kind::Gate(gate) => config.feature_gates.set_by_flag(gate, parse_bool(value)?),
            Kind::Unsupported | Kind::Ignored | Kind::Special => {}
        }
        Ok(())
    }

    /// Whether the flag may be used without a value.
    pub(super) fn is_bool(self) -> bool {
        matches!(self.syntax(), Kind::Bool(_) | Kind::Ignored)
    }
}

/// One flag.
#[derive(Clone, Copy)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    /// The help text; empty for hidden flags.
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
    /// Applies a value from the command line or the environment. The errors are those of Go's flag package, without the flag's
    /// name.
    pub(super) fn set(&self, config: &mut Config, value: &str) -> Result<(), String> {
        if matches!(self.kind, Kind::Unsupported) && ["", self.default].contains(&value) {
            config.given.remove(self.name);
            return Ok(());
        }
        self.kind.apply(config, value)?;
        config.given.insert(self.name);
        Ok(())
    }

    /// Whether an empty value in a file keeps the default.
    pub(super) fn ignores_empty(&self) -> bool {
        matches!(self.kind, Kind::Urls(_))
            || [
                "cors",
                "discovery-fallback",
                "discovery-proxy",
                "host-whitelist",
                "initial-cluster-state",
                "log-output",
                "log-package-levels",
                "v2-deprecation",
            ]
            .contains(&self.name)
    }
}

/// Go's `strconv.ParseBool`.
pub(crate) fn parse_bool(value: &str) -> Result<bool, String> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("parse error".to_owned()),
    }
}
