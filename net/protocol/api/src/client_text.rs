//! The wording for clients and their limits that errors, the log and the tools share. Names are quoted and escaped.

use crate::clientspb::{Limit, Selector};
use std::fmt;

/// The start of the error for a request that a limit has refused. Its code is `Unavailable`, although the member is healthy.
pub const LIMIT_REFUSAL: &str = "the request was not executed: ";

impl fmt::Display for Selector {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.user.is_empty() {
            write!(to, "user {:?}", self.user)
        } else if !self.common_name.is_empty() {
            write!(to, "certificate {:?}", self.common_name)
        } else {
            write!(to, "address {}", self.address.escape_debug())
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = self.client.clone().unwrap_or_default();
        let rates = [(self.requests, "requests/s"), (self.bytes, "bytes/s")].into_iter();
        let rates = rates.filter_map(|(rate, unit)| Some(format!("{} {unit}", rate?.per_second)));
        let rates = Vec::from_iter(rates).join(" and ");
        write!(to, "{client} is limited to {rates}")
    }
}
