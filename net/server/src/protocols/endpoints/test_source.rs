//! A [`Source`] with fixed responses, for tests.

use super::{Check, Health, HealthRequest, Source, SourceFuture, Versions};
use std::cell::RefCell;
use std::future::ready;

/// Always returns the configured results.
#[derive(Debug, Default)]
pub(crate) struct FixedSource {
    /// Why the member is not healthy; empty if it is.
    pub(crate) reason: &'static str,
    /// The check that fails.
    pub(crate) failing: Option<Check>,
    /// Whether authentication is enabled.
    pub(crate) auth_enabled: bool,
    /// The `/health` requests received so far.
    pub(crate) seen: RefCell<Vec<HealthRequest>>,
}

impl Source for FixedSource {
    fn health(&self, request: HealthRequest) -> SourceFuture<Health> {
        self.seen.borrow_mut().push(request);
        Box::pin(ready(Health {
            healthy: self.reason.is_empty(),
            reason: self.reason.to_owned(),
        }))
    }

    fn versions(&self) -> Versions {
        Versions {
            server: "3.7.5".to_owned(),
            cluster: "3.7.0".to_owned(),
            storage: "3.7.0".to_owned(),
        }
    }

    fn has_authorization(&self) -> bool {
        self.auth_enabled
    }

    fn check(&self, check: Check) -> SourceFuture<Result<(), String>> {
        let failed = self.failing == Some(check);
        Box::pin(ready(if failed {
            Err("the reason".to_owned())
        } else {
            Ok(())
        }))
    }

    fn readings(&self) -> SourceFuture<String> {
        Box::pin(ready(String::new()))
    }

    fn raft_status(&self) -> String {
        "{}".to_owned()
    }
}
