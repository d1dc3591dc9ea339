//! Cluster diagnostics. The caller collects a [`ClusterState`], and [`findings`] reports its problems.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod advice;
mod availability;
mod backup;
mod catch_up;
pub mod certificates;
mod figures;
mod finding;
mod latency;
mod learners;
pub mod limits;
mod links;
pub mod metrics;
mod never_joined;
mod origin;
mod overtaken;
mod paging;
mod peer_port;
mod phrase;
mod prefix_quotas;
mod ranks;
mod remedy;
pub mod reported;
mod revision;
pub mod settings;
mod space;
mod state;
mod store;
mod watchers;

pub use advice::findings;
pub use catch_up::CATCH_UP_METRICS;
pub use figures::{Figures, roughly};
pub use finding::{Finding, Severity};
pub use learners::MAX_LEARNERS_METRIC;
pub use origin::ORIGIN_METRIC;
pub use overtaken::has_overtaken_watcher;
pub use phrase::{Parameter, Phrase};
pub use prefix_quotas::QUOTA_RATIO_METRIC;
pub use ranks::{HANDOVER_WAIT_METRIC, RANK_METRIC};
pub use space::findings as space_findings;
pub use state::{ClusterState, LaggingClient, Member};
pub use store::pressure;
pub use watchers::lagging_streams;
