//! Streams that failed because of an invalid client message.

use super::text::{Exposition, Kind};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// Keyed by etcd's name for the stream type. It is updated at most once per RPC, so a lock is cheap enough.
static FAILURES: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());

/// Counts a failed stream.
pub(crate) fn count_failed_stream(streams: &'static str) {
    let mut all = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
    *all.entry(streams).or_default() += 1;
}

pub(super) fn write(to: &mut Exposition) {
    let name = "etcd_network_server_stream_failures_total";
    let help = "Streams that failed because a client message could not be read.";
    to.family(Kind::Counter, name, help);
    let all = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
    for (streams, count) in &*all {
        let labels = [("API", *streams), ("Type", "receive")];
        to.sample(name, &labels, *count as f64);
    }
}
