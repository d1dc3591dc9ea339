//! Redirects the lines of single threads, so that a member inside another program needs no process-wide logger.

use super::level_override::LevelOverride;
use super::line::{self, Format, Level};
use super::value::LogValue;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::SystemTime;

/// Receives a line's level and its text, without the line break.
pub type WriteLine = dyn Fn(Level, &str) + Send + Sync;

/// A destination for the lines of some threads.
#[derive(Clone)]
pub struct Sink {
    /// Lines below this level are dropped.
    pub level: Level,
    /// Replaces `level` for a time. Clones share it.
    pub level_override: Arc<LevelOverride>,
    /// The line format.
    pub format: Format,
    /// Called on the thread that logs.
    pub write: Arc<WriteLine>,
}

thread_local! {
    static SINK: RefCell<Option<Sink>> = const { RefCell::new(None) };
}

impl Sink {
    /// Sends all later lines of this thread to this sink instead of the process's logger.
    pub fn attach(&self) {
        SINK.set(Some(self.clone()));
    }
}

/// Overrides the level of this thread's sink. Returns false if the thread has none.
pub(super) fn try_override(level: Option<Level>) -> bool {
    SINK.with_borrow(|sink| sink.as_ref().map(|sink| sink.level_override.set(level)))
        .is_some()
}

/// Logs a line to this thread's sink, if the level in force `passes` it. Returns false if the thread has no sink.
pub(super) fn try_write(
    passes: impl Fn(Level) -> bool,
    level: Level,
    caller: &str,
    message: &str,
    fields: &[(&str, &dyn LogValue)],
) -> bool {
    let write = |sink: &Sink| {
        if passes(sink.level_override.or(sink.level)) {
            let now = SystemTime::now();
            let line = line::format(sink.format, level, now, caller, message, fields);
            (sink.write)(level, line.trim_end_matches('\n'));
        }
    };
    let written = SINK.try_with(|sink| sink.borrow().as_ref().map(write));
    matches!(written, Ok(Some(())))
}
