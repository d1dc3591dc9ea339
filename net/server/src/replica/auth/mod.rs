//! Authentication and authorization of requests.
//!
//! - `credentials` extracts a request's token or certificate name.
//! - `simple` and `jwt` resolve tokens to users.
//! - `access` checks the permissions on a request's keys, against the version of the store that serves the request.
//! - `stream_users` tracks the passwords and permissions of the users that have open streams.
//! - `hashing` runs bcrypt.
//!
//! `services/authorization` enforces each method's rule from `reeve_api::policy`, and calls `access`. The engine authorizes writes
//! again when it applies them.
//!
//! **Invariant**: while authentication is disabled, tokens are never inspected.

mod access;
mod authentication;
mod credentials;
mod hashing;
mod jwt;
mod jwt_keys;
mod signatures;
mod simple;
mod stream_users;

pub(crate) use access::{Access, Proposer};
pub(crate) use authentication::{Authentication, PasswordError, SigningError};
pub(crate) use credentials::{CallerIdentity, PasswordId};
pub(crate) use stream_users::StreamCaller;
