//! Lets a task wait for a result from another thread.

use atomic_waker::AtomicWaker;
use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

/// A slot for one value, sent by a thread to the single task that waits for it.
pub(crate) struct ThreadReply<T> {
    value: Mutex<Option<T>>,
    waker: AtomicWaker,
}

impl<T> Default for ThreadReply<T> {
    fn default() -> Self {
        ThreadReply {
            value: Mutex::new(None),
            waker: AtomicWaker::new(),
        }
    }
}

impl<T> ThreadReply<T> {
    /// Stores the value and wakes the task.
    pub(crate) fn send(&self, value: T) {
        *self.lock() = Some(value);
        self.waker.wake();
    }

    /// Waits for the value.
    pub(crate) async fn wait(&self) -> T {
        poll_fn(|context| {
            self.waker.register(context.waker());
            self.lock().take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Ignores poisoning, because the slot is never left partly modified.
    fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;
    use std::sync::Arc;

    #[test]
    fn the_value_arrives_whether_it_is_sent_before_or_after_the_wait() {
        for is_early in [true, false] {
            let reply = Arc::new(ThreadReply::default());
            let sender = Arc::clone(&reply);
            let thread = std::thread::spawn(move || sender.send(7));
            if is_early {
                thread.join().unwrap();
            }
            assert_eq!(block_on(reply.wait()), 7);
        }
    }
}
