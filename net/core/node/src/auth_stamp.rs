//! Auth stamps, which let the leader check that a member has authorized a request against the current auth state. The member then
//! needs no ReadIndex round before the request. `docs/internals/replication.md` has the argument.

/// An index that a member had applied and published before it authorized a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuthStamp(pub u64);
