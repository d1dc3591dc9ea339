//! The Space service, which `reevectl du` and `reevectl doctor` use.

use super::cluster::ClusterOptions;
use super::readings;
use crate::metrics;
use crate::protocols::grpc::{Code, RequestContext, Router, Status};
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::{spawn_blocking, yield_to_requests};
use bytes::Bytes;
use reeve_api::spacepb::{self as pb, space_methods};
use reeve_engine::auth::Need;
use reeve_engine::command::Interval;
use reeve_engine::mvcc::{Budget, Revision, State, Step, StoredChange, StoredChangesTask};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The changes that are visited per slice (one bounded step, after which the task yields).
const CHANGES_PER_SLICE: u32 = 512;

/// A part of a scan ends after this time, or once its response has about this size.
const PART_DURATION: Duration = Duration::from_millis(200);
const PART_BYTES: usize = 256 << 10;

pub(super) fn register(
    router: &mut Router,
    handle: &Rc<SequencerHandle>,
    options: &ClusterOptions,
) {
    let (source, options) = (Rc::clone(handle), options.clone());
    router.unary_message(space_methods::METRICS, move |_, _: pb::MetricsRequest| {
        let (handle, options) = (Rc::clone(&source), options.clone());
        async move {
            let readings = readings::collect(&handle, &options).await;
            let text = spawn_blocking(move || metrics::expose(readings)).await;
            Ok(pb::MetricsResponse { text })
        }
    });

    let handle = Rc::clone(handle);
    router.unary_message(space_methods::SCAN, move |context, request| {
        scan(Rc::clone(&handle), context, request)
    });
    router.unary_message(space_methods::OVERTAKEN, |_, _: pb::OvertakenRequest| {
        std::future::ready(Ok(metrics::last_overtaken_watcher()))
    });
}

/// The sums of one part.
#[derive(Default)]
struct Sums {
    groups: BTreeMap<Bytes, pb::Group>,
    bytes: usize,
}

impl Sums {
    fn add(&mut self, prefix: &[u8], change: &StoredChange<'_>) {
        let group = match self.groups.get_mut(prefix) {
            Some(group) => group,
            None => {
                self.bytes += size_of::<pb::Group>() + prefix.len();
                let prefix = Bytes::copy_from_slice(prefix);
                self.groups.entry(prefix.clone()).or_insert(pb::Group {
                    prefix,
                    ..pb::Group::default()
                })
            }
        };
        if change.is_current {
            group.current_bytes += change.bytes;
        } else {
            group.history_bytes += change.bytes;
        }
    }
}

async fn scan(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::ScanRequest,
) -> Result<pb::ScanResponse, Status> {
    let Some(grouping) = request.grouping.filter(pb::Grouping::is_valid) else {
        let text = "invalid grouping: the separator must have 1 to 4 bytes, and the depth must be 1 to 100";
        return Err(Status::new(Code::InvalidArgument, text));
    };
    let keys = Interval::new(&request.key, &request.range_end);
    let needs = [Need::Read(keys)];
    handle.require_in(PagerLane::Read, &context, &needs).await?;

    let start = match request.start {
        Some(start) => start,
        None => {
            let state = handle.read(|reader| State::load(&reader.view())).await?;
            pb::Position {
                last_revision: state.revision,
                ..pb::Position::default()
            }
        }
    };
    let mut task = StoredChangesTask {
        keys,
        next: Revision::new(start.revision.max(0), start.sub_revision.max(0)),
        last: start.last_revision,
    };
    let (sums, is_done) = scan_part(&handle, &mut task, &grouping).await?;

    // The scan has read newer versions of the store than the first check.
    handle.require_in(PagerLane::Read, &context, &needs).await?;
    Ok(pb::ScanResponse {
        groups: sums.groups.into_values().collect(),
        next: (!is_done).then_some(pb::Position {
            revision: task.next.main,
            sub_revision: task.next.sub,
            ..start
        }),
    })
}

/// Also returns whether this was the last part.
async fn scan_part(
    handle: &SequencerHandle,
    task: &mut StoredChangesTask<'_>,
    grouping: &pb::Grouping,
) -> Result<(Sums, bool), Status> {
    let (mut sums, started_at, first) = (Sums::default(), Instant::now(), task.next);
    while task.next == first || (started_at.elapsed() < PART_DURATION && sums.bytes < PART_BYTES) {
        let store = handle.store();
        let mut add = |change: StoredChange<'_>| sums.add(grouping.prefix_of(&change.key), &change);
        let step = task.step(&store.view(), &mut Budget::new(CHANGES_PER_SLICE), &mut add);
        match step {
            Ok(Step::Done(())) => return Ok((sums, true)),
            Ok(Step::Refused(refusal)) => return Err(refusal.into()),
            Ok(Step::Yield) => {}
            Err(error) => store.resolve(error).await?,
        }
        yield_to_requests().await;
    }
    Ok((sums, false))
}
