//! The server's configuration from flags, the environment or a file. Names, defaults, rules and messages are etcd's.

mod bootstrap;
mod compaction;
mod default_host;
mod defaults;
mod described;
mod etcd_versions;
mod file;
mod file_keys;
mod flags;
mod follower_commit;
mod gates;
mod help;
mod ignored;
mod io;
mod load;
mod logging;
mod number;
mod origins;
mod parse;
mod resolve;
mod restrictions;
mod retired;
mod root_password;
mod security;
mod settings;
mod strictness;
mod suggestion;
mod table;
mod tracing;
mod url;
mod validate;
mod without_effect;
#[cfg_attr(not(feature = "full"), path = "../lean/yaml.rs")]
mod yaml;
mod yaml_value;

pub use defaults::{ClusterState, Config, Discovery};
pub use described::Field;
pub(crate) use flags::parse_bool;
pub(crate) use follower_commit::FollowerCommitPolicy;
pub use gates::FeatureGates;
pub(crate) use ignored::IgnoredPassword;
pub use io::Io;
pub use load::{ConfigError, Loaded, Notice, Outcome, load, without_secrets};
pub(crate) use resolve::{WaitingResolver, urls_equivalent};
#[doc(hidden)]
pub use root_password::{RootPassword, RootPasswordError};
pub(crate) use security::is_unset;
pub use security::{TlsVersion, TransportSecurity};
pub use tracing::Tracing;
pub use url::{Scheme, Url};

/// The etcd version that this server reports, from which clients infer its capabilities.
pub const ETCD_VERSION: &str = "3.7.5";

/// The cluster version and storage version that this server reports.
pub const CLUSTER_VERSION: &str = reeve_node::CLUSTER_VERSION;

/// Reeve's own version.
pub const REEVE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commit that this server was built from, or `unknown`.
pub(crate) const COMMIT: &str = env!("REEVE_COMMIT");

/// The maximum number of reactors (event loop threads). A request ID stores the reactor's index in one byte.
pub(crate) const MAX_REACTORS: usize = 256;

#[cfg(test)]
mod config_test;

#[cfg(test)]
mod fuzz_test;

#[cfg(test)]
mod page_test;
