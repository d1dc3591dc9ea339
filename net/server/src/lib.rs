//! The Reeve server: the `reeve` program, and the library that it is built from.
//!
//! To run members inside your own program or tests, use [`embed`].
//!
//! Only the names in the manual's page on embedding (`docs/operating/embedding.md`) are supported. The other public items exist for
//! the `reeve` program, the tests and the simulator, and can change in any release.
//!
//! The default feature `full` adds what only the `reeve` program needs. An embedded member serves the whole API without it.

// Without `full`, the code that only the omitted modules call remains.
#![cfg_attr(not(feature = "full"), allow(dead_code, unused_imports))]

// Each folder uses only those above it in this list; `.ci/circles` checks that none uses another in a circle.
pub mod config;

mod runtime;

mod metrics;

mod protocols;

mod replica;

mod services;

mod lifecycle;

#[cfg(feature = "full")]
pub use lifecycle::local;
pub use lifecycle::{bootstrap, embed, start};
pub use runtime::{log, reactor};
#[cfg(feature = "simulation")]
pub use runtime::{
    planted::{plant_bug, planted_bugs},
    simulation,
};

pub use reeve_platform::{error, info, warn};

// For the end-to-end tests, which exercise every route.
pub use protocols::gateway::routes::ROUTES as GATEWAY_ROUTES;

#[cfg(test)]
use reeve_fuzz as fuzz;
