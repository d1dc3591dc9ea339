//! Decides the verdict of `compare` and `versus`.

use super::comparison::Report;
use crate::error::BenchError;
use crate::options::RatioThresholds;
use crate::summary::{Case, FirstServer, Goal};
use crate::thresholds::Thresholds;
use crate::verdict::{Breaches, Verdict};

impl Report<'_> {
    /// Applies the thresholds to the second server, in every case and round.
    pub(crate) fn judge(&mut self, thresholds: &Thresholds, ratios: &RatioThresholds) {
        let mut all = Breaches::new();
        for case in self.cases {
            let missed = breaches(case, thresholds, ratios).into_iter();
            all.extend(missed.map(|text| format!("{}, {}: {text}", self.names[1], case.name)));

            let unchecked = ratios.unchecked(|measure| case.ratio(measure));
            self.notes
                .extend(unchecked.map(|text| format!("{text} ({}).", case.name)));
        }

        let problem = self.cases.iter().find_map(incompleteness);
        self.verdict = Verdict::new(problem.map(BenchError::Partial), all);
    }
}

/// Whether the case asks `versus` if a rate holds. A failure of Reeve under that load then answers the question.
fn is_failure_a_miss(case: &Case) -> bool {
    let has_target = case.rate.is_some() || matches!(case.goal, Goal::HighestRate { .. });
    has_target && case.first == FirstServer::MayFail
}

/// Why the case lacks results that the verdict needs, if it does.
fn incompleteness(case: &Case) -> Option<String> {
    let (Some(comparison), FirstServer::MayFail) = (&case.comparison, case.first) else {
        return case.failures.first().cloned();
    };
    match case.runs(1).find_map(|run| run.failure()) {
        Some(_) if is_failure_a_miss(case) => None,
        failure => failure.or(comparison.ended_early.clone()),
    }
}

fn breaches(case: &Case, thresholds: &Thresholds, ratios: &RatioThresholds) -> Breaches {
    let mut breaches = Breaches::new();
    for run in case.runs(1) {
        breaches.extend(run.failure().filter(|_| is_failure_a_miss(case)));
        breaches.extend(thresholds.check(run));
    }

    let has_first_lost =
        case.reaches_target(0) == Some(false) || case.runs(0).any(|run| run.failure().is_some());
    breaches.extend(ratios.check(|measure| case.ratio(measure), has_first_lost));
    breaches
}
