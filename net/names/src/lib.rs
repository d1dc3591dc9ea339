//! The DNS lookups that the C library lacks: SRV records for discovery, and all host names of an address for checking peer
//! certificates.

mod client_endpoints;
mod resolver;
mod reverse;

pub use client_endpoints::{ClientEndpoint, authority, client_endpoints};
pub use resolver::Service;
pub use reverse::host_names;

use resolver::Resolver;

/// Finds the services of a name, or says why there are none. It may block.
pub type Lookup = fn(&str) -> Result<Vec<Service>, String>;

/// The services that the records of a name tell of, as the system's resolver is configured. Blocks.
///
/// # Errors
/// Why there are none, in the words of Go.
pub fn services(name: &str) -> Result<Vec<Service>, String> {
    let found = Resolver::of_system().services(name);
    found.map_err(|error| error.to_string())
}

#[cfg(test)]
#[path = "../../../engine/tests/fuzz/mod.rs"]
#[allow(unreachable_pub, reason = "the driver is shared with test binaries")]
mod fuzz;
