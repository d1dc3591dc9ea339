//! Publishes and logs that this member is stalled.

use reeve_node::Stall;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The node's stall, as all reactors see it.
#[derive(Debug, Default)]
pub(crate) struct PublishedStall {
    stall: Mutex<Option<Stall>>,
    is_left_behind: AtomicBool,
}

impl PublishedStall {
    fn stall(&self) -> MutexGuard<'_, Option<Stall>> {
        self.stall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stall().is_some()
    }

    /// Why this member cannot serve, if it is left behind.
    pub(crate) fn reason(&self) -> Option<String> {
        let stall = self.stall().filter(|_| self.is_left_behind())?;
        Some(format!("this member is stalled: it waits for {stall}"))
    }

    /// Whether this member cannot serve current reads while another one leads.
    pub(crate) fn is_left_behind(&self) -> bool {
        self.is_left_behind.load(Ordering::Relaxed)
    }

    /// Returns whether [`Self::is_left_behind`] has changed.
    pub(crate) fn update(&self, stall: Option<Stall>, is_left_behind: bool) -> bool {
        if std::mem::replace(&mut *self.stall(), stall) != stall {
            match stall {
                Some(stall) => crate::warn!(
                    "this member is stalled",
                    "waits-for" => stall.to_string(),
                ),
                None => crate::info!("this member makes progress again"),
            }
        }
        self.is_left_behind.swap(is_left_behind, Ordering::Relaxed) != is_left_behind
    }
}
