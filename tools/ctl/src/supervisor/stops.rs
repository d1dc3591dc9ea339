//! Decides which of the signals that `reevectl` has received the command still needs.
//!
//! A terminal, `timeout` and systemd signal the command as well, and many programs skip their cleanup at a second signal. The kernel
//! does not report who else got a signal, but such a sender also reaches the supervisor.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// `timeout` and systemd signal `reevectl` first, and the other processes a moment later.
const SENDER_DELAY: Duration = Duration::from_millis(500);

/// A request to stop, with its signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// Only `reevectl` has received it.
    Direct(i32),
    /// The whole process group has received it.
    Group(i32),
}

#[derive(Default)]
pub(super) struct Stops {
    /// The signals of `reevectl`, each with the time at which it is decided.
    forwarded: VecDeque<(i32, Duration)>,
    /// The supervisor's own signals that no forwarded one has matched yet.
    received: BTreeSet<i32>,
}

impl Stops {
    pub(super) fn note_forwarded(&mut self, signal: i32, now: Duration) {
        self.forwarded.push_back((signal, now + SENDER_DELAY));
    }

    pub(super) fn note_received(&mut self, signal: i32) {
        self.received.insert(signal);
    }

    pub(super) fn next_due(&mut self, now: Duration) -> Option<Stop> {
        let (signal, _) = *self.forwarded.front().filter(|(_, at)| now >= *at)?;
        self.forwarded.pop_front();
        if !self.received.remove(&signal) {
            return Some(Stop::Direct(signal));
        }

        // `timeout` signals `reevectl` twice: by itself, and with the group.
        self.forwarded.retain(|(other, _)| *other != signal);
        Some(Stop::Group(signal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use signal_hook::consts::SIGTERM;

    #[test]
    fn a_sender_that_reaches_reevectl_before_the_group_makes_one_stop() {
        let (mut stops, at) = (Stops::default(), Duration::from_millis);
        stops.note_forwarded(SIGTERM, at(0));
        assert_eq!(stops.next_due(at(100)), None);
        stops.note_received(SIGTERM);
        stops.note_forwarded(SIGTERM, at(100));
        assert_eq!(stops.next_due(at(500)), Some(Stop::Group(SIGTERM)));

        stops.note_forwarded(SIGTERM, at(600));
        assert_eq!(stops.next_due(at(1000)), None);
        assert_eq!(stops.next_due(at(1100)), Some(Stop::Direct(SIGTERM)));
    }
}
