//! The member's TLS credentials: etcd's flags mapped onto [`reeve_tls`]. The encrypted streams are in
//! [`transport`](crate::runtime::transport).
//!
//! The rules are etcd's:
//!
//! * a client or connecting peer must present a valid, unrevoked certificate if a CA file or client authentication is set;
//! * a connecting peer's SANs, if it has any, must match the address that it connects from;
//! * a dialed peer's certificate must be valid for the dialed host or, after SRV discovery without a CA file, for the domain;
//! * allowed common names or host names apply in both directions;
//! * with auto TLS, no certificate is verified.

mod credentials;
mod expiry;
mod origin;
mod secret;

pub(crate) use credentials::Credentials;
pub(crate) use credentials::{ClientSession, ServerSession};
pub(crate) use expiry::CertificateFiles;
pub(crate) use origin::check_origin;

/// The certificate's common name, which is empty if it has none.
pub(crate) fn common_name(certificate: &[u8]) -> Option<String> {
    let parsed = reeve_tls::Certificate::parse(certificate).ok()?;
    Some(parsed.common_name().to_owned())
}

#[cfg(test)]
pub(crate) use reeve_testing::certificates as test_certificates;
#[cfg(test)]
mod tls_test;
