//! Logs warnings as the store approaches the space quota. Only [`Published`] decides which requests are rejected.

use crate::replica::published::Published;
use std::time::Duration;

/// The percentages of the quota at which a warning is logged.
const THRESHOLDS: [u64; 3] = [80, 90, 100];
/// A threshold is reset only when usage falls this many percentage points below it, because usage fluctuates constantly.
const HYSTERESIS: u64 = 2;

/// Observes the bytes in use.
#[derive(Debug, Default)]
pub(crate) struct QuotaMonitor {
    used: Threshold,
    logged: Threshold,
    /// The size of the current keys at the last tick.
    current_bytes: u64,
    /// The highest threshold at which the log has named compaction by space.
    advised: u64,
}

impl QuotaMonitor {
    /// Checks the current usage and logs any threshold that it has crossed.
    pub(crate) fn check(&mut self, published: &Published) {
        let (used, quota) = (published.counted_bytes(), published.quota_bytes());
        self.used.update(used, quota);

        // History that gives way comes close to the quota before every compaction, which is no reason to warn.
        let firm_bytes = if published.can_make_room() {
            self.current_bytes.min(quota.saturating_sub(1))
        } else {
            used
        };
        let before = self.logged.percent;
        if !self.logged.update(firm_bytes, quota) {
            return;
        }

        if self.logged.percent == 100 {
            crate::warn!(
                "the space quota is exceeded: writes that grow the store are rejected; delete keys and compact, or raise the quota \
                 with `reevectl setting set quota-backend-bytes`",
                "quota-size-bytes" => quota,
                "in-use-bytes" => used,
            );
        } else if self.logged.percent > before {
            crate::warn!(
                "the space quota is almost reached",
                "percent" => self.logged.percent,
                "quota-size-bytes" => quota,
                "in-use-bytes" => used,
            );
        } else if before == 100 {
            crate::info!("usage is below the space quota again", "in-use-bytes" => used);
        }
    }

    /// Names the remedy if history fills the store. That may show only some time after a threshold, once it has been measured.
    pub(crate) fn tick(&mut self, published: &Published) {
        let space = published.space();
        if space.is_complete {
            self.current_bytes = space.current_bytes;
        }

        self.advised = self.advised.min(self.logged.percent);
        let is_new = self.advised < self.logged.percent;
        if is_new && space.is_complete && space.is_mostly_history() && !space.compacts_by_space {
            self.advised = self.logged.percent;
            let start = published.journal.history_start(space.compacted);
            let age = start.map(|start| Duration::from_secs(start.age.as_secs()));
            crate::warn!(
                "history is filling the space quota; to discard the oldest history before writes fail, run `reevectl setting set \
                 compact-by-space true`, or start the members with --compact-by-space",
                "history-bytes" => space.history_bytes,
                "history-age-at-least" => age.unwrap_or_default(),
                "current-keys-bytes" => space.current_bytes,
                "quota-size-bytes" => published.quota_bytes(),
            );
        }
    }

    /// Whether the lowest threshold has been reached.
    pub(crate) fn is_nearly_used(&self) -> bool {
        self.used.percent > 0
    }
}

/// The highest threshold that a usage has reached, or 0.
#[derive(Debug, Default)]
struct Threshold {
    percent: u64,
}

impl Threshold {
    /// Updates the current threshold. Returns whether it changed.
    fn update(&mut self, used: u64, quota: u64) -> bool {
        let percent = |bytes: u64| (u128::from(bytes) * 100 / u128::from(quota.max(1))) as u64;
        let now = if quota == 0 {
            0
        } else {
            percent(used).min(100)
        };
        let reached = |percent: u64| THRESHOLDS.into_iter().rfind(|step| *step <= percent);
        let highest = reached(now).unwrap_or(0);
        let has_fallen = now + HYSTERESIS < self.percent;
        if highest > self.percent || has_fallen {
            return std::mem::replace(&mut self.percent, highest) != highest;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_threshold_is_logged_once_until_usage_falls_well_below_it() {
        let mut watch = Threshold::default();
        let mut logged = |used| watch.update(used, 1000).then_some(watch.percent);
        assert_eq!(logged(799), None);
        assert_eq!(logged(800), Some(80));
        assert_eq!(logged(899), None);
        assert_eq!(logged(1200), Some(100));
        assert_eq!(logged(990), None);
        assert_eq!(logged(1000), None);
        assert_eq!(logged(979), Some(90));
        assert_eq!(logged(100), Some(0));
        assert_eq!(logged(950), Some(90));
        assert!(
            !Threshold::default().update(u64::MAX, 0),
            "no threshold applies without a quota"
        );
    }
}
