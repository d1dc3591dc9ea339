//! The settings in force on each member, and the flags that they override.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::reported::{OVERRIDDEN_FLAGS, SETTINGS};
use crate::state::{ClusterState, Member};
use reeve_client::escape_controls;
use reeve_client::settings::Setting;
use std::collections::BTreeMap;

/// The value of one setting on a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InForce {
    /// The setting.
    pub setting: Setting,
    /// Its value, in the form that `reevectl setting set` reads.
    pub value: String,
    /// `cluster`, `flag` or `default`.
    pub source: String,
    /// The value of the member's flag, if the cluster's setting overrides it with another.
    pub overridden_flag: Option<String>,
}

/// Empty for etcd, for a release before 0.9.0 and without metrics.
#[must_use]
pub fn in_force(member: &Member) -> Vec<InForce> {
    let read = |setting: Setting| {
        let label = |metric, label| {
            let mut samples = metrics::lines(member.metrics()?, metric);
            let (labels, _) = samples
                .find(|(labels, _)| metrics::label(labels, "name") == Some(setting.name()))?;
            metrics::label(labels, label).map(escape_controls)
        };
        Some(InForce {
            setting,
            value: label(SETTINGS, "value")?,
            source: label(SETTINGS, "source")?,
            overridden_flag: label(OVERRIDDEN_FLAGS, "value"),
        })
    };
    Setting::ALL.into_iter().filter_map(read).collect()
}

/// The value of a setting, unless it is off or unknown.
pub(crate) fn enabled(member: &Member, setting: Setting) -> Option<String> {
    let mut all = in_force(member).into_iter();
    let found = all.find(|found| found.setting == setting)?;
    Some(found.value).filter(|value| value != "off" && value != "false")
}

/// A note for each overridden flag, because etcd's runbooks change the flags.
pub(crate) fn findings(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    let mut members_by_flag = BTreeMap::<_, Vec<_>>::new();
    for member in &cluster.members {
        for found in in_force(member) {
            if let Some(flag) = found.overridden_flag {
                let members = members_by_flag.entry((found.setting.name(), flag, found.value));
                members.or_default().push(member.display_name());
            }
        }
    }

    members_by_flag.into_iter().map(|((name, flag, value), members)| {
        let text = phrase!(
            "flag-overridden",
            "--{name}={flag} has no effect on {members}: the cluster's setting of {value} overrides it",
            name = name,
            flag = flag,
            members = members.join(", "),
            value = value
        );
        let advice = phrase!(
            "change-setting",
            "Change the value with `reevectl setting set {name} VALUE`. `reevectl setting reset {name}` returns to the flags.",
            name = name
        );
        Finding::new(Severity::Note, text, advice)
    })
}
