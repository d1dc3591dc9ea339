//! A bounded queue into a reactor, with one wakeup per batch.
//!
//! Waking another core costs as much as a small request, so [`MailboxSender::push`] does not wake the receiver. A producer pushes a
//! batch and then calls [`MailboxSender::wake`] once. If the receiver is already awake, that costs one atomic swap.

use crate::runtime::sync::AtomicBool;
use atomic_waker::AtomicWaker;
use crossbeam::queue::SegQueue;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

/// [`MailboxSender::send_lazily`] wakes the receiver once this many requests wait, so that a busy receiver works on them early.
const MAX_LAZY_REQUESTS: usize = 32;

/// Which of the two queues of a mailbox an item goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Raft messages, keepalives and compaction, which a flood of client requests must not delay. Drained first.
    System,
    /// Client requests.
    Client,
}

/// How many items each queue holds. Concurrent senders can exceed it by one item each.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    /// Items of [`Priority::System`], at least 1.
    pub(crate) system: usize,
    /// Items of [`Priority::Client`], at least 1.
    pub(crate) client: usize,
}

/// The queue is full. The item is returned, and the caller must apply back-pressure to its own source.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Full<T>(pub T);

/// The queues allocate as they fill. Arrays of the sequencer's capacity would take several megabytes in every member.
struct Shared<T> {
    system: SegQueue<T>,
    client: SegQueue<T>,
    capacity: Capacity,
    waker: AtomicWaker,
    /// A wakeup is pending, or the receiver is draining the queues.
    notified: AtomicBool,
    /// See [`MailboxReceiver::set_returns_soon`].
    returns_soon: AtomicBool,
    /// The requests that were sent without a wakeup since the receiver last began to drain.
    lazy_requests: AtomicUsize,
}

impl<T> Shared<T> {
    fn queue(&self, priority: Priority) -> &SegQueue<T> {
        match priority {
            Priority::System => &self.system,
            Priority::Client => &self.client,
        }
    }

    fn is_empty(&self) -> bool {
        self.system.is_empty() && self.client.is_empty()
    }
}

/// Creates a mailbox. The receiver should be moved to the reactor that owns it.
pub(crate) fn mailbox<T: Send>(capacity: Capacity) -> (MailboxSender<T>, MailboxReceiver<T>) {
    let shared = Arc::new(Shared {
        system: SegQueue::new(),
        client: SegQueue::new(),
        capacity,
        waker: AtomicWaker::new(),
        notified: AtomicBool::new(false),
        returns_soon: AtomicBool::new(false),
        lazy_requests: AtomicUsize::new(0),
    });
    (
        MailboxSender {
            shared: Arc::clone(&shared),
        },
        MailboxReceiver { shared },
    )
}

/// The sending end of a mailbox, usable from any thread.
pub(crate) struct MailboxSender<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Clone for MailboxSender<T> {
    fn clone(&self) -> Self {
        MailboxSender {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<T: Send> MailboxSender<T> {
    /// Queues `item` without waking the receiver. Never blocks.
    pub(crate) fn push(&self, priority: Priority, item: T) -> Result<(), Full<T>> {
        let capacity = match priority {
            Priority::System => self.shared.capacity.system,
            Priority::Client => self.shared.capacity.client,
        };
        let queue = self.shared.queue(priority);
        if queue.len() >= capacity {
            return Err(Full(item));
        }
        queue.push(item);
        Ok(())
    }

    /// Wakes the receiver so that it sees all items pushed so far. Call it once per batch.
    pub(crate) fn wake(&self) {
        if !self.shared.notified.swap(true, Ordering::AcqRel) {
            self.shared.waker.wake();
        }
    }

    /// [`push`](Self::push) and [`wake`](Self::wake), for single items.
    pub(crate) fn send(&self, priority: Priority, item: T) -> Result<(), Full<T>> {
        self.push(priority, item)?;
        self.wake();
        Ok(())
    }

    /// Sends an item of [`Priority::Client`], and does not wake a receiver that [returns soon](MailboxReceiver::set_returns_soon).
    /// The item stands for this many `requests`.
    pub(crate) fn send_lazily(&self, item: T, requests: usize) -> Result<(), Full<T>> {
        self.push(Priority::Client, item)?;
        // A read-modify-write, not a load: a receiver that clears the flag afterwards then sees the item.
        let returns_soon = self.shared.returns_soon.fetch_or(false, Ordering::AcqRel);
        let waiting =
            || requests + (self.shared.lazy_requests).fetch_add(requests, Ordering::Relaxed);
        if !returns_soon || waiting() >= MAX_LAZY_REQUESTS {
            self.wake();
        }
        Ok(())
    }

    /// Whether both queues are empty.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.shared.is_empty()
    }
}

/// The receiving end of a mailbox.
pub(crate) struct MailboxReceiver<T> {
    shared: Arc<Shared<T>>,
}

impl<T: Send> MailboxReceiver<T> {
    /// Removes up to `budget` items, those of [`Priority::System`] first, and returns their number.
    pub(crate) fn drain(&mut self, budget: usize, mut visit: impl FnMut(Priority, T)) -> usize {
        self.shared.lazy_requests.store(0, Ordering::Relaxed);
        let mut taken = 0;
        for priority in [Priority::System, Priority::Client] {
            while taken < budget {
                let Some(item) = self.shared.queue(priority).pop() else {
                    break;
                };
                visit(priority, item);
                taken += 1;
            }
        }
        taken
    }

    /// Declares whether another event will soon wake the receiver, which has no use for lazily sent items until then. Call it
    /// before each wait.
    pub(crate) fn set_returns_soon(&mut self, returns_soon: bool) {
        self.shared
            .returns_soon
            .swap(returns_soon, Ordering::AcqRel);
    }

    /// Waits until the mailbox is not empty.
    pub(crate) async fn ready(&mut self) {
        poll_fn(|cx| self.poll_ready(cx)).await;
    }

    /// [`ready`](Self::ready) for hand-written futures.
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.shared.is_empty() {
            return Poll::Ready(());
        }
        self.shared.waker.register(cx.waker());
        // Re-enables wakeups. No item is missed, because a producer pushes before it swaps `notified`. If its swap follows this
        // one, it wakes the receiver. Otherwise the check below sees its item.
        self.shared.notified.swap(false, Ordering::AcqRel);
        if self.shared.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}

impl<T> std::fmt::Debug for MailboxSender<T> {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("MailboxSender")
            .field("system", &self.shared.system.len())
            .field("client", &self.shared.client.len())
            .finish()
    }
}

impl<T> std::fmt::Debug for MailboxReceiver<T> {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("MailboxReceiver")
            .field("system", &self.shared.system.len())
            .field("client", &self.shared.client.len())
            .finish()
    }
}
