//! The DNS lookups that the C library lacks: SRV records for discovery, and all host names of an address for checking peer
//! certificates.

mod client_endpoints;
mod resolver;
mod reverse;

pub use client_endpoints::{ClientEndpoint, authority, client_endpoints};
pub use resolver::Service;
pub use reverse::host_names;

use resolver::Resolver;

/// A function that looks up the SRV records of a name. It may block.
pub type Lookup = fn(&str) -> Result<Vec<Service>, String>;

/// Looks up the SRV records of a name, using the system's resolver configuration. Blocks.
///
/// # Errors
/// Why the lookup failed, with Go's message.
pub fn services(name: &str) -> Result<Vec<Service>, String> {
    let found = Resolver::of_system().services(name);
    found.map_err(|error| error.to_string())
}

#[cfg(test)]
use reeve_fuzz as fuzz;
