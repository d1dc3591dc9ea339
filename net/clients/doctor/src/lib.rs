//! Cluster diagnostics. The caller collects a [`ClusterState`], and [`findings`] reports its problems.

mod advice;
mod availability;
mod backup;
mod catch_up;
pub mod certificates;
mod finding;
mod history;
mod latency;
mod learners;
pub mod limits;
mod links;
pub mod metrics;
mod never_joined;
mod origin;
mod paging;
mod phrase;
mod ranks;
#[doc(hidden)]
pub mod reported;
mod space;
mod state;
mod watchers;

pub use advice::findings;
#[doc(hidden)]
pub use catch_up::CATCH_UP_METRICS;
pub use finding::{Finding, Severity};
#[doc(hidden)]
pub use history::HISTORY_METRICS;
#[doc(hidden)]
pub use learners::MAX_LEARNERS_METRIC;
#[doc(hidden)]
pub use origin::ORIGIN_METRIC;
pub use phrase::{Parameter, Phrase};
#[doc(hidden)]
pub use ranks::{HANDOVER_WAIT_METRIC, RANK_METRIC};
pub use state::{ClusterState, LaggingClient, Member};
pub use watchers::lagging_streams;
