//! A watch that keeps receiving while its events are processed.
//!
//! Processing can take long: a mirror's destination is down, or a command or the reader of the output is slow. A watch that is not
//! read meanwhile is not resumed either, and falls behind the next compaction.

use prost::Message as _;
use reeve_api::etcdserverpb::WatchResponse;
use reeve_client::Watch;
use std::collections::VecDeque;
use std::convert::Infallible;
use tonic::Status;

/// Beyond this backlog, the watch waits for its consumer.
const MAX_BACKLOG_BYTES: usize = 256 << 20;

pub(super) struct BufferedWatch<'a> {
    watch: Watch<'a>,
    backlog: VecDeque<Result<WatchResponse, Status>>,
    backlog_bytes: usize,
}

impl<'a> BufferedWatch<'a> {
    pub(super) fn new(watch: Watch<'a>) -> Self {
        BufferedWatch {
            watch,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
        }
    }

    pub(super) fn request_progress(&mut self) {
        self.watch.request_progress();
    }

    /// As [`Watch::next`]. A failure is returned after the responses that preceded it.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Status> {
        let Some(received) = self.backlog.pop_front() else {
            return self.watch.next().await;
        };
        self.backlog_bytes -= received.as_ref().map_or(0, memory_of);
        received
    }

    /// Adds responses to the backlog until it is full or the watch has failed. This is cancel-safe.
    pub(super) async fn receive(&mut self) -> Infallible {
        while self.backlog_bytes < MAX_BACKLOG_BYTES && !matches!(self.backlog.back(), Some(Err(_)))
        {
            let received = self.watch.next().await;
            self.backlog_bytes += received.as_ref().map_or(0, memory_of);
            self.backlog.push_back(received);
        }
        std::future::pending().await
    }

    /// Runs `work`, and receives meanwhile.
    pub(super) async fn receive_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            outcome = work => outcome,
            never = self.receive() => match never {},
        }
    }
}

/// Small events take several times their encoded size.
fn memory_of(response: &WatchResponse) -> usize {
    let events = response.events.capacity() * size_of::<reeve_api::mvccpb::Event>();
    size_of::<WatchResponse>() + events + response.encoded_len()
}
