//! Learners that got no vote, by the reason.

use super::text::{Exposition, Kind};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// The reasons are those that this server gives, so they are few.
static FAILURES: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// Counts one.
pub(crate) fn note_failed_promotion(reason: &str) {
    let mut all = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
    *all.entry(reason.to_owned()).or_default() += 1;
}

pub(super) fn write(to: &mut Exposition) {
    let name = "etcd_server_learner_promote_failures";
    let help = "Learner promotions that failed, by reason.";
    to.family(Kind::Counter, name, help);
    let all = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
    for (reason, count) in &*all {
        to.sample(name, &[("Reason", reason)], *count as f64);
    }
}
