//! Polls for a condition, with a timeout.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// For [`await_until`](crate::await_until), whose callers need not depend on tokio.
pub use tokio::time::sleep;

const MIN_DELAY: Duration = Duration::from_millis(5);
const MAX_DELAY: Duration = Duration::from_millis(100);

/// The delays between attempts, until `timeout` has passed. They grow, so that a short wait ends promptly and a long one uses little CPU.
pub fn delays(timeout: Duration) -> impl Iterator<Item = Duration> {
    let started_at = Instant::now();
    std::iter::from_fn(move || {
        let elapsed = started_at.elapsed();
        (elapsed < timeout).then(|| (elapsed / 4).clamp(MIN_DELAY, MAX_DELAY))
    })
}

/// Repeats `attempt` until it succeeds. On timeout, panics with the last error.
#[track_caller]
pub fn until_ok<T, E: Debug>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let mut delays = delays(timeout);
    loop {
        match (attempt(), delays.next()) {
            (Ok(value), _) => return value,
            (Err(_), Some(delay)) => std::thread::sleep(delay),
            (Err(error), None) => panic!("timed out: {error:?}"),
        }
    }
}

/// Like `assert!`, but evaluates the condition again and again until the timeout, which is the first argument.
#[macro_export]
macro_rules! wait_until {
    ($timeout:expr, $condition:expr, $($message:tt)+) => {{
        let mut delays = $crate::wait::delays($timeout);
        while !$condition {
            let delay = delays.next();
            std::thread::sleep(delay.unwrap_or_else(|| panic!("timed out: {}", format_args!($($message)+))));
        }
    }};
}

/// [`wait_until`] for an async context: it lets the runtime's other tasks run.
#[macro_export]
macro_rules! await_until {
    ($timeout:expr, $condition:expr, $($message:tt)+) => {{
        let mut delays = $crate::wait::delays($timeout);
        while !$condition {
            let delay = delays.next();
            let delay = delay.unwrap_or_else(|| panic!("timed out: {}", format_args!($($message)+)));
            $crate::wait::sleep(delay).await;
        }
    }};
}
