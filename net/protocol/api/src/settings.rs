//! The rules of the cluster's settings: how a change is merged, and which settings are valid.

use crate::clientspb::Limit;
use crate::quota::{self, InvalidQuota};
use crate::settingspb::{ClusterSettings, Quota, Retention, Switch};
use prost::Message as _;
use std::collections::BTreeMap;

/// The quota of a member without a flag or a setting, which is the same as etcd's.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// The size of the largest page file.
const MAX_QUOTA_BYTES: u64 = 1 << 40;

/// The maximum size of the encoded settings. They are replicated as one Raft entry.
pub const MAX_ENCODED_BYTES: usize = 1 << 20;

/// The maximum number of permanent limits on clients. Each request is compared with all.
const MAX_CLIENT_LIMITS: usize = 100;

/// Why settings are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidSettings {
    #[error("the quota must be at most 1 TiB")]
    Quota,
    #[error("a retention is either a time or a number of revisions")]
    Retention,
    #[error("a cluster has at most {MAX_CLIENT_LIMITS} permanent limits on clients")]
    TooManyLimits,
    #[error("a permanent limit names either a user or a certificate, in at most 256 bytes")]
    LimitedClient,
    #[error("a permanent limit has a rate of requests or of bytes, and no other field")]
    LimitRates,
    #[error(transparent)]
    PrefixQuota(#[from] InvalidQuota),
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
        if self.client_limits.len() > MAX_CLIENT_LIMITS {
            return Err(InvalidSettings::TooManyLimits);
        }
        self.client_limits.iter().try_for_each(check_limit)?;
        quota::check(&self.prefix_quotas)?;

        match self.encoded_len() {
            ..=MAX_ENCODED_BYTES => Ok(()),
            bytes => Err(InvalidSettings::TooLarge(bytes)),
        }
    }
}

/// An address is refused, because it passes to another client sooner or later.
fn check_limit(limit: &Limit) -> Result<(), InvalidSettings> {
    let client = limit.client.clone().unwrap_or_default();
    let lengths = [client.address, client.user, client.common_name].map(|name| name.len());
    if !matches!(lengths, [0, 1..=256, 0] | [0, 0, 1..=256]) {
        return Err(InvalidSettings::LimitedClient);
    }

    let has_rate = limit.requests.or(limit.bytes).is_some();
    if !has_rate || [limit.seconds.into(), limit.id, limit.waiting, limit.refused] != [0; 4] {
        return Err(InvalidSettings::LimitRates);
    }
    Ok(())
}

impl Limit {
    /// Whether a limit that a member reports is a setting of the cluster.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        self.seconds == 0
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
    fn a_permanent_limit_has_a_lasting_name_and_a_rate() {
        use crate::clientspb::{Rate, Selector};
        let check = |count, address: &str, user: &str, requests| {
            let (address, user) = (address.to_owned(), user.to_owned());
            let client = Some(Selector {
                address,
                user,
                ..Selector::default()
            });
            let client_limits = vec![
                Limit {
                    client,
                    requests,
                    ..Limit::default()
                };
                count
            ];
            ClusterSettings {
                client_limits,
                ..ClusterSettings::default()
            }
            .check()
        };

        let (rate, name) = (Some(Rate::default()), "a".repeat(256));
        assert_eq!(check(100, "", &name, rate), Ok(()));
        assert_eq!(
            check(101, "", "a", rate),
            Err(InvalidSettings::TooManyLimits)
        );
        assert_eq!(check(1, "", "a", None), Err(InvalidSettings::LimitRates));
        for (address, user) in [("10.0.0.1", ""), ("", ""), ("", &*format!("{name}a"))] {
            assert_eq!(
                check(1, address, user, rate),
                Err(InvalidSettings::LimitedClient)
            );
        }
    }

    #[test]
    fn a_value_of_zero_is_set_and_survives_encoding() {
        let without_quota = settings(Some(0), &[]).encode_to_vec();
        let stored = ClusterSettings::decode(&without_quota[..]).unwrap();
        let effective = ClusterSettings::defaults().overridden_by(&stored);
        assert_eq!(effective.quota, Some(Quota { bytes: 0 }));
    }
}
