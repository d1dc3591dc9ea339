//! The rules of the cluster's settings: how a change is merged, and which settings are valid.

use crate::clientspb::Limit;
use crate::settingspb::{ClusterSettings, Quota, Retention, Switch};
use prost::Message as _;
use std::collections::BTreeMap;

/// The quota of a member without a flag or a setting, which is the same as etcd's.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// The size of the largest page file.
const MAX_QUOTA_BYTES: u64 = 1 << 40;

/// The maximum size of the encoded settings. They are replicated as one Raft entry.
pub const MAX_ENCODED_BYTES: usize = 1 << 20;

/// Why settings are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidSettings {
    #[error("the quota must be at most 1 TiB")]
    Quota,
    #[error("a retention is either a time or a number of revisions")]
    Retention,
    #[error("the settings would take {0} bytes, and the limit is 1 MiB")]
    TooLarge(usize),
}

impl ClusterSettings {
    /// The values that apply where nothing is set.
    #[must_use]
    pub fn defaults() -> Self {
        ClusterSettings {
            quota: Some(Quota {
                bytes: DEFAULT_QUOTA_BYTES,
            }),
            retention: Some(Retention::default()),
            compact_by_space: Some(Switch::default()),
            ..Self::default()
        }
    }

    /// Resets the settings that `reset` has, and then sets those that `set` has.
    #[must_use]
    pub fn change(self, reset: &Self, set: &Self) -> Self {
        fn value<T: Copy>(old: Option<T>, reset: Option<T>, set: Option<T>) -> Option<T> {
            set.or(old.filter(|_| reset.is_none()))
        }
        let client = |limit: &Limit| {
            let client = limit.client.clone().unwrap_or_default();
            (client.user, client.common_name, client.address)
        };

        ClusterSettings {
            quota: value(self.quota, reset.quota, set.quota),
            retention: value(self.retention, reset.retention, set.retention),
            compact_by_space: value(
                self.compact_by_space,
                reset.compact_by_space,
                set.compact_by_space,
            ),
            prefix_quotas: change_list(
                self.prefix_quotas,
                &reset.prefix_quotas,
                &set.prefix_quotas,
                |quota| quota.prefix.clone(),
            ),
            client_limits: change_list(
                self.client_limits,
                &reset.client_limits,
                &set.client_limits,
                client,
            ),
        }
    }

    /// These settings, except where `overrides` has a value.
    #[must_use]
    pub fn overridden_by(self, overrides: &Self) -> Self {
        self.change(&Self::default(), overrides)
    }

    /// Checks the result of a change, or the settings in a snapshot.
    ///
    /// # Errors
    /// The first rule that the settings break.
    pub fn check(&self) -> Result<(), InvalidSettings> {
        if self.quota.unwrap_or_default().bytes > MAX_QUOTA_BYTES {
            return Err(InvalidSettings::Quota);
        }
        let retention = self.retention.unwrap_or_default();
        if retention.milliseconds != 0 && retention.revisions != 0 {
            return Err(InvalidSettings::Retention);
        }

        match self.encoded_len() {
            ..=MAX_ENCODED_BYTES => Ok(()),
            bytes => Err(InvalidSettings::TooLarge(bytes)),
        }
    }
}

/// Merges lists whose entries are identified by `key`. The result is sorted by it.
fn change_list<T: Clone, K: Ord>(
    old: Vec<T>,
    reset: &[T],
    set: &[T],
    key: impl Fn(&T) -> K,
) -> Vec<T> {
    let mut entries = BTreeMap::from_iter(old.into_iter().map(|entry| (key(&entry), entry)));
    for entry in reset {
        entries.remove(&key(entry));
    }
    entries.extend(set.iter().map(|entry| (key(entry), entry.clone())));
    entries.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settingspb::PrefixQuota;

    fn settings(quota: Option<u64>, prefixes: &[(&'static str, u64)]) -> ClusterSettings {
        let prefix_quota = |&(prefix, keys): &(&'static str, u64)| PrefixQuota {
            prefix: prefix.into(),
            keys,
            ..PrefixQuota::default()
        };
        ClusterSettings {
            quota: quota.map(|bytes| Quota { bytes }),
            prefix_quotas: prefixes.iter().map(prefix_quota).collect(),
            ..ClusterSettings::default()
        }
    }

    #[test]
    fn a_change_leaves_the_other_settings_alone() {
        let old = || settings(Some(7), &[("b/", 1), ("c/", 2)]);
        let none = ClusterSettings::default();

        let set = settings(None, &[("c/", 5), ("a/", 4)]);
        let expected = settings(Some(7), &[("a/", 4), ("b/", 1), ("c/", 5)]);
        assert_eq!(old().change(&none, &set), expected);

        let reset = settings(Some(0), &[("b/", 0), ("x/", 0)]);
        assert_eq!(old().change(&reset, &none), settings(None, &[("c/", 2)]));
    }

    #[test]
    fn a_value_of_zero_is_set_and_survives_encoding() {
        let without_quota = settings(Some(0), &[]).encode_to_vec();
        let stored = ClusterSettings::decode(&without_quota[..]).unwrap();
        let effective = ClusterSettings::defaults().overridden_by(&stored);
        assert_eq!(effective.quota, Some(Quota { bytes: 0 }));
    }
}
