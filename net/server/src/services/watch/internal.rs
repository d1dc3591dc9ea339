//! Watches that the Lock and Election services use internally.

use super::OpenStream;
use super::hub::Hub;
use super::index::WatchedKeys;
use super::outbox::Sink;
use super::watcher::WatchOptions;
use crate::protocols::grpc::Status;
use crate::replica::pager::PagerLane;
use crate::runtime::reactor::Signal;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::WatchResponse;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

/// Messages that a service has not taken yet.
#[derive(Default)]
pub(super) struct Inbox {
    /// The pieces of each message. Pieces with events are shared with other watchers.
    messages: RefCell<VecDeque<Vec<Bytes>>>,
    bytes: Cell<usize>,
    arrived: Signal,
}

impl Inbox {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Queues a message. Each piece must consist of whole fields, so that it can be decoded in place.
    pub(super) fn push(&self, first: Bytes, rest: &[Bytes]) {
        let message = [&[first], rest].concat();
        self.bytes.set(self.bytes.get() + length(&message));
        self.messages.borrow_mut().push_back(message);
        self.arrived.raise();
    }

    pub(super) async fn next(&self) -> Vec<Bytes> {
        loop {
            let message = self.messages.borrow_mut().pop_front();
            if let Some(message) = message {
                self.bytes.set(self.bytes.get() - length(&message));
                return message;
            }
            self.arrived.wait().await;
        }
    }
}

fn length(pieces: &[Bytes]) -> usize {
    pieces.iter().map(Bytes::len).sum()
}

/// A watch stream without a client connection. Dropping it cancels the watch.
pub(crate) struct InternalWatch {
    stream: OpenStream,
    inbox: Rc<Inbox>,
}

impl InternalWatch {
    /// Creates a stream without watchers.
    pub(crate) fn new(hub: &Rc<Hub>) -> Self {
        let inbox = Rc::<Inbox>::default();
        let number = hub.open_stream(Sink::Service(Rc::clone(&inbox)));
        let hub = Rc::clone(hub);
        InternalWatch {
            stream: OpenStream { hub, number },
            inbox,
        }
    }

    /// Adds a watcher for these keys, starting at revision `from`.
    pub(crate) async fn add(&self, watched: WatchedKeys, from: i64) -> Result<(), Status> {
        let options = WatchOptions::default();
        let OpenStream { hub, number } = &self.stream;
        while let Err(error) = hub.create(*number, 0, &watched, options, from) {
            hub.handle().resolve(PagerLane::Write, error).await?;
        }
        Ok(())
    }

    /// The next response with events; `None` if the watch was cancelled because its next events are compacted or unreadable.
    pub(crate) async fn next(&self) -> Result<Option<WatchResponse>, Status> {
        loop {
            let mut response = WatchResponse::default();
            for piece in self.inbox.next().await {
                response.merge(piece)?;
            }
            if response.canceled {
                return Ok(None);
            }
            if !response.events.is_empty() {
                return Ok(Some(response));
            }
        }
    }
}
