//! This member's leader rank, and why a voter of a better rank does not lead.

use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use reeve_doctor::{HANDOVER_WAIT_METRIC, RANK_METRIC};
use reeve_node::HandoverWait;

static RANKS: MemberLocal<(u32, Vec<HandoverWait>)> = MemberLocal::new();

pub(crate) fn record_ranks(rank: u32, waits: Vec<HandoverWait>) {
    RANKS.with(|ranks| *ranks = (rank, waits));
}

pub(super) fn write(to: &mut Exposition) {
    let (rank, waits) = RANKS.get();
    let help = "This member's --leader-rank. Lower ranks are preferred.";
    to.single(Kind::Gauge, RANK_METRIC, help, rank.into());

    let help = "On a leader, the time until it hands over to a voter of a better rank, by the reason for the wait; +Inf if unknown.";
    to.family(Kind::Gauge, HANDOVER_WAIT_METRIC, help);
    for wait in waits {
        let member = format!("{:x}", wait.member);
        let labels = [("To", member.as_str()), ("reason", wait.obstacle.name())];
        let seconds = (wait.remaining_ms).map_or(f64::INFINITY, |ms| ms as f64 / 1000.0);
        to.sample(HANDOVER_WAIT_METRIC, &labels, seconds);
    }
}
