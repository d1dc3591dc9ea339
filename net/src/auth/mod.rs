//! Authentication and authorization of requests.
//!
//! `credentials` extracts a request's token or certificate name, and `simple` and `jwt` resolve tokens to users. `rules` defines
//! who may call each method, and `access` checks the permissions for a request's keys against the root that serves it; the services
//! use both (`services/authorization`). The engine authorizes writes again when they are applied. `freshness` defines how current
//! the auth state must be for each method. `hashing` runs bcrypt.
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
pub(crate) use authentication::{Authentication, CallerIdentity, PasswordError, TokenOptions};
pub(crate) use freshness::{Freshness, freshness};
pub(crate) use rules::{Rule, rule};
