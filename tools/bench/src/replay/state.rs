//! Compares a store's keys, values and leases with the state at the end of a trace.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;

use reeve_cli::counted;
use twox_hash::XxHash3_64;

use super::driver::lease_id;
use super::script::Script;
use crate::error::{BenchResult, check_stop};
use crate::messages::requests::Range;
use crate::messages::responses::{KeyValue, range_count, range_keys};
use crate::method::Method;
use crate::pages::Page;
use crate::servers::Servers;
use crate::trace::{Kind, Reader, Record};

/// Keeps the table of hashes under 150 MB. A larger trace is compared in several passes, each for a part of the keys.
const RECORDS_PER_PASS: u64 = 7_000_000;
const QUOTED_KEY_BYTES: usize = 200;

/// Describes the differences, if there are any.
pub(super) fn check(
    script: &Script,
    servers: &Servers,
    lease_base: i64,
    stop: &AtomicBool,
) -> BenchResult<Option<String>> {
    let passes = (script.contents.keys + script.contents.changes).div_ceil(RECORDS_PER_PASS);
    let hash = |value: &[u8], lease: i64| XxHash3_64::oneshot(value) ^ lease.cast_unsigned();
    let mut differences = 0;
    let mut example = None;
    let mut report = |key: &[u8], problem: &str| {
        differences += 1;
        let key = key[..key.len().min(QUOTED_KEY_BYTES)].escape_ascii();
        example.get_or_insert_with(|| format!("\"{key}\" {problem}"));
    };
    for pass in 0..passes {
        let select = |key: &[u8]| Some(XxHash3_64::oneshot(key)).filter(|id| id % passes == pass);
        let mut expected = HashMap::new();
        scan_trace(script, stop, |record| {
            let Some(id) = select(&record.key) else {
                return;
            };
            match record.kind() {
                Kind::Delete => expected.remove(&id),
                _ => expected.insert(id, hash(&record.value, lease_id(lease_base, record.lease))),
            };
        })?;
        scan_store(servers, stop, |found| {
            let Some(id) = select(found.key) else { return };
            match expected.remove(&id) {
                Some(recorded) if recorded == hash(found.value, found.lease) => {}
                Some(_) => report(found.key, "has another value or lease"),
                None => report(found.key, "should not exist"),
            }
        })?;
        if !expected.is_empty() {
            scan_trace(script, stop, |record| {
                if select(&record.key).is_some_and(|id| expected.remove(&id).is_some()) {
                    report(&record.key, "is missing");
                }
            })?;
        }
    }
    Ok(example.map(|example| {
        format!(
            "the final state differs in {}: {example}",
            counted(differences, "key")
        )
    }))
}

fn scan_trace(
    script: &Script,
    stop: &AtomicBool,
    mut each: impl FnMut(&Record),
) -> BenchResult<()> {
    let mut reader = Reader::open(&script.options.trace)?;
    loop {
        check_stop(stop)?;
        let record = reader.read()?;
        match record.kind() {
            Kind::Key | Kind::Put | Kind::Delete => each(&record),
            Kind::Lease | Kind::Compaction => {}
            Kind::End => return Ok(()),
        }
    }
}

fn scan_store(
    servers: &Servers,
    stop: &AtomicBool,
    mut each: impl FnMut(KeyValue<'_>),
) -> BenchResult<()> {
    let mut client = servers.client()?;
    let mut page = Page::first(b"");
    loop {
        check_stop(stop)?;
        let request = Range {
            key: &page.key,
            end: &page.end(),
            limit: page.limit,
            ..Range::default()
        };
        let response = client.call(Method::Range, |out| request.write(out))?;
        range_keys(&response).for_each(&mut each);
        let keys = Vec::from_iter(range_keys(&response).map(|found| found.key));
        if !page.advance(&keys, response.len(), range_count(&response)) {
            return Ok(());
        }
    }
}
