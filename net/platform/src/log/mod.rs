//! Structured logging in etcd's format, shared by the server and the proxies.
//!
//! [`info!`] and the other macros format a line on the calling thread. After [`init`], the line goes into a bounded queue that a
//! dedicated thread writes out, so a reactor never blocks on a terminal, pipe or disk. If the queue is full, lines are dropped, and
//! their number is logged later. Without [`init`], lines are written synchronously to stderr as JSON.

mod journal;
mod level_override;
mod line;
mod output;
mod repeated_lines;
mod rotated_file;
mod sink;
mod terminal;
mod timestamp;
mod value;
mod writer;

pub use crate::{always, debug, error, fatal, info, warn};
pub use level_override::LevelOverride;
pub use line::{Format, Level};
pub use repeated_lines::RepeatedLines;
pub use rotated_file::Rotation;
pub use sink::{Sink, WriteLine};
pub use value::{DisplayValue, LogValue, TimeValue};
pub use writer::{
    Options, flush, init, override_level, print_at_terminal, set_synchronous_debug, set_terminal,
    write, write_always,
};

/// Logs at a [`Level`]: a message, then fields as `"name" => value`.
#[macro_export]
macro_rules! log {
    ($level:expr, $message:expr $(, $name:literal => $value:expr)* $(,)?) => {
        $crate::log::write(
            $level,
            concat!(file!(), ":", line!()),
            &$message,
            &[$(($name, &$value as &dyn $crate::log::LogValue)),*],
        )
    };
}

/// Logs a line that an operator has asked for, whatever the log level: `always!(Info, "message", "name" => value)`.
#[macro_export]
macro_rules! always {
    ($level:ident, $message:expr $(, $name:literal => $value:expr)* $(,)?) => {
        $crate::log::write_always(
            $crate::log::Level::$level,
            concat!(file!(), ":", line!()),
            &$message,
            &[$(($name, &$value as &dyn $crate::log::LogValue)),*],
        )
    };
}

/// Logs at debug level.
#[macro_export]
macro_rules! debug {
    ($($line:tt)*) => { $crate::log!($crate::log::Level::Debug, $($line)*) };
}

/// Logs at info level.
#[macro_export]
macro_rules! info {
    ($($line:tt)*) => { $crate::log!($crate::log::Level::Info, $($line)*) };
}

/// Logs a condition that needs an operator's attention.
#[macro_export]
macro_rules! warn {
    ($($line:tt)*) => { $crate::log!($crate::log::Level::Warn, $($line)*) };
}

/// Logs a failure.
#[macro_export]
macro_rules! error {
    ($($line:tt)*) => { $crate::log!($crate::log::Level::Error, $($line)*) };
}

/// Logs a fatal error. The caller must [`flush`] and exit.
#[macro_export]
macro_rules! fatal {
    ($($line:tt)*) => { $crate::log!($crate::log::Level::Fatal, $($line)*) };
}

#[cfg(test)]
mod log_test;
