//! Certificate validation by the rules of Go's `crypto/x509`.
//!
//! rustls' own validator implements the Web PKI profile. It rejects certificates that are common in private PKIs (version 1, leaves
//! with `CA:TRUE`, critical policies, `*.etcd`) and ignores a root's validity period and basic constraints. It cannot be configured
//! to behave like Go.

mod certificate;
mod chain;
mod hostname;
mod name_constraints;
mod names;
mod policies;
mod rejection;
mod signature;

pub use certificate::Certificate;
pub(crate) use certificate::{Purpose, trim_serial};
pub(crate) use chain::TrustStore;
pub use rejection::Rejection;

#[cfg(test)]
mod x509_test;
