//! The load generator's monotonic clock: nanoseconds since its first use in this process.

use std::sync::OnceLock;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Nanoseconds since this process's epoch. It is a plain integer because it is stored per request and embedded in the values of
/// watched keys.
pub type Nanos = u64;

/// One second.
pub const SECOND: Nanos = 1_000_000_000;

static EPOCH: OnceLock<Instant> = OnceLock::new();

fn epoch() -> Instant {
    *EPOCH.get_or_init(Instant::now)
}

/// The current time.
#[must_use]
pub fn now() -> Nanos {
    epoch().elapsed().as_nanos() as Nanos
}

/// The wall clock, in seconds since the Unix epoch.
pub(crate) fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// `duration` in nanoseconds.
#[must_use]
pub fn nanos(duration: Duration) -> Nanos {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Nanoseconds as microseconds.
#[must_use]
pub fn micros(nanos: u64) -> f64 {
    nanos as f64 / 1e3
}

/// Parses a duration in Go's syntax, such as `500ms` or `1m30s`. It also accepts a bare number of seconds, and `min` for minutes.
///
/// # Errors
/// A message that describes the expected format.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let go_syntax = if text.chars().all(|c| c.is_ascii_digit() || c == '.') {
        format!("{text}s")
    } else {
        text.replace("min", "m")
    };
    reeve_platform::duration::parse_duration(&go_syntax).map_err(|_| {
        format!("invalid duration {text:?}: expected a value such as 500ms, 10s or 1m30s")
    })
}

/// Like [`parse_duration`], but requires a unit, because a bare number would mean seconds where milliseconds were meant.
pub(crate) fn parse_latency(text: &str) -> Result<Duration, String> {
    if text.parse::<f64>().is_ok() {
        return Err(format!("a unit is required, as in {text}ms"));
    }
    parse_duration(text)
}
