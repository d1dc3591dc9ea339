//! The web console: its embedded assets and the API that they call.
//!
//! The server and `reevectl console` each supply a [`Backend`]. Every request reaches the cluster through it with the user's own
//! credentials, so the console grants no permissions of its own. The front end's source is in `web/`.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod assets;
mod backend;
mod cluster;
mod keyspace;
mod mode;
mod route;

pub use assets::{Asset, HEADERS, ROOT, asset};
pub use backend::{ApiError, Backend, MAX_PAGE_BYTES, MemberReply};
pub use mode::Mode;
pub use reeve_doctor::reported::needed_metrics;
pub use route::{API, GUARD_HEADER, PROGRESS_INTERVAL, Route, progress_request, settings};
