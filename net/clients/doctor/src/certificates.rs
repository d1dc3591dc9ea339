//! Subjects and expiry dates of certificates.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::path::Path;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// The fields of a certificate that the diagnostics use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The subject's distinguished name.
    pub subject: String,
    /// The subject's common name, which is the user name under client certificate authentication.
    pub common_name: Option<String>,
    /// Expiry, in seconds since the Unix epoch.
    pub not_after: i64,
}

/// Parses certificates, skipping invalid ones.
#[must_use]
pub fn read(certificates: &[CertificateDer<'_>]) -> Vec<Certificate> {
    let parse = |der: &CertificateDer<'_>| {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let name = parsed.subject().iter_common_name().last();
        Some(Certificate {
            subject: parsed.subject().to_string(),
            common_name: name.and_then(|name| Some(name.as_str().ok()?.to_owned())),
            not_after: parsed.validity().not_after.timestamp(),
        })
    };
    certificates.iter().filter_map(parse).collect()
}

/// The certificates of a PEM file; none if the file cannot be read.
#[must_use]
pub fn in_file(path: &Path) -> Vec<Certificate> {
    let blocks = CertificateDer::pem_file_iter(path).into_iter().flatten();
    read(&blocks.map_while(Result::ok).collect::<Vec<_>>())
}
