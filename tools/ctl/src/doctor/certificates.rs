//! Certificates and their expiry.

use crate::options::Globals;
use reeve_tls::{ClientOptions, read_certificates};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The fields of a certificate that `doctor` reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Certificate {
    pub(super) subject: String,
    /// The end of the validity period, in Unix time.
    pub(super) ends: i64,
}

impl From<reeve_tls::Certificate> for Certificate {
    fn from(parsed: reeve_tls::Certificate) -> Self {
        Certificate {
            subject: parsed.subject().to_owned(),
            ends: parsed.not_after(),
        }
    }
}

pub(super) fn read(certificates: &[CertificateDer<'_>]) -> Vec<Certificate> {
    let parsed = certificates
        .iter()
        .filter_map(|der| reeve_tls::Certificate::parse(der).ok());
    parsed.map(Certificate::from).collect()
}

/// The certificates in `--cert` and `--cacert`.
pub(super) fn own(globals: &Globals) -> Vec<Certificate> {
    let files = globals.cert.iter().chain(&globals.cacert);
    let parsed = files.filter_map(|path| read_certificates(Path::new(path)).ok());
    parsed.flatten().map(Certificate::from).collect()
}

/// The TLS configuration for HTTP requests, from the same flags as for gRPC.
pub(super) fn config(globals: &Globals) -> Result<Arc<ClientConfig>, String> {
    let options = ClientOptions {
        ca_file: globals.cacert.as_ref().map(PathBuf::from),
        identity: globals.identity(),
        skip_verification: globals.insecure_skip_tls_verify,
    };
    options
        .config(&[])
        .map(Arc::new)
        .map_err(|error| error.to_string())
}
