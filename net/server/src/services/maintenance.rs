//! The Maintenance service: Status, Hash, HashKV and MoveLeader. The other methods have their own modules.

mod defragment;
mod permit;
mod snapshot;

use super::require_leader::check_leader;
use super::{alarm, downgrade, errors};
use crate::config::{CLUSTER_VERSION, ETCD_VERSION};
use crate::metrics::{DurationHistogram, observe};
use crate::protocols::grpc::{RequestContext, Router, Status};
use crate::replica::sequencer::SequencerHandle;
use crate::replica::store_reader::StoreReader;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, yield_if_needed};
use permit::Permit;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use reeve_engine::mvcc::{Budget, HashKvTask, HashTask, KvHash, State, Step};
use reeve_engine::pages::Outcome;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The number of records that are hashed per slice (one bounded step, after which the task may yield).
const RECORDS_PER_SLICE: u32 = 512;

/// Registers the service.
pub(crate) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    defragment::register(router, handle);
    snapshot::register(router, handle);
    let status_handle = Rc::clone(handle);
    router.unary_message(
        maintenance_methods::STATUS,
        move |context, _: pb::StatusRequest| status(Rc::clone(&status_handle), context),
    );
    let alarm_handle = Rc::clone(handle);
    router.unary_message(maintenance_methods::ALARM, move |context, request| {
        alarm::alarm(Rc::clone(&alarm_handle), context, request)
    });
    let hash_handle = Rc::clone(handle);
    router.unary_message(
        maintenance_methods::HASH,
        move |context, _: pb::HashRequest| hash(Rc::clone(&hash_handle), context),
    );
    let hash_kv_handle = Rc::clone(handle);
    router.unary_message(maintenance_methods::HASH_KV, move |context, request| {
        hash_kv(Rc::clone(&hash_kv_handle), context, request)
    });
    let downgrade_handle = Rc::clone(handle);
    router.unary_message(maintenance_methods::DOWNGRADE, move |context, request| {
        downgrade::downgrade(Rc::clone(&downgrade_handle), context, request)
    });
    let move_leader_handle = Rc::clone(handle);
    router.unary_message(
        maintenance_methods::MOVE_LEADER,
        move |context, request: pb::MoveLeaderRequest| {
            move_leader(Rc::clone(&move_leader_handle), context, request.target_id)
        },
    );
}

async fn status(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
) -> Result<pb::StatusResponse, Status> {
    check_leader(&handle, &context)?;
    own_status(&handle).await
}

pub(super) async fn own_status(handle: &SequencerHandle) -> Result<pb::StatusResponse, Status> {
    let revision = handle
        .read(|reader| State::load(&reader.view()))
        .await?
        .revision;
    let published = &handle.published;
    let size = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let mut errors = Vec::new();
    if published.leader() == 0 {
        errors.push("etcdserver: no leader".to_owned());
    }
    errors.extend(published.stall.reason());
    let alarms = alarm::raised(handle).await?;
    errors.extend(alarms.into_iter().map(alarm::describe));
    let target = downgrade::target(handle).await?;
    Ok(pb::StatusResponse {
        header: Some(handle.header(revision)),
        version: ETCD_VERSION.to_owned(),
        db_size: size(published.file_bytes()),
        leader: published.leader(),
        raft_index: published.committed(),
        raft_term: published.term(),
        raft_applied_index: published.applied(),
        errors,
        db_size_in_use: size(published.used_bytes()),
        is_learner: published.is_learner(),
        storage_version: CLUSTER_VERSION.to_owned(),
        db_size_quota: published.reported_quota(),
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: target.is_some(),
            target_version: target.unwrap_or_default(),
        }),
    })
}

/// Transfers leadership and waits until the target is the leader. The response has no header.
async fn move_leader(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    to: u64,
) -> Result<pb::MoveLeaderResponse, Status> {
    check_leader(&handle, &context)?;
    handle.transfer_leadership(to).await?;
    let deadline = Instant::now() + handle.settings.timeout;
    while handle.published.leader() != to {
        if Instant::now() >= deadline {
            return Err(errors::transfer_timed_out());
        }
        handle.published.check_serving()?;
        reactor::sleep(Duration::from_millis(2)).await;
    }
    Ok(pb::MoveLeaderResponse::default())
}

/// Waits for the permit to compute a hash. Only one hash is computed at a time.
async fn permit_to_hash(handle: &SequencerHandle) -> Result<Permit, Status> {
    Permit::take(
        &handle.published,
        |published| &published.hashes,
        1,
        || false,
    )
    .await
}

async fn hash(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
) -> Result<pb::HashResponse, Status> {
    check_leader(&handle, &context)?;
    let _permit = permit_to_hash(&handle).await?;
    let started_at = Instant::now();
    let mut task = HashTask::new();
    let store = handle.store();
    let pin = store.pin();
    let (hash, revision) = finish(&store, &mut || {
        let view = store.view_pinned(&pin);
        view.map(|view| task.step(&view, &mut Budget::new(RECORDS_PER_SLICE)))
    })
    .await?;
    observe(DurationHistogram::Hash, started_at.elapsed());
    Ok(pb::HashResponse {
        header: Some(handle.header(revision)),
        hash,
    })
}

/// The hash of the history up to `revision`, or up to the current revision if that is 0.
pub(super) async fn hash_up_to(handle: &SequencerHandle, revision: i64) -> Result<KvHash, Status> {
    let _permit = permit_to_hash(handle).await?;
    let state = handle.read(|reader| State::load(&reader.view())).await?;
    let hash_cache = &handle.published.hash_cache;
    if revision == state.compacted
        && let Some(cached) = hash_cache.at(revision)
    {
        let revision = state.revision;
        return Ok(KvHash { revision, ..cached });
    }
    let started_at = Instant::now();
    let mut task = HashKvTask::new(revision * i64::from(!is_planted(Bug::HashOfCurrentRevision)));
    let store = handle.store();
    let pin = store.pin();
    let hash = finish(&store, &mut || {
        let view = store.view_pinned(&pin);
        view.map(|view| task.step(&view, &mut Budget::new(RECORDS_PER_SLICE)))
    })
    .await?;
    observe(DurationHistogram::HashKv, started_at.elapsed());
    hash_cache.keep(hash);
    Ok(hash)
}

async fn hash_kv(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::HashKvRequest,
) -> Result<pb::HashKvResponse, Status> {
    check_leader(&handle, &context)?;
    let KvHash {
        hash,
        compact_revision,
        hash_revision,
        revision,
    } = hash_up_to(&handle, request.revision).await?;
    let header = Some(handle.header(revision));
    Ok(pb::HashKvResponse {
        header,
        hash,
        compact_revision,
        hash_revision,
    })
}

/// Calls `step` until it is done. `step` returns `None` if the version of the store that it reads is no longer pinned.
async fn finish<T>(
    store: &StoreReader,
    step: &mut dyn FnMut() -> Option<Outcome<Step<T>>>,
) -> Result<T, Status> {
    loop {
        match step() {
            None => {
                return Err(Status::internal(
                    "the read took too long: its pinned pages were released",
                ));
            }
            Some(Ok(Step::Done(done))) => return Ok(done),
            Some(Ok(Step::Refused(refusal))) => return Err(refusal.into()),
            Some(Ok(Step::Yield)) => yield_if_needed().await,
            Some(Err(error)) => store.resolve(error).await?,
        }
    }
}
