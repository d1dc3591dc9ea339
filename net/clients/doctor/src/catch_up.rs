//! Reports the progress of a member that receives a snapshot or the log after it.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::state::{ClusterState, Member};
use reeve_client::human_bytes;

/// The metrics in which a leader reports the members that catch up.
pub const CATCH_UP_METRICS: [&str; 3] = [
    "reeve_catch_up_sent_bytes",
    "reeve_catch_up_remaining_bytes",
    "reeve_catch_up_remaining_seconds",
];

pub(crate) fn finding(cluster: &ClusterState, member: &Member) -> Option<Finding> {
    let id = format!("{:x}", member.id);
    let [sent, remaining, seconds] = CATCH_UP_METRICS.map(|name| {
        let pages = cluster.members.iter().filter_map(Member::metrics);
        let mut samples = pages.flat_map(|text| metrics::lines(text, name));
        samples.find(|(labels, _)| metrics::label(labels, "To") == Some(&id))
    });
    let (labels, sent) = sent?;
    let stage = match metrics::label(labels, "stage")? {
        "snapshot" => phrase!("a-snapshot", "a snapshot"),
        _ => phrase!("log-after-snapshot", "the log after its snapshot"),
    };
    let seconds = seconds?.1;
    let (outlook, advice) = if seconds.is_finite() {
        (
            phrase!(
                "seconds-left",
                "about {seconds} s left",
                seconds = format!("{seconds:.0}")
            ),
            phrase!(
                "wait-for-transfer",
                "Wait for it. Restarting it or the leader starts the transfer again."
            ),
        )
    } else {
        (
            phrase!("not-gaining", "and it is not gaining"),
            phrase!(
                "speed-up-transfer",
                "Check again in a minute. If it is still not gaining, check that it is running, and give it a faster disk or link, or reduce the writes."
            ),
        )
    };
    Some(Finding {
        severity: Severity::Warning,
        text: phrase!(
            "catching-up",
            "{name} is receiving {stage}: {sent} of about {total}, {outlook}",
            name = member.display_name(),
            stage = stage,
            sent = human_bytes(sent as u64),
            total = human_bytes((sent + remaining?.1) as u64),
            outlook = outlook
        ),
        advice,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_catches_up_is_reported_and_not_told_to_restart() {
        for (seconds, outlook) in [("12", "about 12 s left"), ("+Inf", "not gaining")] {
            let samples = CATCH_UP_METRICS.iter().zip(["1000", "3000", seconds]);
            let lines = samples
                .map(|(name, value)| format!("{name}{{To=\"b\",stage=\"snapshot\"}} {value}\n"));
            let text = crate::reported::needed_metrics(&String::from_iter(lines));
            let leader = Member {
                status: Ok(Default::default()),
                http_responses: vec![("metrics", Ok(text))],
                ..Member::new(1, "m1", false)
            };
            let cluster = ClusterState {
                members: vec![leader, Member::new(11, "new", true)],
                ..ClusterState::default()
            };
            assert_eq!(finding(&cluster, &cluster.members[0]), None);
            let found = format!("{:?}", crate::findings(&cluster));
            assert!(found.contains("new is receiving a snapshot"), "{found}");
            assert!(
                found.contains(outlook) && !found.contains("Restart it"),
                "{found}"
            );
        }
    }
}
