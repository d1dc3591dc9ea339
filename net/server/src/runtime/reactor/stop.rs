//! Broadcasts a shutdown request to all reactors.

use atomic_waker::AtomicWaker;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

/// Why a member has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The process has received this signal.
    Signal(i32),
    /// The program that embeds the member has asked for a graceful shutdown.
    Requested,
    /// The reactors have dropped all their work at once.
    Killed,
    /// The member was removed from its cluster.
    Removed,
    /// The setup of a reactor has failed.
    SetupFailed,
    /// A component has failed, and has logged the cause.
    Failed,
    /// Like `Failed`, but the member's data is corrupt, so a restart will not help.
    Corrupt,
}

/// A shutdown flag that is raised once and seen by every reactor. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct StopSignal {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    cause: OnceLock<Stop>,
    wakers: Vec<AtomicWaker>,
}

impl StopSignal {
    /// Creates a signal for `reactors` reactors.
    pub(crate) fn new(reactors: usize) -> StopSignal {
        let wakers = (0..reactors).map(|_| AtomicWaker::new()).collect();
        StopSignal {
            shared: Arc::new(Shared {
                cause: OnceLock::new(),
                wakers,
            }),
        }
    }

    /// Raises the signal. Only the first cause is kept.
    pub(crate) fn raise_for(&self, cause: Stop) {
        if self.shared.cause.set(cause).is_ok() {
            self.shared.wakers.iter().for_each(AtomicWaker::wake);
        }
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.cause().is_some()
    }

    pub(crate) fn cause(&self) -> Option<Stop> {
        self.shared.cause.get().copied()
    }

    /// Waits until the signal is raised. One task per reactor may wait.
    pub(crate) async fn wait(&self, reactor: usize) -> Stop {
        poll_fn(|cx| {
            self.shared.wakers[reactor].register(cx.waker());
            self.cause().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
