//! Rates one member's use of its quota.

use crate::figures::{Figures, roughly};
use crate::finding::Severity;
use crate::phrase::{Phrase, phrase};
use crate::reported::COMPACTED_REVISION;
use crate::state::Member;
use crate::{metrics, settings};
use reeve_client::human_bytes;
use reeve_client::settings::Setting;

/// The percentages of the quota that get a warning, and that are a problem.
pub(crate) const NEARLY_FULL: u64 = 80;
pub(crate) const FULL: u64 = 95;

/// Below this percentage of the quota, a short burst of writes says nothing about the future.
const SMALL: u64 = 5;

/// History that nothing compacts gets a warning at this percentage of the quota, even while it does not grow.
const LARGE: u64 = 50;

const HOUR: f64 = 3600.0;

/// History gets a warning if it will fill the quota within this many seconds.
const HISTORY_HORIZON: f64 = 30.0 * 24.0 * HOUR;

/// Kubernetes compacts this often, in seconds. Other clients that compact are expected to do so within `MAX_CLIENT_INTERVAL`.
const KUBERNETES_INTERVAL: f64 = 300.0;
const MAX_CLIENT_INTERVAL: f64 = 6.0 * HOUR;

/// The store of a reachable member with a quota.
pub(crate) struct Store<'a> {
    pub(crate) member: &'a Member,
    pub(crate) used: u64,
    pub(crate) quota: u64,
    pub(crate) figures: Option<Figures>,
    pub(crate) compacts_by_space: bool,
}

impl<'a> Store<'a> {
    pub(crate) fn of(member: &'a Member) -> Option<Self> {
        let status = member.status.as_ref().ok()?;
        Some(Store {
            member,
            used: member.quota_usage(status).unsigned_abs(),
            quota: u64::try_from(status.db_size_quota)
                .ok()
                .filter(|quota| *quota > 0)?,
            figures: Figures::of(member),
            compacts_by_space: settings::enabled(member, Setting::CompactBySpace).is_some(),
        })
    }

    pub(crate) fn percent_of(&self, bytes: u64) -> u64 {
        bytes.saturating_mul(100) / self.quota
    }

    pub(crate) fn pressure(&self) -> u64 {
        self.percent_of(match self.figures {
            Some(figures) if self.compacts_by_space => figures.current_bytes,
            _ => self.used,
        })
    }

    /// Whether discarding history is enough to end the trouble.
    pub(crate) fn is_filled_by_history(&self) -> bool {
        self.figures.is_some_and(|figures| {
            let is_nearly_full = self.percent_of(self.used) >= NEARLY_FULL;
            !self.compacts_by_space
                && self.percent_of(figures.current_bytes) < NEARLY_FULL
                && self.percent_of(figures.history_bytes) >= SMALL
                && (is_nearly_full || figures.history_bytes >= figures.current_bytes / 3)
        })
    }

    pub(crate) fn severity(&self) -> Option<Severity> {
        let of_level = match self.pressure() {
            FULL.. => Some(Severity::Problem),
            NEARLY_FULL.. => Some(Severity::Warning),
            _ => None,
        };
        of_level.into_iter().chain(self.outlook()).min()
    }

    /// The severity of where the store is heading.
    fn outlook(&self) -> Option<Severity> {
        let figures = self.figures?;
        let until_full = figures.seconds_until_full.unwrap_or(f64::INFINITY);
        if !self.is_filled_by_history() {
            // A bulk load looks the same, and ends by itself.
            return (self.pressure() >= SMALL && until_full < HOUR).then_some(Severity::Warning);
        }

        // The forecast knows only the settings. A client that has compacted recently will probably do so again in time.
        let has_retention = figures.retained_bytes.is_some();
        let was_compacted = metrics::value(self.member.metrics()?, COMPACTED_REVISION) > Some(0.0);
        let age = figures.history_seconds.unwrap_or(0.0);
        if !has_retention && was_compacted && age < MAX_CLIENT_INTERVAL {
            return (until_full < KUBERNETES_INTERVAL.max(age / 2.0)).then_some(Severity::Warning);
        }

        match until_full {
            ..HOUR => Some(Severity::Problem),
            ..HISTORY_HORIZON => Some(Severity::Warning),
            _ if has_retention => None,
            _ if self.percent_of(figures.history_bytes) >= LARGE => Some(Severity::Warning),
            _ => Some(Severity::Note),
        }
    }

    pub(crate) fn describe(&self) -> Phrase {
        let usage = phrase!(
            "near-quota",
            "{name} uses {percent} % of its quota of {quota}",
            name = self.member.display_name(),
            percent = self.percent_of(self.used),
            quota = human_bytes(self.quota)
        );
        let Some(figures) = self.figures else {
            return usage;
        };

        let mut text = phrase!(
            "keys-and-history",
            "{usage}, with {current} of current keys and {history} of history",
            usage = usage,
            current = human_bytes(figures.current_bytes),
            history = human_bytes(figures.history_bytes)
        );
        if let Some(age) = figures.history_seconds {
            text = phrase!(
                "history-reaches-back",
                "{text} that reaches back {time}",
                text = text,
                time = roughly(age)
            );
        }
        match figures.seconds_until_full {
            Some(seconds) if seconds > 0.0 => phrase!(
                "full-in",
                "{text}; at the present rate, it is full in {time}",
                text = text,
                time = roughly(seconds)
            ),
            _ => text,
        }
    }
}

/// The percentage of a member's quota that does not give way to writes by itself; 0 if it is unreachable or has no quota.
#[must_use]
pub fn pressure(member: &Member) -> u64 {
    Store::of(member).map_or(0, |store| store.pressure())
}
