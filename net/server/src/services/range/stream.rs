//! RangeStream: a range in several messages. The header, `more` and `count` are in the last message, and no message is empty.
//!
//! The keys of each message are found just before its values are read and sent in pieces, so no message has to be held in memory as
//! a whole.

use super::authorize;
use super::found::{FoundRange, RECORDS_PER_SLICE};
use crate::protocols::grpc::{RequestContext, RequestStream, ResponseSink, Status, decode};
use crate::replica::sequencer::SequencerHandle;
use crate::services::pinned_read::PinnedRead;
use crate::services::require_leader::check_leader;
use crate::services::slow::StreamTimer;
use crate::services::stream_guard::StreamGuard;
use crate::services::{convert, encode};
use reeve_api::etcdserverpb as pb;
use reeve_engine::auth::Need;
use reeve_engine::command::check;
use reeve_engine::mvcc::RangeSummary;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;

/// The number of key-values in the first message. The number doubles with each message, up to [`RECORDS_PER_SLICE`].
const FIRST_CHUNK: usize = 10;

pub(super) async fn range_stream(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    requests: RequestStream,
    sink: ResponseSink,
) -> Result<(), Status> {
    check_leader(&handle, &context)?;
    let message = requests.single().await?;
    let request: pb::RangeRequest = decode(message.clone())?;
    let converted = convert::range(&request);
    check::range(&converted)?;
    if !converted.is_default_order() {
        return Err(Status::unimplemented(
            "RangeStream does not support custom sort orders",
        ));
    }
    if converted.has_revision_filters() {
        return Err(Status::unimplemented(
            "RangeStream does not support revision filters",
        ));
    }

    let timer = StreamTimer::start(&handle, &context, message);
    if !request.serializable {
        let linearizable = timer.read_index_wait.time(handle.linearizable());
        linearizable.await.map_err(Status::from)?;
    }
    let guard = StreamGuard::new(&handle, &context).await?;
    let read = PinnedRead::new(&handle);
    let needs = [Need::Read(converted.interval())];
    let revision = authorize(&handle, &context, &read, &needs).await?;
    let range = FoundRange::new(converted, None).at_revision(revision);
    let sent = pin!(send(&guard, &needs, &read, range, &sink, &timer));
    timer.with_page_waits(sent).await
}

async fn send(
    guard: &StreamGuard,
    needs: &[Need<'_>],
    read: &PinnedRead,
    mut range: FoundRange<'_>,
    sink: &ResponseSink,
    timer: &StreamTimer<'_>,
) -> Result<(), Status> {
    let handle = &guard.handle;
    // An allowance also waits for the turns of other requests, which are not the client's time.
    let until_read =
        || read.wait_for_client(timer.client_wait.time(poll_fn(|cx| sink.poll_ready(cx))));

    let mut chunks = Chunks::new(handle.settings.request_bytes / 2);
    loop {
        let (mut missing, summary) = chunks.next(read, &mut range).await?;
        let mut tail = Vec::new();
        if let Some(summary) = &summary {
            encode::put_range_summary(&handle.header(summary.revision), summary, &mut tail);
        }
        let head = encode::range_stream_head(missing + tail.len());
        let length = head.len() + missing + tail.len();
        timer.record_message(length);
        sink.begin(length, head)?;
        while missing > 0 {
            until_read().await?;
            let allowance = read.wait_for_client(sink.allowance()).await?;
            let piece = range.next_piece(read, allowance, missing).await?;
            missing -= piece.len();
            sink.push_piece(piece)?;
        }
        if summary.is_some() {
            sink.push_piece(tail.into())?;
            return Ok(until_read().await?);
        }
        // An error can reach the client only between two messages.
        guard.require(needs).await?;
    }
}

/// Divides the key-values into messages.
struct Chunks {
    /// The encoded sizes of the key-values in each unsent message. The last message may still grow.
    lengths: VecDeque<usize>,
    /// The number of key-values in the last message.
    last_pairs: usize,
    summary: Option<RangeSummary>,
    /// A message is full once it has `pairs` key-values or `bytes` bytes, whichever comes first.
    pairs: usize,
    bytes: usize,
}

impl Chunks {
    fn new(bytes: usize) -> Self {
        Chunks {
            lengths: VecDeque::new(),
            last_pairs: 0,
            summary: None,
            pairs: FIRST_CHUNK,
            bytes: bytes.max(1),
        }
    }

    /// Returns the encoded size of the key-values in the next message, and the range's summary if that message is the last.
    async fn next(
        &mut self,
        read: &PinnedRead,
        range: &mut FoundRange<'_>,
    ) -> Result<(usize, Option<RangeSummary>), Status> {
        // Only the start of another message shows that this one is not the last. A sort must end before the client can delay it.
        while self.summary.is_none() && (self.lengths.len() < 2 || range.is_sorted()) {
            self.summary = range.find_slice(read, |length| self.push(length)).await?;
        }
        let bytes = self.lengths.pop_front().unwrap_or(0);
        Ok((bytes, self.summary.filter(|_| self.lengths.is_empty())))
    }

    fn push(&mut self, length: usize) {
        if let Some(last) = self.lengths.back_mut().filter(|last| **last < self.bytes) {
            if self.last_pairs < self.pairs {
                *last += length;
                self.last_pairs += 1;
                return;
            }
            self.pairs = (self.pairs * 2).min(RECORDS_PER_SLICE as usize);
        }
        self.lengths.push_back(length);
        self.last_pairs = 1;
    }
}
