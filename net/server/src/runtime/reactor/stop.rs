//! Broadcasts a shutdown request to all reactors.

use atomic_waker::AtomicWaker;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::task::Poll;

/// Why a member has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The process has received this signal, or a program has passed a reason of its own to [`StopSignal::raise`].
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

impl Stop {
    /// The reason as the released interface states it. The negative values cannot be mistaken for signal numbers.
    pub(crate) const fn code(self) -> i32 {
        match self {
            Stop::Signal(signal) => signal,
            Stop::SetupFailed => -1,
            Stop::Failed => -2,
            Stop::Removed => -3,
            Stop::Corrupt => -4,
            Stop::Requested => -5,
            Stop::Killed => -6,
        }
    }

    fn from_code(code: i32) -> Stop {
        match code {
            -1 => Stop::SetupFailed,
            -2 => Stop::Failed,
            -3 => Stop::Removed,
            -4 => Stop::Corrupt,
            -5 => Stop::Requested,
            -6 => Stop::Killed,
            signal => Stop::Signal(signal),
        }
    }
}

/// A shutdown flag that is raised once and seen by every reactor. Clones share it.
#[derive(Clone, Debug)]
pub struct StopSignal {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The reason for the shutdown, or zero if the signal has not been raised.
    reason: AtomicI32,
    wakers: Vec<AtomicWaker>,
}

impl StopSignal {
    /// Creates a signal for `reactors` reactors.
    pub fn new(reactors: usize) -> StopSignal {
        let wakers = (0..reactors).map(|_| AtomicWaker::new()).collect();
        StopSignal {
            shared: Arc::new(Shared {
                reason: AtomicI32::new(0),
                wakers,
            }),
        }
    }

    /// Raises the signal. `reason` is a Unix signal number or another non-zero value; only the first reason is kept.
    pub fn raise(&self, reason: i32) {
        assert_ne!(
            reason, 0,
            "zero is reserved for a signal that is not raised"
        );
        let shared = &self.shared;
        if shared
            .reason
            .compare_exchange(0, reason, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
        {
            for waker in &shared.wakers {
                waker.wake();
            }
        }
    }

    /// The reason, if it has been raised.
    pub fn reason(&self) -> Option<i32> {
        Some(self.shared.reason.load(Ordering::Acquire)).filter(|reason| *reason != 0)
    }

    /// Waits until it is raised. One task per reactor may wait.
    pub async fn raised(&self, reactor: usize) -> i32 {
        poll_fn(|cx| {
            self.shared.wakers[reactor].register(cx.waker());
            self.reason().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Raises the signal. Only the first cause is kept.
    pub(crate) fn raise_for(&self, cause: Stop) {
        self.raise(cause.code());
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.reason().is_some()
    }

    pub(crate) fn cause(&self) -> Option<Stop> {
        self.reason().map(Stop::from_code)
    }

    /// Waits until the signal is raised. One task per reactor may wait.
    pub(crate) async fn wait(&self, reactor: usize) -> Stop {
        Stop::from_code(self.raised(reactor).await)
    }
}

#[cfg(test)]
mod tests {
    use super::Stop;

    #[test]
    fn every_reason_keeps_its_released_code() {
        for code in -64..=64 {
            assert_eq!(Stop::from_code(code).code(), code);
        }
        let released = [Stop::Failed, Stop::Removed, Stop::Corrupt];
        assert_eq!(released.map(Stop::code), [-2, -3, -4]);
    }
}
