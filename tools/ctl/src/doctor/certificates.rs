//! Certificates, and when they end.

use crate::options::Globals;
use reeve_utl::client::anybody;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;

pub(super) use reeve_doctor::certificates::{Certificate, read};

fn read_file(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let named = |error| format!("{path}: {error}");
    let found = CertificateDer::pem_file_iter(path).map_err(named)?;
    found.collect::<Result<_, _>>().map_err(named)
}

/// Those that the flags name.
pub(crate) fn own(globals: &Globals) -> Vec<Certificate> {
    let files = globals.cert.iter().chain(&globals.cacert);
    let found = files.filter_map(|path| read_file(path).ok());
    found.flat_map(|it| read(&it)).collect()
}

/// How members are reached over TLS, as by gRPC.
pub(super) fn config(globals: &Globals) -> Result<Arc<ClientConfig>, String> {
    if globals.insecure_skip_tls_verify {
        return anybody(globals.identity().as_ref()).map(Arc::new);
    }
    let mut roots = RootCertStore::empty();
    let trusted = match &globals.cacert {
        Some(path) => read_file(path)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    roots.add_parsable_certificates(trusted);
    let provider = Arc::new(ring::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|error| error.to_string())?;
    let config = config.with_root_certificates(roots);
    let (Some(certificate), Some(key)) = (&globals.cert, &globals.key) else {
        return Ok(Arc::new(config.with_no_client_auth()));
    };
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| format!("{key}: {error}"))?;
    let config = config.with_client_auth_cert(read_file(certificate)?, secret);
    config.map(Arc::new).map_err(|error| error.to_string())
}
