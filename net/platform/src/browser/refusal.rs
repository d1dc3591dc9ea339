//! What the client and the operator learn about a refused request.

use super::Caller;
use crate::log::RepeatedLines;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How much of a header is quoted. The longest DNS name fits, with a scheme and a port.
const MAX_QUOTED_CHARS: usize = 270;

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Refusal {
    /// The request comes from a page of this origin.
    #[error(
        "This server refuses requests from web pages of other origins. To allow this one, add {0:?} to --cors."
    )]
    Origin(String),
    /// The request has this host name.
    #[error(
        "This server refuses browsers that use the name {0:?}, to prevent DNS rebinding. Use TLS or an IP address, or add the \
         name to --browser-hosts."
    )]
    Host(String),
    /// The request has this host name, and need not be from a browser.
    #[error("This server refuses the Host {0:?}, because --host-whitelist does not list it.")]
    Whitelist(String),
    /// A browser has addressed the peer port.
    #[error("the peer port does not serve web browsers")]
    PeerPort,
}

impl Refusal {
    /// The HTTP status of the response.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            // Status 403 would make etcd conclude that it was removed.
            Refusal::PeerPort => 401,
            Refusal::Origin(_) => 403,
            Refusal::Host(_) | Refusal::Whitelist(_) => 421,
        }
    }
}

/// Logs refusals, with a limit on repeats, because a page can send any number of requests.
#[derive(Debug)]
pub struct RefusalLog(Mutex<RepeatedLines<Refusal>>);

impl Default for RefusalLog {
    fn default() -> Self {
        RefusalLog(Mutex::new(RepeatedLines::every(LOG_INTERVAL)))
    }
}

impl RefusalLog {
    /// Logs a refusal, unless the same one was logged recently.
    pub fn record(&self, refusal: &Refusal, caller: &Caller<'_>) {
        let lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(suppressed) = lines.should_log(refusal.clone()) else {
            return;
        };
        drop(lines);

        crate::warn!(
            "refused an HTTP request",
            "error" => refusal.to_string(),
            "user-agent" => shortened(caller.user_agent),
            "suppressed" => suppressed,
        );
    }
}

/// The part of a header's value that a response or a log line quotes.
pub(super) fn shortened(value: &str) -> String {
    value.chars().take(MAX_QUOTED_CHARS).collect()
}
