//! Reports a revision that is ahead of the clock. The jump of a recovery relies on the clock to pass all lost revisions.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::state::{ClusterState, Member};

pub(crate) fn finding(cluster: &ClusterState) -> Option<Finding> {
    let is_ahead = |member: &&Member| {
        let text = member.metrics().unwrap_or_default();
        metrics::value(text, "reeve_revision_ahead_of_clock_seconds") > Some(0.0)
    };
    let names = Vec::from_iter(
        cluster
            .members
            .iter()
            .filter(is_ahead)
            .map(Member::display_name),
    );

    (!names.is_empty()).then(|| Finding {
        severity: Severity::Warning,
        text: phrase!(
            "revision-ahead",
            "the revision is ahead of the clock of {names}: two recoveries from the same backup would issue the same revisions",
            names = names.join(", ")
        ),
        advice: phrase!(
            "correct-clock-or-bump",
            "Correct the clock. If it is right, pass a larger amount to --bump-revision-exactly or --force-new-cluster-bump-exactly at each recovery."
        ),
    })
}
