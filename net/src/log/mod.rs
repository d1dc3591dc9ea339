//! The server's logging: the logger of [`reeve_log`], plus rate limiting for lines that can repeat.
//!
//! ```
//! reeve_net::info!("saved snapshot", "path" => "a.db", "took" => std::time::Duration::from_millis(12));
//! ```

mod repeated_lines;

pub use reeve_log::{
    Format, Level, LogValue, Moment, Options, Rotation, Shown, flush, init, write,
};
pub(crate) use repeated_lines::RepeatedLines;
