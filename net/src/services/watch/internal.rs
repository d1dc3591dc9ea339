//! Watches that this server keeps for services of its own.

use super::OpenStream;
use super::hub::Hub;
use super::index::Watched;
use super::outbox::Sink;
use super::watcher::WatchOptions;
use crate::grpc::Status;
use crate::reactor::Signal;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::WatchResponse;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

/// Messages that a service has not taken yet.
#[derive(Default)]
pub(super) struct Inbox {
    messages: RefCell<VecDeque<Bytes>>,
    bytes: Cell<usize>,
    arrived: Signal,
}

impl Inbox {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(super) fn push(&self, message: Bytes) {
        self.bytes.set(self.bytes.get() + message.len());
        self.messages.borrow_mut().push_back(message);
        self.arrived.raise();
    }

    async fn next(&self) -> Bytes {
        loop {
            let message = self.messages.borrow_mut().pop_front();
            if let Some(message) = message {
                self.bytes.set(self.bytes.get() - message.len());
                return message;
            }
            self.arrived.wait().await;
        }
    }
}

/// A watch of one service: like a Watch call, but without a client. It ends when it is dropped.
pub(crate) struct InternalWatch {
    stream: OpenStream,
    inbox: Rc<Inbox>,
}

impl InternalWatch {
    /// Follows nothing yet.
    pub(crate) fn new(hub: &Rc<Hub>) -> Self {
        let inbox = Rc::<Inbox>::default();
        let number = hub.open_stream(Sink::Service(Rc::clone(&inbox)));
        let hub = Rc::clone(hub);
        InternalWatch {
            stream: OpenStream { hub, number },
            inbox,
        }
    }

    /// Follows these keys as well, from a revision on.
    pub(crate) async fn add(&self, watched: Watched, from: i64) -> Result<(), Status> {
        let options = WatchOptions::default();
        let OpenStream { hub, number } = &self.stream;
        while let Err(stop) = hub.create(*number, 0, &watched, options, from) {
            hub.gate().resolve(stop).await?;
        }
        Ok(())
    }

    /// The next message with events; `None` if the watch cannot go on, because what it would show next is compacted or cannot
    /// be read.
    pub(crate) async fn next(&self) -> Result<Option<WatchResponse>, Status> {
        loop {
            let response = WatchResponse::decode(self.inbox.next().await)?;
            if response.canceled {
                return Ok(None);
            }
            if !response.events.is_empty() {
                return Ok(Some(response));
            }
        }
    }
}
