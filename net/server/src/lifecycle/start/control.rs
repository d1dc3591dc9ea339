//! Connects an embedded member with the program that has started it. It takes the place of signals and of systemd.

use crate::replica::published::Published;
use crate::runtime::reactor::StopSignal;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

/// The life cycle of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Starting,
    Ready,
    Stopped,
}

/// The channel to one run of a member.
pub(crate) struct Control {
    /// Raised with `Stop::Requested` or `Stop::Killed`.
    pub(crate) stop: StopSignal,
    phase: Mutex<Phase>,
    phase_changed: Condvar,
    /// The member's ID and status, once its data directory is open.
    member: OnceLock<(u64, Weak<Published>)>,
    failure: OnceLock<String>,
}

impl Control {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Control {
            stop: StopSignal::new(1),
            phase: Mutex::new(Phase::Starting),
            phase_changed: Condvar::new(),
            member: OnceLock::new(),
            failure: OnceLock::new(),
        })
    }

    pub(crate) fn advance(&self, next: Phase) {
        let mut phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        *phase = next.max(*phase);
        self.phase_changed.notify_all();
    }

    /// Waits until the member has reached `wanted` or a later phase, or until the timeout. Returns its phase.
    pub(crate) fn wait_for(&self, wanted: Phase, timeout: Duration) -> Phase {
        let phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = (self.phase_changed).wait_timeout_while(phase, timeout, |now| *now < wanted);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }

    pub(super) fn set_member(&self, id: u64, published: &Arc<Published>) {
        self.member.get_or_init(|| (id, Arc::downgrade(published)));
    }

    pub(crate) fn member_id(&self) -> Option<u64> {
        self.member.get().map(|(id, _)| *id)
    }

    /// The ID of the leader that the member knows.
    pub(crate) fn leader_id(&self) -> Option<u64> {
        let published = self.member.get()?.1.upgrade()?;
        Some(published.leader()).filter(|id| *id != 0)
    }

    pub(super) fn set_failure(&self, reason: String) {
        self.failure.get_or_init(|| reason);
    }

    /// Why the member has failed after its start.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }
}
