//! The definition of a flag, and how its value is applied to the configuration.

use super::settings::Config;
use super::table::SECTIONS;
use super::value::{Setting, Syntax, ValueError, parse_bool};

/// Parses a value and stores it.
type Setter = fn(&mut Config, &str) -> Result<(), ValueError>;

/// What a flag does with its value.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Value(Syntax, Setter),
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
    /// A flag that sets a field, whose type determines the syntax.
    pub(super) const fn of<T: Setting>(_field: fn(&Config) -> &T, set: Setter) -> Kind {
        Kind::Value(T::SYNTAX, set)
    }

    /// A flag whose value is checked and then dropped.
    pub(super) const fn unused<T: Setting>() -> Kind {
        Kind::Value(T::SYNTAX, |_, text| T::empty().set(text))
    }

    pub(super) fn syntax(self) -> Syntax {
        match self {
            Kind::Value(syntax, _) => syntax,
            Kind::Renamed(successor) => {
                find(successor).map_or(Syntax::Text, |flag| flag.kind.syntax())
            }
            Kind::Gate(_) | Kind::Ignored => Syntax::Bool,
            Kind::Unsupported => Syntax::Mode,
            Kind::Special => Syntax::Text,
        }
    }

    fn apply(self, config: &mut Config, value: &str) -> Result<(), ValueError> {
        match self {
            Kind::Value(Syntax::Urls, _) if value.is_empty() => {}
            Kind::Value(_, set) => set(config, value)?,
            Kind::Renamed(successor) if config.given.contains(successor) => {}
            Kind::Renamed(successor) => {
                find(successor).map_or(Ok(()), |flag| flag.kind.apply(config, value))?;
            }
            Kind::Gate(gate) => config
                .member
                .feature_gates
                .set_by_flag(gate, parse_bool(value)?),
            Kind::Unsupported | Kind::Ignored | Kind::Special => {}
        }
        Ok(())
    }

    /// Whether the flag may be used without a value.
    pub(super) fn is_bool(self) -> bool {
        self.syntax() == Syntax::Bool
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
    /// Applies a value from the command line or the environment.
    pub(super) fn set(&self, config: &mut Config, value: &str) -> Result<(), ValueError> {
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
        matches!(self.kind, Kind::Value(Syntax::Urls, _))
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
