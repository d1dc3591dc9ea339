//! The gRPC methods that the proxy supports.

use reeve_api::policy::{Forwarding, POLICIES, Policy};

/// A method that the proxy forwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Method {
    /// Its index in [`POLICIES`].
    pub(super) index: usize,
    pub(super) path: &'static str,
    pub(super) kind: Forwarding,
}

impl Method {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let forwarded = |(index, policy): (usize, &Policy)| {
            let (path, kind) = (policy.path, policy.forwarding?);
            Some(Method { index, path, kind })
        };
        POLICIES.iter().enumerate().filter_map(forwarded)
    }

    pub(super) fn from_path(path: &str) -> Option<Self> {
        Self::all().find(|method| method.path == path)
    }
}
