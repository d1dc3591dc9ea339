//! Streams that failed because of an invalid client message.

use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use std::collections::BTreeMap;

/// Keyed by etcd's name for the stream type. It is updated at most once per RPC, so a lock is cheap enough.
static FAILURES: MemberLocal<BTreeMap<&'static str, u64>> = MemberLocal::new();

/// Counts a failed stream.
pub(crate) fn count_failed_stream(streams: &'static str) {
    FAILURES.with(|all| {
        *all.entry(streams).or_default() += 1;
    });
}

pub(super) fn write(to: &mut Exposition) {
    let name = "etcd_network_server_stream_failures_total";
    let help = "Streams that failed because a client message could not be read.";
    to.family(Kind::Counter, name, help);
    let all = FAILURES.get();
    for (streams, count) in &all {
        let labels = [("API", *streams), ("Type", "receive")];
        to.sample(name, &labels, *count as f64);
    }
}
