//! Failed learner promotions, by reason.

use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use std::collections::BTreeMap;

/// The reasons are this server's own messages, so there are few of them.
static FAILURES: MemberLocal<BTreeMap<String, u64>> = MemberLocal::new();

/// Counts a failed promotion.
pub(crate) fn count_failed_promotion(reason: &str) {
    FAILURES.with(|all| {
        *all.entry(reason.to_owned()).or_default() += 1;
    });
}

pub(super) fn write(to: &mut Exposition) {
    let name = "etcd_server_learner_promote_failures";
    let help = "Learner promotions that failed, by reason.";
    to.family(Kind::Counter, name, help);
    let all = FAILURES.get();
    for (reason, count) in &all {
        to.sample(name, &[("Reason", reason)], *count as f64);
    }
}
