//! Certificates and their expiry.

use crate::options::Globals;
use reeve_doctor::certificates::in_file;
use reeve_tls::ClientOptions;
use rustls::ClientConfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) use reeve_doctor::certificates::{Certificate, read};

/// The certificates in `--cert` and `--cacert`.
pub(crate) fn own(globals: &Globals) -> Vec<Certificate> {
    let files = globals.cert.iter().chain(&globals.cacert);
    files.flat_map(|path| in_file(Path::new(path))).collect()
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
