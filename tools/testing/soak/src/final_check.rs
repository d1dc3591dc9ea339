//! Checks the whole store against the model while no writes are in flight.

use super::contested::Contested;
use super::context::{Caller, RunContext};
use super::keyspace::{Event, Keyspace};
use super::maintenance::hash;
use super::values::Pool;
use super::worker::Worker;
use super::{SoakResult, violation};
use reeve_bench::messages::requests::Range;
use reeve_bench::messages::responses::range_count;
use reeve_bench::messages::{bytes, integer};
use reeve_bench::method::Method;
use reeve_bench::target::Target;

/// Checks that the store has no key or revision that the workers did not create, and that HashKV returns the hash that etcd would.
pub(super) fn check(
    context: &RunContext,
    target: &Target,
    workers: &mut [Worker<'_>],
) -> SoakResult {
    let mut caller = Caller::connect(context, target)?;
    let mut contested = context.contested();
    contested.check_everything(&mut caller)?;
    let worker_keyspaces = workers.iter_mut().map(Worker::keys);
    let spaces: Vec<&Keyspace> = worker_keyspaces
        .chain([Contested::keys(&contested)])
        .collect();

    let all = Range {
        key: b"\0",
        end: b"\0",
        count_only: true,
        ..Range::default()
    };
    let response = caller.call(Method::Range, |out| all.write(out))?;
    let count = range_count(&response.message);
    let expected: usize = spaces.iter().map(|keys| keys.live_keys()).sum();
    if count != expected as i64 {
        return Err(violation!(
            "the store holds {count} keys, expected {expected}"
        ));
    }
    let (revision, expected) = (response.revision, context.expected_revision());
    if revision != expected {
        return Err(violation!(
            "the store is at revision {revision}, expected {expected}"
        ));
    }
    let [found, compacted, _] = hash(&mut caller, revision)?;
    let expected = expected_hash(&spaces, &context.pool);
    if found != i64::from(expected) {
        return Err(violation!(
            "HashKV at revision {revision}, compacted at {compacted}, is {found}, expected {expected}"
        ));
    }
    Ok(())
}

/// Computes etcd's HashKV: a CRC-32C over the bucket name `key`, followed by each revision and its record in revision order.
fn expected_hash(spaces: &[&Keyspace], pool: &Pool) -> u32 {
    let mut changes = Vec::new();
    for keys in spaces {
        keys.collect_hashed_events(&mut changes);
    }
    changes.sort_unstable_by_key(|change| change.revision);
    let mut record = Vec::new();
    changes.iter().fold(crc32c::crc32c(b"key"), |crc, change| {
        record.clear();
        write_record(change, pool, &mut record);
        crc32c::crc32c_append(crc, &record)
    })
}

fn write_record(change: &Event, pool: &Pool, out: &mut Vec<u8>) {
    out.extend_from_slice(&change.revision.0.to_be_bytes());
    out.push(b'_');
    out.extend_from_slice(&change.revision.1.to_be_bytes());
    if change.live.is_none() {
        out.push(b't');
    }
    bytes(out, 1, &change.key);
    if let Some(live) = change.live {
        integer(out, 2, live.created);
        integer(out, 3, live.modified);
        integer(out, 4, live.version);
        bytes(out, 5, pool.bytes(live.value));
    }
}
