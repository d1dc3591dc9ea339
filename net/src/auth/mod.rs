//! Who calls, and whether they may.
//!
//! `credentials` reads from a call who sends it, with the tokens that this member knows or can check (`simple`, `jwt`).
//! `rules` says of each method what it needs, and `access` judges what a request speaks of by the root that answers; the services
//! ask both (`services/authorization`). What is written is judged again when it is applied, by the engine.
//! `freshness` says how current the auth state must be for each method. `hashing` looks at passwords.
//!
//! **Invariant**: with authorization off none of this looks at a token.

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
