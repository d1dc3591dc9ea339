//! The queue of received peer messages and connection events that wait for the sequencer, the task that drives Raft.

use crate::runtime::reactor::Signal;
use bytes::Bytes;
use reeve_peer::Lane;
use reeve_raft::{Body, MemberId, Message};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// The approximate queue limit for each lane (urgent or bulk traffic). Above it, the lane's sockets are no longer read.
const MAX_QUEUED_BYTES: usize = 32 << 20;

/// The memory overhead of a message, in addition to its payload.
const MESSAGE_OVERHEAD: usize = 128;

/// A received message or a link event.
#[derive(Debug)]
pub(crate) enum PeerEvent {
    /// A Raft message.
    Message {
        /// The peer whose link delivered it.
        from: MemberId,
        message: Message,
    },
    /// A non-Raft peer message, which the node handles.
    NodeMessage {
        /// The peer whose link delivered it.
        from: MemberId,
        bytes: Bytes,
    },
    /// Messages to this peer may have been lost.
    Unreachable(MemberId),
    /// This peer's connections have closed, and it refuses new ones.
    Down(MemberId),
    /// A peer reports that this member was removed from the cluster.
    Removed {
        /// The reporting peer.
        by: MemberId,
    },
}

impl PeerEvent {
    fn bytes(&self) -> usize {
        let data = match self {
            PeerEvent::Message { message, .. } => match &message.body {
                Body::Append { entries, .. } => entries
                    .iter()
                    .map(|entry| entry.data.len() + MESSAGE_OVERHEAD)
                    .sum(),
                Body::Propose { data, .. } => {
                    data.iter().map(|data| data.len() + MESSAGE_OVERHEAD).sum()
                }
                _ => 0,
            },
            PeerEvent::NodeMessage { bytes, .. } => bytes.len(),
            PeerEvent::Unreachable(_) | PeerEvent::Down(_) | PeerEvent::Removed { .. } => 0,
        };
        data + MESSAGE_OVERHEAD
    }
}

#[derive(Debug, Default)]
pub(super) struct Inbox {
    queue: RefCell<VecDeque<(Lane, PeerEvent)>>,
    bytes: [Cell<usize>; 2],
    arrival: Signal,
    /// Reader tasks that wait for the queue to drain.
    readers: RefCell<Vec<Waker>>,
}

impl Inbox {
    fn queued_bytes(&self, lane: Lane) -> &Cell<usize> {
        &self.bytes[usize::from(lane.to_byte())]
    }

    /// Queues an item from a lane. Call [`wake_sequencer`](Self::wake_sequencer) afterwards.
    pub(super) fn put(&self, lane: Lane, event: PeerEvent) {
        let queued_bytes = self.queued_bytes(lane);
        queued_bytes.set(queued_bytes.get() + event.bytes());
        self.queue.borrow_mut().push_back((lane, event));
    }

    /// Wakes the sequencer if the queue is not empty.
    pub(super) fn wake_sequencer(&self) {
        if !self.queue.borrow().is_empty() {
            self.arrival.raise();
        }
    }

    /// Waits until the lane is below its queue limit.
    pub(super) async fn wait_for_capacity(&self, lane: Lane) {
        poll_fn(|context| {
            if self.queued_bytes(lane).get() < MAX_QUEUED_BYTES {
                return Poll::Ready(());
            }
            self.readers.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Removes the oldest item.
    pub(super) fn take(&self) -> Option<PeerEvent> {
        let (lane, event) = self.queue.borrow_mut().pop_front()?;
        let queued_bytes = self.queued_bytes(lane);
        queued_bytes.set(queued_bytes.get() - event.bytes());
        Some(event)
    }

    /// Wakes the readers that wait for capacity. Call this after a series of [`take`](Self::take) calls.
    pub(super) fn wake_readers(&self) {
        let readers = std::mem::take(&mut *self.readers.borrow_mut());
        readers.into_iter().for_each(Waker::wake);
    }

    /// Whether the queue has items. If it is empty, the current task is woken when an item arrives.
    pub(super) fn poll(&self, context: &Context<'_>) -> bool {
        self.arrival.poll(context) || !self.queue.borrow().is_empty()
    }
}
