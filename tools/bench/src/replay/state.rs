//! Compares a store's keys, values and leases with the state at the end of a trace, and removes that state.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use reeve_cli::counted;
use twox_hash::XxHash3_64;

use super::driver::lease_id;
use super::script::{REQUEST_OVERHEAD_BYTES, Script};
use crate::client::Client;
use crate::error::{BenchResult, check_stop};
use crate::messages::requests::{Range, Txn};
use crate::messages::responses::{KeyValue, range_count, range_keys};
use crate::method::Method;
use crate::pages::Page;
use crate::target::Target;
use crate::trace::{Kind, Reader, Record};

/// Keeps the table of hashes under 150 MB. A larger trace is compared in several passes, each for a part of the keys.
const RECORDS_PER_PASS: u64 = 7_000_000;
const QUOTED_KEY_BYTES: usize = 200;
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Describes the differences at the first endpoint that has any. Each member applies the writes to its own store.
///
/// A lost key leaves no difference if the trace deletes it, but adds to `empty_deletes`, the deletes for which the server had no key.
pub(super) fn check(
    script: &Script,
    target: &Target,
    lease_base: i64,
    empty_deletes: u64,
    stop: &AtomicBool,
) -> BenchResult<Option<String>> {
    let mut lost_keys = 0;
    for endpoint in &target.endpoints {
        let connect = || Client::connect(target, endpoint, PAGE_TIMEOUT);
        let (differences, unknown_keys) = check_member(script, connect, lease_base, stop)?;
        if let Some(differences) = differences {
            return Ok(Some(format!("{differences} on {}", endpoint.authority)));
        }
        lost_keys = empty_deletes.saturating_sub(unknown_keys);
    }
    let keys = counted(lost_keys, "key");
    Ok((lost_keys > 0).then(|| format!("the server lost {keys} before the recorded delete")))
}

/// Deletes the trace's keys by name. A range would include keys that another client has written since the check.
pub(super) fn delete_keys(script: &Script, mut client: Client) -> BenchResult<()> {
    let mut reader = Reader::open(&script.options.trace)?;
    let mut keys = BTreeSet::<Vec<u8>>::new();
    let mut bytes = REQUEST_OVERHEAD_BYTES;
    loop {
        let mut record = reader.read()?;
        record.value.clear();
        let is_full = keys.len() >= script.limits.operations
            || bytes + record.request_bytes() > script.limits.bytes;
        if is_full || record.kind() == Kind::End {
            client.call(Method::Txn, |out| {
                for key in std::mem::take(&mut keys) {
                    Txn(out).then_delete(&key);
                }
            })?;
            bytes = REQUEST_OVERHEAD_BYTES;
        }
        match record.kind() {
            Kind::End => return Ok(()),
            Kind::Key | Kind::Put if keys.insert(record.key.to_vec()) => {
                bytes += record.request_bytes()
            }
            _ => {}
        }
    }
}

/// Also counts the deletes of keys that the trace does not hold, which an incomplete listing or watch causes.
fn check_member(
    script: &Script,
    connect: impl Fn() -> BenchResult<Client>,
    lease_base: i64,
    stop: &AtomicBool,
) -> BenchResult<(Option<String>, u64)> {
    let passes = (script.contents.keys + script.contents.changes).div_ceil(RECORDS_PER_PASS);
    let hash = |value: &[u8], lease: i64| XxHash3_64::oneshot(value) ^ lease.cast_unsigned();
    let mut unknown_keys = 0;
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
            if record.kind() == Kind::Delete {
                unknown_keys += u64::from(expected.remove(&id).is_none());
            } else {
                expected.insert(id, hash(&record.value, lease_id(lease_base, record.lease)));
            }
        })?;
        scan_store(connect()?, stop, |found| {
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
    let description = example.map(|example| {
        format!(
            "the final state differs in {}: {example}",
            counted(differences, "key")
        )
    });
    Ok((description, unknown_keys))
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
    mut client: Client,
    stop: &AtomicBool,
    mut each: impl FnMut(KeyValue<'_>),
) -> BenchResult<()> {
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
