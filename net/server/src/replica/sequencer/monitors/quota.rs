//! Logs warnings as the store approaches the space quota. Only [`Published`] decides which requests are rejected.

use crate::replica::published::Published;

/// The percentages of the quota at which a warning is logged.
const THRESHOLDS: [u64; 3] = [80, 90, 100];
/// A threshold is reset only when usage falls this many percentage points below it, because usage fluctuates constantly.
const HYSTERESIS: u64 = 2;

/// Remembers the highest threshold that was logged.
#[derive(Debug, Default)]
pub(crate) struct QuotaMonitor {
    logged: u64,
}

impl QuotaMonitor {
    /// Checks the current usage and logs any threshold that it has crossed.
    pub(crate) fn check(&mut self, published: &Published) {
        let (used, quota) = (published.counted_bytes(), published.quota_bytes());
        let before = self.logged;
        if !self.update(used, quota) {
            return;
        }
        if self.logged == 100 {
            crate::warn!(
                "the space quota is exceeded: writes that grow the store are rejected; delete keys and compact, or raise the quota \
                 with `reevectl setting set quota-backend-bytes`",
                "quota-size-bytes" => quota,
                "in-use-bytes" => used,
            );
        } else if self.logged > before {
            crate::warn!(
                "the space quota is almost reached",
                "percent" => self.logged,
                "quota-size-bytes" => quota,
                "in-use-bytes" => used,
            );
        } else if before == 100 {
            crate::info!("usage is below the space quota again", "in-use-bytes" => used);
        }
    }

    /// Whether the lowest threshold has been reached.
    pub(crate) fn is_nearly_used(&self) -> bool {
        self.logged > 0
    }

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
        let has_fallen = now + HYSTERESIS < self.logged;
        if highest > self.logged || has_fallen {
            return std::mem::replace(&mut self.logged, highest) != highest;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_threshold_is_logged_once_until_usage_falls_well_below_it() {
        let mut watch = QuotaMonitor::default();
        let mut logged = |used| watch.update(used, 1000).then_some(watch.logged);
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
            !QuotaMonitor::default().update(u64::MAX, 0),
            "no threshold applies without a quota"
        );
    }
}
