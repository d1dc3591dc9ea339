//! Authentication and authorization of requests.
//!
//! - `credentials` extracts a request's token or certificate name.
//! - `simple` and `jwt` resolve tokens to users.
//! - `rules` defines who may call each method.
//! - `access` checks the permissions on a request's keys, against the version of the store that serves the request.
//! - `freshness` defines how up to date the auth state must be for each method.
//! - `hashing` runs bcrypt.
//!
//! The services call `rules` and `access` from `services/authorization`. The engine authorizes writes again when it applies them.
//!
//! **Invariant**: while authentication is disabled, tokens are never inspected.

mod access;
mod authentication;
mod credentials;
mod freshness;
mod hashing;
mod jwt;
mod jwt_keys;
mod rules;
mod signatures;
mod simple;

pub(crate) use access::{Access, Proposer};
pub(crate) use authentication::{Authentication, CallerIdentity, PasswordError};
pub(crate) use freshness::{Freshness, freshness};
pub(crate) use rules::{Rule, rule};
