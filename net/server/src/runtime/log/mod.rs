//! The server's logging: the logger of [`mod@reeve_platform::log`], plus rate limiting for lines that can repeat.
//!
//! ```
//! reeve_net::info!("saved snapshot", "path" => "a.db", "took" => std::time::Duration::from_millis(12));
//! ```

mod repeated_lines;

pub use reeve_platform::log::{
    DisplayValue, Format, Level, LogValue, Options, Rotation, TimeValue, flush, init, write,
};
pub(crate) use repeated_lines::RepeatedLines;
