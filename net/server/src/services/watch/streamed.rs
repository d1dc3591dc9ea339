//! Sends events that do not fit in the memory budget, such as the deletion of a million keys with `prev_kv`.
//!
//! All events of a revision must arrive in one message. The catch-up scan has only computed the size of each message. This module
//! reads the events again for one watcher and sends each message in pieces, as fast as the client reads.

use super::index::Group;
use super::previous::read_previous;
use super::response::{Head, Layout, put_event};
use super::watcher::WatchOptions;
use crate::protocols::grpc::{ResponseSink, Status};
use crate::runtime::budget::{PartlySent, budget};
use crate::services::pinned_read::PinnedRead;
use reeve_engine::btree::ReadView;
use reeve_engine::command::Interval;
use reeve_engine::mvcc::{Budget, Event, Observer, Revision, State, Step, WatchScan};
use reeve_engine::pages::PageAccessError;
use std::ops::ControlFlow;
use std::rc::Rc;

/// The maximum number of changes that are scanned for one piece of a message.
const CHANGES_PER_SLICE: u32 = 512;

/// The events for one watcher, of which only the sizes are known so far.
pub(super) struct StreamedEvents {
    /// The pinned version of the store in which the sizes were computed. `compacted` is its compacted revision.
    pub(super) read: Rc<PinnedRead>,
    pub(super) compacted: i64,
    pub(super) head: Rc<Head>,
    pub(super) watch_id: i64,
    pub(super) group: Rc<Group>,
    pub(super) options: WatchOptions,
    pub(super) first: Revision,
    pub(super) layout: Layout,
}

/// An event in which a piece has ended.
struct PartialEvent {
    revision: Revision,
    produced_bytes: usize,
    encoded: PartlySent,
}

impl PartialEvent {
    /// The next piece, if the event is cached and continues after it. The scan produces the last piece, and so moves past the event.
    fn cached_piece(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let encoded = self.encoded.take();
        let rest = encoded
            .get(self.produced_bytes..)
            .filter(|rest| rest.len() > bytes)?;
        let piece = rest[..bytes].to_vec();
        self.produced_bytes += bytes;
        self.encoded = budget().keep_partly_sent(encoded);
        Some(piece)
    }
}

impl StreamedEvents {
    pub(super) async fn send(&self, sink: &ResponseSink) -> Result<(), Status> {
        let mut scan = self.scan_from(self.first);
        let mut partial = None;
        for part in self.layout.parts() {
            let head = self
                .head
                .for_part(part)
                .encode(self.watch_id, part.is_fragment, 0);
            sink.begin(head.len() + part.bytes, head.into())?;
            let mut missing = part.bytes;
            while missing > 0 {
                let allowance = self.read.wait_for_client(sink.allowance()).await?;
                let mut piece = Vec::new();
                let limit = missing.min(allowance.bytes);
                let step = self
                    .read
                    .view(|view| self.produce(view, &mut scan, &mut partial, limit, &mut piece));
                missing -= piece.len();
                sink.push_piece(budget().responses.count(piece))?;
                let is_done = self.read.finish_slice(step).await?.is_some();
                if is_done && missing > 0 {
                    // On this error, clients resume the watch, and are then told that its revision is compacted.
                    return Err(Status::unavailable(
                        "the events were compacted while they were being sent",
                    ));
                }
            }
        }
        Ok(())
    }

    fn scan_from(&self, first: Revision) -> WatchScan<'static> {
        WatchScan::new(
            Interval::From(&[]),
            first.main,
            self.layout.revision,
            usize::MAX,
        )
        .starting_at(first)
    }

    /// Fills the empty `piece` with up to `limit` bytes of events. Returns `Step::Done` if no more events can follow.
    fn produce(
        &self,
        view: &ReadView<'_>,
        scan: &mut WatchScan<'static>,
        partial: &mut Option<PartialEvent>,
        limit: usize,
        piece: &mut Vec<u8>,
    ) -> Result<Step<()>, PageAccessError> {
        // The compacted revision can change only after the pin was released. Even a compaction exactly at the first event's
        // revision removes that event's previous value.
        let state = State::load(view)?;
        if state.compacted != self.compacted && state.compacted >= self.first.main {
            return Ok(Step::Done(()));
        }
        if let Some(cached) = partial.as_mut().and_then(|event| event.cached_piece(limit)) {
            *piece = cached;
            return Ok(Step::Yield);
        }

        let mut encoder = Encoder {
            events: self,
            view,
            state,
            piece,
            limit,
            partial,
            previous: Vec::new(),
        };
        let step = scan.step_for(view, &mut Budget::new(CHANGES_PER_SLICE), &mut encoder);
        if let Some(event) = partial {
            *scan = self.scan_from(event.revision);
            return step.map(|_| Step::Yield);
        }
        Ok(if step? == Step::Yield {
            Step::Yield
        } else {
            Step::Done(())
        })
    }
}

/// Encodes scanned events into one piece of a message.
struct Encoder<'a, 'v> {
    events: &'a StreamedEvents,
    view: &'a ReadView<'v>,
    state: State,
    piece: &'a mut Vec<u8>,
    limit: usize,
    partial: &'a mut Option<PartialEvent>,
    previous: Vec<u8>,
}

impl Observer for Encoder<'_, '_> {
    fn wants(&mut self, key: &[u8]) -> bool {
        self.events.group.watched.contains(key)
    }

    fn take(&mut self, event: &Event<'_>) -> Result<ControlFlow<()>, PageAccessError> {
        let options = self.events.options;
        if !options.passes(event) {
            return Ok(ControlFlow::Continue(()));
        }
        if options.prev_kv {
            let is_watched = |key: &[u8]| self.events.group.watched.contains(key);
            read_previous(
                self.view,
                &self.state,
                event,
                &is_watched,
                &mut self.previous,
            )?;
        }
        let start = self.piece.len();
        put_event(event.message, &self.previous, self.piece);

        let skipped = self.partial.take().map_or(0, |event| event.produced_bytes);
        if self.piece.len() > skipped + self.limit {
            *self.partial = Some(PartialEvent {
                revision: event.revision,
                produced_bytes: skipped + self.limit - start,
                encoded: budget().keep_partly_sent(self.piece[start..].to_vec()),
            });
            self.piece.truncate(skipped + self.limit);
        }
        self.piece
            .drain(start..self.piece.len().min(start + skipped));
        if self.piece.capacity() > 2 * self.limit {
            self.piece.shrink_to(self.limit);
        }
        Ok(ControlFlow::Continue(()))
    }

    fn is_slice_full(&self) -> bool {
        self.piece.len() >= self.limit
    }
}
