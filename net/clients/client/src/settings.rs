//! The names and values of the cluster's settings, as the tools and the log read and write them.

use reeve_api::settingspb::{ClusterSettings, GetResponse, Quota, Retention, Switch};
use reeve_platform::duration::{format_duration, parse_duration};
use reeve_platform::size::{format_size, parse_size};
use std::time::Duration;

/// A setting that overrides the flag of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// The space quota.
    Quota,
    /// How much history automatic compaction keeps.
    Retention,
    /// Whether history is compacted when the store nears its quota.
    CompactBySpace,
}

/// Where the value in force comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A setting of the cluster.
    Cluster,
    /// A flag of the member.
    Flag,
    /// Neither is set.
    Default,
}

/// A value that its setting does not accept.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {text:?} for {}: use {}", setting.name(), setting.syntax())]
pub struct InvalidValue {
    setting: Setting,
    text: String,
}

impl Setting {
    /// Every setting, in the order in which the tools show them.
    pub const ALL: [Setting; 3] = [Self::Quota, Self::Retention, Self::CompactBySpace];

    /// The name of the setting and of its flag.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Quota => "quota-backend-bytes",
            Self::Retention => "auto-compaction-retention",
            Self::CompactBySpace => "compact-by-space",
        }
    }

    /// The values that [`Setting::parse`] accepts.
    #[must_use]
    pub fn syntax(self) -> &'static str {
        match self {
            Self::Quota => "a size such as 8GiB, or off",
            Self::Retention => {
                "a time of at least 1s such as 30m, a count such as 10000revisions, or off"
            }
            Self::CompactBySpace => "true or false",
        }
    }

    /// The settings in which only this one is set, to the value `text`.
    ///
    /// # Errors
    /// The setting does not accept the value. A bare 0 or another number that the flag reads in a surprising way is refused too.
    pub fn parse(self, text: &str) -> Result<ClusterSettings, InvalidValue> {
        let mut settings = ClusterSettings::default();
        match self {
            Self::Quota => settings.quota = parse_quota(text),
            Self::Retention => settings.retention = parse_retention(text),
            Self::CompactBySpace => settings.compact_by_space = parse_switch(text),
        }

        if self.value(&settings).is_none() {
            let text = text.to_owned();
            return Err(InvalidValue {
                setting: self,
                text,
            });
        }
        Ok(settings)
    }

    /// The settings in which only this one is present, which is how a request names it for a reset.
    #[must_use]
    pub fn marker(self) -> ClusterSettings {
        ClusterSettings {
            quota: (self == Self::Quota).then(Quota::default),
            retention: (self == Self::Retention).then(Retention::default),
            compact_by_space: (self == Self::CompactBySpace).then(Switch::default),
            ..ClusterSettings::default()
        }
    }

    /// This setting's value in `settings`, in a form that [`Setting::parse`] reads. `None` if it is not set.
    #[must_use]
    pub fn value(self, settings: &ClusterSettings) -> Option<String> {
        Some(match self {
            Self::Quota => match settings.quota?.bytes {
                0 => "off".to_owned(),
                bytes => format_size(bytes),
            },
            Self::Retention => match settings.retention? {
                Retention {
                    revisions: revisions @ 1..,
                    ..
                } => format!("{revisions}revisions"),
                Retention {
                    milliseconds: 0, ..
                } => "off".to_owned(),
                Retention { milliseconds, .. } => {
                    format_duration(Duration::from_millis(milliseconds))
                }
            },
            Self::CompactBySpace => settings.compact_by_space?.is_on.to_string(),
        })
    }

    /// Where a member's value comes from.
    #[must_use]
    pub fn source(self, member: &GetResponse) -> Source {
        let is_in =
            |settings: &Option<_>| settings.as_ref().and_then(|all| self.value(all)).is_some();
        match (is_in(&member.cluster), is_in(&member.flags)) {
            (true, _) => Source::Cluster,
            (false, true) => Source::Flag,
            (false, false) => Source::Default,
        }
    }

    /// The value of a member's flag, if the cluster's setting overrides it with another value.
    #[must_use]
    pub fn overridden_flag(
        self,
        cluster: &ClusterSettings,
        flags: &ClusterSettings,
    ) -> Option<String> {
        let value = self.value(cluster)?;
        self.value(flags).filter(|flag| *flag != value)
    }
}

impl Source {
    /// The word for it in tables, JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Flag => "flag",
            Self::Default => "default",
        }
    }
}

/// Describes all that is set in one line, such as `quota-backend-bytes=8GiB, 2 prefix quotas`.
#[must_use]
pub fn summary(settings: &ClusterSettings) -> String {
    let value = |setting: Setting| Some(format!("{}={}", setting.name(), setting.value(settings)?));
    let mut parts = Vec::from_iter(Setting::ALL.into_iter().filter_map(value));
    for (count, noun) in [
        (settings.prefix_quotas.len(), "prefix quota"),
        (settings.client_limits.len(), "client limit"),
    ] {
        match count {
            0 => {}
            1 => parts.push(format!("1 {noun}")),
            _ => parts.push(format!("{count} {noun}s")),
        }
    }

    if parts.is_empty() {
        "none".to_owned()
    } else {
        parts.join(", ")
    }
}

fn parse_quota(text: &str) -> Option<Quota> {
    let bytes = match text {
        "off" => 0,
        // The flag reads 0 as the default.
        _ => parse_size(text).ok().filter(|bytes| *bytes > 0)?,
    };
    Some(Quota { bytes })
}

fn parse_retention(text: &str) -> Option<Retention> {
    let mut retention = Retention::default();
    if let Some(count) = text.strip_suffix("revisions") {
        retention.revisions = count.trim_end().parse().ok().filter(|count| *count > 0)?;
    } else if !["off", "0"].contains(&text) {
        let age = parse_duration(text).ok().filter(|age| age.as_secs() > 0)?;
        retention.milliseconds = age.as_millis().try_into().ok()?;
    }
    Some(retention)
}

fn parse_switch(text: &str) -> Option<Switch> {
    match text {
        "true" | "on" => Some(Switch { is_on: true }),
        "false" | "off" => Some(Switch { is_on: false }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_shown_can_be_set() {
        for (setting, values) in [
            (Setting::Quota, &["8GiB", "200MB", "off"][..]),
            (Setting::Retention, &["1h0m0s", "10000revisions", "off"]),
            (Setting::CompactBySpace, &["true", "false"]),
        ] {
            for value in values {
                let settings = setting.parse(value).unwrap();
                assert_eq!(setting.value(&settings).as_deref(), Some(*value));
                let reset = settings.change(&setting.marker(), &ClusterSettings::default());
                assert_eq!(summary(&reset), "none");
            }
        }
    }

    #[test]
    fn ambiguous_numbers_are_refused() {
        assert!(Setting::Quota.parse("0").is_err());
        for text in ["1", "10000", "0revisions", "5ms", "-1h"] {
            assert!(Setting::Retention.parse(text).is_err(), "{text}");
        }
    }
}
