//! The server's logging: the logger of [`mod@reeve_platform::log`].
//!
//! ```
//! reeve_net::info!("saved snapshot", "path" => "a.db", "took" => std::time::Duration::from_millis(12));
//! ```

pub(crate) use reeve_platform::log::RepeatedLines;
pub use reeve_platform::log::{
    DisplayValue, Format, Level, LogValue, Options, Rotation, TimeValue, flush, init, write,
};
