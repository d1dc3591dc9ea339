//! The server's configuration from flags, the environment or a file. Names, defaults, rules and messages are etcd's.

mod bootstrap;
mod compaction;
mod declare;
mod default_host;
mod derived;
mod described;
mod error;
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
mod url;
mod validate;
mod value;
mod without_effect;
#[cfg_attr(not(feature = "full"), path = "../lean/yaml.rs")]
mod yaml;
mod yaml_value;

pub use error::{ConfigError, InvalidConfig, UsageError};
pub use help::USAGE;
pub use load::{Loaded, Notice, Outcome, load, without_secrets};
pub use settings::Config;
pub use url::Url;

pub(crate) use bootstrap::InitialClusterError;
pub(crate) use follower_commit::FollowerCommitPolicy;
pub(crate) use gates::FeatureGates;
pub(crate) use ignored::IgnoredPassword;
pub(crate) use resolve::{WaitingResolver, urls_equivalent};
pub(crate) use root_password::{RootPassword, RootPasswordError};
pub(crate) use security::{TlsVersion, TransportSecurity, is_unset};
pub(crate) use settings::{Discovery, Tracing};
pub(crate) use url::UrlError;
pub(crate) use value::{ClusterState, parse_bool};

/// The etcd version that this server reports, from which clients infer its capabilities.
pub const ETCD_VERSION: &str = "3.7.5";

/// The cluster version and storage version that this server reports.
pub(crate) const CLUSTER_VERSION: &str = reeve_node::CLUSTER_VERSION;

/// Reeve's own version.
pub(crate) const REEVE_VERSION: &str = env!("CARGO_PKG_VERSION");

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
