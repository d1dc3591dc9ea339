//! Checks the limits on the ratios of a comparison. Unlike absolute thresholds, they hold on a host of any speed.

use super::number::number;
use crate::figures::Measure;
use crate::options::RatioThresholds;
use crate::verdict::Breaches;

impl RatioThresholds {
    /// The thresholds that are set, each with its flag.
    fn limits(&self) -> impl Iterator<Item = (Measure, &'static str, f64)> {
        let all = [
            (Measure::Cpu, "--max-cpu-ratio", self.max_cpu_ratio),
            (Measure::Memory, "--max-rss-ratio", self.max_rss_ratio),
            (Measure::P50, "--max-p50-ratio", self.max_p50_ratio),
            (Measure::P99, "--max-p99-ratio", self.max_p99_ratio),
            (Measure::Rate, "--min-rate-ratio", self.min_rate_ratio),
        ];
        all.into_iter()
            .filter_map(|(measure, flag, limit)| Some((measure, flag, limit?)))
    }

    /// A threshold without a ratio is missed, unless the first server has lost already by failing or by falling behind.
    pub(crate) fn check(
        &self,
        ratio: impl Fn(Measure) -> Option<f64>,
        has_first_lost: bool,
    ) -> Breaches {
        let breach = |(measure, flag, limit)| {
            let Some(ratio) = ratio(measure) else {
                return (!has_first_lost).then(|| {
                    format!("{flag} cannot be checked, because that figure has no ratio")
                });
            };
            let is_missed = if measure == Measure::Rate {
                ratio < limit
            } else {
                ratio > limit
            };
            is_missed.then(|| format!("the ratio {} misses {flag} {limit}", number(ratio)))
        };
        self.limits().filter_map(breach).collect()
    }

    /// A note that names the thresholds without a ratio, if there are any.
    pub(crate) fn unchecked(&self, ratio: impl Fn(Measure) -> Option<f64>) -> Option<String> {
        let unchecked = self
            .limits()
            .filter(|(measure, ..)| ratio(*measure).is_none());
        let flags = Vec::from_iter(unchecked.map(|(_, flag, _)| flag));
        (!flags.is_empty()).then(|| format!("There is no ratio for {}", flags.join(", ")))
    }
}
