//! What `/livez` and `/readyz` have found, check by check.

use super::text::{Exposition, Kind};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// The path and the check.
type Name = (&'static str, &'static str);

#[derive(Clone, Copy, Default)]
struct Found {
    successes: u64,
    errors: u64,
    is_well: bool,
}

/// Somebody looks every few seconds: a lock harms nobody here.
static FOUND: Mutex<BTreeMap<Name, Found>> = Mutex::new(BTreeMap::new());

/// Counts a check.
pub(crate) fn note_check(path: &'static str, check: &'static str, is_well: bool) {
    let mut all = FOUND.lock().unwrap_or_else(PoisonError::into_inner);
    let found = all.entry((path, check)).or_default();
    found.is_well = is_well;
    match is_well {
        true => found.successes += 1,
        false => found.errors += 1,
    }
}

pub(super) fn write(to: &mut Exposition) {
    let all = FOUND.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let name = "etcd_server_healthcheck";
    to.family(
        Kind::Gauge,
        name,
        "Latest result of each /livez and /readyz check.",
    );
    for ((path, check), found) in &all {
        let labels = [("name", *check), ("type", *path)];
        to.sample(name, &labels, f64::from(u8::from(found.is_well)));
    }
    let name = "etcd_server_healthchecks_total";
    to.family(
        Kind::Counter,
        name,
        "Checks of /livez and /readyz, by result.",
    );
    for ((path, check), found) in &all {
        for (status, count) in [("success", found.successes), ("error", found.errors)] {
            let labels = [("name", *check), ("status", status), ("type", *path)];
            to.sample(name, &labels, count as f64);
        }
    }
}
