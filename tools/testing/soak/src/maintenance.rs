//! Runs compactions and HashKV concurrently with the workers.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::context::{Caller, RunContext};
use super::{SoakResult, violation};
use reeve_bench::messages::requests;
use reeve_bench::messages::responses::number_of;
use reeve_bench::method::Method;
use reeve_bench::target::Target;

/// Time between two compactions.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two HashKV requests for the same revision, whose results must be equal.
const HASH_PAUSE: Duration = Duration::from_secs(1);
/// Time limit for a compaction. Under write load, a physical compaction writes pages at a limited rate, and in a large store it
/// rewrites all pages, which takes minutes.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of revisions that a compaction retains.
const MAX_RETAINED_REVISIONS: i64 = 20_000;

/// Periodically compacts at a recent revision, and checks HashKV after every third compaction.
pub(super) fn run(context: &RunContext, target: &Target) -> SoakResult {
    let mut caller = Caller::connect_with(context, target, COMPACTION_TIMEOUT)?;
    let mut random = fastrand::Rng::with_seed(context.seed ^ 0x57e3);
    for round in 1.. {
        context.pause(COMPACTION_INTERVAL);
        if context.is_over() {
            break;
        }
        compact(&mut caller, &mut random)?;
        if round % 3 == 0 {
            hash_twice(&mut caller)?;
        }
    }
    Ok(())
}

fn compact(caller: &mut Caller<'_>, random: &mut fastrand::Rng) -> SoakResult {
    let context = caller.context;
    let done = context.compaction_done.load(SeqCst);
    let revision = context.newest() - random.i64(0..MAX_RETAINED_REVISIONS);
    if revision <= done {
        return Ok(());
    }
    let physical = random.bool();
    context.compaction_begun.store(revision, SeqCst);
    caller.call(Method::Compact, |out| {
        requests::compact(out, revision, physical);
    })?;
    context.compaction_done.store(revision, SeqCst);
    context.contested().forget_before(revision);
    Ok(())
}

/// Checks that concurrent writes do not change the hash at an earlier revision.
fn hash_twice(caller: &mut Caller<'_>) -> SoakResult {
    let revision = caller.context.newest();
    let first = hash(caller, revision)?;
    caller.context.pause(HASH_PAUSE);
    let second = hash(caller, revision)?;
    if first == second {
        return Ok(());
    }
    Err(violation!(
        "HashKV at revision {revision} returned hash, compact revision and hash revision {second:?}, expected {first:?} as before"
    ))
}

/// Returns HashKV's hash, compact revision and hash revision.
pub(super) fn hash(caller: &mut Caller<'_>, revision: i64) -> SoakResult<[i64; 3]> {
    let response = caller.call(Method::HashKV, |out| requests::hash_kv(out, revision))?;
    Ok([2, 3, 4].map(|field| number_of(&response.message, field)))
}
