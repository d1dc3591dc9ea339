//! The TLS options that all client programs share.

use crate::config::{Loader, Peer, Settings};
use crate::error_text::describe;
use crate::files::FileError;
use crate::protocol::Protocol;
use crate::verifier::Verification;
use crate::x509::Certificate;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

/// etcdctl's TLS flags. The default verifies the server against the system's CAs.
#[derive(Clone, Debug, Default)]
pub struct ClientOptions {
    /// `--cacert`.
    pub ca_file: Option<PathBuf>,
    /// `--cert` and `--key`.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// `--insecure-skip-tls-verify`.
    pub skip_verification: bool,
}

impl ClientOptions {
    /// Builds a configuration that any number of connections can share. Each handshake presents the client certificate that is
    /// currently on disk, so a long-running client keeps working after the certificate is renewed. Blocks on file I/O.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn config(self, alpn: &'static [&'static str]) -> Result<ClientConfig, FileError> {
        let peer = if self.skip_verification {
            Peer::Unverified
        } else {
            Peer::Verified(Verification {
                ca_file: self.ca_file,
                ..Verification::default()
            })
        };
        let loader = Loader::new(Settings {
            protocol: Protocol::default(),
            identity: self.identity,
            peer,
            alpn,
        });
        let tls = loader.load()?;
        let mut config = tls
            .client_config(None)
            .map_err(|error| FileError::Config(describe(&error)))?;
        if let Some(identity) = tls.identity {
            config.client_auth_cert_resolver = Arc::new(RenewedIdentity {
                loader,
                current: Mutex::new(identity),
            });
        }
        Ok(config)
    }
}

/// Presents the newest usable client certificate. A new certificate with a different common name is ignored, because it would
/// silently change the user that the connections authenticate as.
#[derive(Debug)]
struct RenewedIdentity {
    loader: Loader,
    current: Mutex<Arc<CertifiedKey>>,
}

impl ResolvesClientCert for RenewedIdentity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(Some(loaded)) = self.loader.identity()
            && !Arc::ptr_eq(&loaded, &current)
            && common_name(&loaded) == common_name(&current)
        {
            *current = loaded;
        }
        Some(Arc::clone(&current))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn common_name(identity: &CertifiedKey) -> Option<String> {
    let leaf = Certificate::parse(identity.cert.first()?).ok()?;
    Some(leaf.common_name().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};
    use std::fs;

    #[test]
    fn a_renewed_client_certificate_is_presented() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity.pem");
        let issue = |name: &str| {
            let (mut parameters, key) =
                (CertificateParams::default(), KeyPair::generate().unwrap());
            parameters.distinguished_name.push(DnType::CommonName, name);
            let certificate = parameters.self_signed(&key).unwrap();
            fs::write(&path, certificate.pem() + &key.serialize_pem()).unwrap();
            certificate.der().clone()
        };
        let first = issue("ann");
        let options = ClientOptions {
            identity: Some((path.clone(), path.clone())),
            skip_verification: true,
            ..ClientOptions::default()
        };
        let resolver = options.config(&[]).unwrap().client_auth_cert_resolver;
        let presented = || resolver.resolve(&[], &[]).unwrap().cert[0].clone();
        assert_eq!(presented(), first);
        let renewed = issue("ann");
        assert_eq!(presented(), renewed);
        issue("root");
        assert_eq!(presented(), renewed);
        fs::write(&path, "half a file").unwrap();
        assert_eq!(presented(), renewed);
    }
}
