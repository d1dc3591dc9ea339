//! The results of the `/livez` and `/readyz` checks.

use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use std::collections::BTreeMap;

/// The probe and the check.
type Name = (&'static str, &'static str);

#[derive(Clone, Copy, Default)]
struct Results {
    successes: u64,
    errors: u64,
    is_healthy: bool,
}

/// Probes run only every few seconds, so a lock is cheap enough.
static RESULTS: MemberLocal<BTreeMap<Name, Results>> = MemberLocal::new();

/// Records the result of a check.
pub(crate) fn record_check(path: &'static str, check: &'static str, is_healthy: bool) {
    RESULTS.with(|all| {
        let results = all.entry((path, check)).or_default();
        results.is_healthy = is_healthy;
        if is_healthy {
            results.successes += 1
        } else {
            results.errors += 1
        }
    });
}

pub(super) fn write(to: &mut Exposition) {
    let all = RESULTS.get();
    let name = "etcd_server_healthcheck";
    to.family(
        Kind::Gauge,
        name,
        "Latest result of each /livez and /readyz check.",
    );
    for ((path, check), results) in &all {
        let labels = [("name", *check), ("type", *path)];
        to.sample(name, &labels, f64::from(u8::from(results.is_healthy)));
    }
    let name = "etcd_server_healthchecks_total";
    to.family(
        Kind::Counter,
        name,
        "Checks of /livez and /readyz, by result.",
    );
    for ((path, check), results) in &all {
        for (status, count) in [("success", results.successes), ("error", results.errors)] {
            let labels = [("name", *check), ("status", status), ("type", *path)];
            to.sample(name, &labels, count as f64);
        }
    }
}
