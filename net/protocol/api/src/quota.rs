//! Quotas on key prefixes: which lists are valid, and how they appear in errors and metrics.

use crate::settingspb::{PrefixQuota, PrefixUsage};
use std::fmt::Write as _;

/// The maximum number of quotas.
pub const MAX_QUOTAS: usize = 1000;

/// The maximum length of a prefix, with which all quotas still fit in the cluster's settings.
pub const MAX_PREFIX_BYTES: usize = 512;

/// The start of the error for a write that exceeds a quota. The prefix and the limit follow.
pub const EXCEEDED: &str = "etcdserver: prefix quota exceeded";

/// Why a list of quotas is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidQuota {
    #[error("a cluster can have at most {MAX_QUOTAS} prefix quotas")]
    TooMany,
    #[error("the prefix of a quota must have 1 to {MAX_PREFIX_BYTES} bytes")]
    PrefixLength,
    #[error(
        "the quota of \"{0}\" needs a limit on its bytes or on its keys; to lift both, remove the quota"
    )]
    NoLimit(String),
    #[error("the prefixes \"{0}\" and \"{1}\" overlap, so only one of them can have a quota")]
    Overlap(String, String),
}

/// Checks a list of quotas.
///
/// # Errors
/// The first rule that the list breaks.
pub fn check(quotas: &[PrefixQuota]) -> Result<(), InvalidQuota> {
    if quotas.len() > MAX_QUOTAS {
        return Err(InvalidQuota::TooMany);
    }
    for quota in quotas {
        if !(1..=MAX_PREFIX_BYTES).contains(&quota.prefix.len()) {
            return Err(InvalidQuota::PrefixLength);
        }
        if quota.bytes == 0 && quota.keys == 0 {
            return Err(InvalidQuota::NoLimit(prefix_text(&quota.prefix)));
        }
    }

    let mut prefixes = Vec::from_iter(quotas.iter().map(|quota| &quota.prefix[..]));
    prefixes.sort_unstable();
    let mut neighbors = prefixes.iter().zip(prefixes.iter().skip(1));
    match neighbors.find(|(first, next)| next.starts_with(first)) {
        Some((first, next)) => Err(InvalidQuota::Overlap(prefix_text(first), prefix_text(next))),
        None => Ok(()),
    }
}

/// A prefix as printable text. Backslashes, unprintable characters and invalid UTF-8 are escaped, so no two prefixes look the same.
#[must_use]
pub fn prefix_text(prefix: &[u8]) -> String {
    let mut text = String::new();
    for chunk in prefix.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\'' => text.push(character),
                _ => text.extend(character.escape_debug()),
            }
        }
        for byte in chunk.invalid() {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

impl PrefixUsage {
    /// The used share of the limit that is closest to being reached. It is above 1 if a limit was set below the usage.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        let share = |used: u64, limit: u64| match limit {
            0 => 0.0,
            _ => used as f64 / limit as f64,
        };
        share(self.bytes, self.max_bytes).max(share(self.keys, self.max_keys))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_prefixes(
        prefixes: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<(), InvalidQuota> {
        let quota = |prefix: String| PrefixQuota {
            prefix: prefix.into(),
            bytes: 0,
            keys: 1,
        };
        check(&Vec::from_iter(
            prefixes.into_iter().map(Into::into).map(quota),
        ))
    }

    #[test]
    fn each_rule_refuses_only_what_is_beyond_it() {
        assert_eq!(check_prefixes(["a/", "ab/", "a0"]), Ok(()));
        let overlap = InvalidQuota::Overlap("a/".into(), "a/b".into());
        assert_eq!(check_prefixes(["a/b", "c", "a/"]), Err(overlap));

        let numbered = |count| (0..count).map(|number| format!("{number:0MAX_PREFIX_BYTES$}"));
        assert_eq!(check_prefixes(numbered(1000)), Ok(()));
        assert_eq!(check_prefixes(numbered(1001)), Err(InvalidQuota::TooMany));
        for prefix in [String::new(), "x".repeat(513)] {
            assert_eq!(check_prefixes([prefix]), Err(InvalidQuota::PrefixLength));
        }
    }

    #[test]
    fn a_prefix_stays_text() {
        assert_eq!(prefix_text("/团队/it's".as_bytes()), "/团队/it's");
        assert_eq!(prefix_text(b"\x1b[2J\n\xff\\xff"), r"\u{1b}[2J\n\xff\\xff");
        assert_eq!(prefix_text("\u{202e}".as_bytes()), r"\u{202e}");
    }
}
