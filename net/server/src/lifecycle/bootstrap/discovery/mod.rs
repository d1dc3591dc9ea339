//! Discovers the members of a new cluster when `--initial-cluster` does not list them: through DNS SRV records ([`srv`]) or through
//! another cluster ([`registry`], [`v2`]). Everything here blocks, because it runs before the reactors start.

mod error;
mod registry;
mod registry_client;
mod srv;
mod v2;

pub(crate) use error::DiscoveryError;
pub(crate) use registry_client::join;
pub(crate) use srv::{SrvError, find_by_srv};
pub(crate) use v2::join_v2;
