//! Builds rustls configurations from certificate, key, CA and CRL files.

use crate::error_text::Reason;
use crate::files::{self, FileCache, FileError};
use crate::protocol::Protocol;
use crate::verifier::{AnyCertificate, Policy, Verifier};
use crate::x509::TrustStore;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;

/// The configuration of one side of a connection.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Protocol versions and cipher suites.
    pub protocol: Protocol,
    /// The paths of the certificate chain and of its private key. Required for a server.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// How the other side is authenticated.
    pub peer: Peer,
    /// The application protocols to negotiate, preferred ones first.
    pub alpn: &'static [&'static str],
}

/// How the other side of a connection is authenticated.
#[derive(Clone, Debug)]
pub enum Peer {
    /// A server does not request a client certificate; a client accepts any server certificate.
    Unverified,
    /// The other side must present a valid certificate.
    Verified(Verification),
}

/// The requirements for the other side's certificate.
#[derive(Clone, Debug, Default)]
pub struct Verification {
    /// The file with the trusted CAs. If `None`, the system's CAs are trusted.
    pub ca_file: Option<PathBuf>,
    /// The certificate revocation list. As in etcd, only serial numbers are compared.
    pub crl_file: Option<PathBuf>,
    /// The common name must be one of these, unless the list is empty.
    pub allowed_names: Vec<String>,
    /// The certificate must be valid for one of these hosts, unless the list is empty.
    pub allowed_hostnames: Vec<String>,
    /// The prefix, such as `--peer-`, that error messages put before the flag names `cert-allowed-cn` and `cert-allowed-hostname`.
    pub flag_prefix: &'static str,
}

/// Loads the files of [`Settings`], and reloads those that have changed.
#[derive(Debug)]
pub struct Loader {
    settings: Settings,
    identity: FileCache<CertifiedKey>,
    trust_store: FileCache<TrustStore>,
    revoked_serials: FileCache<HashSet<Vec<u8>>>,
}

impl Loader {
    /// Creates a loader. No file is read until [`load`](Self::load) is called.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Loader {
            settings,
            identity: FileCache::default(),
            trust_store: FileCache::default(),
            revoked_serials: FileCache::default(),
        }
    }

    /// Loads the current contents of the files. Blocks on file I/O; an unchanged file costs one `stat`.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn load(&self) -> Result<Tls, FileError> {
        let policy = match &self.settings.peer {
            Peer::Unverified => None,
            Peer::Verified(verification) => Some(Arc::new(self.policy(verification)?)),
        };
        Ok(Tls {
            protocol: self.settings.protocol.clone(),
            identity: self.identity()?,
            policy,
            alpn: self.settings.alpn,
        })
    }

    pub(crate) fn identity(&self) -> Result<Option<Arc<CertifiedKey>>, FileError> {
        let Some((certificate, key)) = &self.settings.identity else {
            return Ok(None);
        };
        let read = || files::read_identity(certificate, key);
        self.identity.get(&[certificate, key], read).map(Some)
    }

    fn policy(&self, verification: &Verification) -> Result<Policy, FileError> {
        let trust_store = match &verification.ca_file {
            Some(path) => self
                .trust_store
                .get(&[path], || files::read_certificates(path).map(TrustStore))?,
            None => files::system_trust_store(),
        };
        let revoked_serials = match &verification.crl_file {
            Some(path) => self
                .revoked_serials
                .get(&[path], || files::read_revoked_serials(path))?,
            None => Arc::default(),
        };
        Ok(Policy::new(
            verification.clone(),
            trust_store,
            revoked_serials,
        ))
    }
}

/// [`Settings`] with their files loaded. Making a configuration from it does not block.
#[derive(Clone, Debug)]
pub struct Tls {
    protocol: Protocol,
    pub(crate) identity: Option<Arc<CertifiedKey>>,
    policy: Option<Arc<Policy>>,
    alpn: &'static [&'static str],
}

impl Tls {
    /// Whether the other side must be verified although no CA is trusted, as on a system without a CA bundle.
    #[must_use]
    pub fn lacks_cas(&self) -> bool {
        self.policy
            .as_ref()
            .is_some_and(|policy| policy.lacks_cas())
    }

    /// The configuration for one accepted connection. `reason` receives the cause if the client's certificate is rejected.
    ///
    /// # Errors
    /// No certificate is configured, or no enabled cipher suite supports the enabled protocol versions.
    pub fn server_config(&self, reason: &Reason) -> Result<ServerConfig, rustls::Error> {
        let identity = self.identity.clone();
        let identity = identity
            .ok_or_else(|| rustls::Error::General("no certificate configured".to_owned()))?;
        let builder = ServerConfig::builder_with_provider(Arc::clone(&self.protocol.provider))
            .with_protocol_versions(&self.protocol.versions)?;
        let builder = match &self.policy {
            Some(policy) => builder.with_client_cert_verifier(Verifier::new(policy, Some(reason))),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = self.alpn_protocols();
        Ok(config)
    }

    /// The configuration for outgoing connections.
    ///
    /// With a `reason`, the configuration is for a single connection. If the server's certificate is rejected, `reason` receives
    /// the cause and the server gets a specific TLS alert. Without a `reason`, connections can share the configuration, and the
    /// handshake error contains the cause.
    ///
    /// # Errors
    /// No enabled cipher suite supports the enabled protocol versions.
    pub fn client_config(&self, reason: Option<&Reason>) -> Result<ClientConfig, rustls::Error> {
        let verifier: Arc<dyn ServerCertVerifier> = match &self.policy {
            Some(policy) => Verifier::new(policy, reason),
            None => Arc::new(AnyCertificate::default()),
        };
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.protocol.provider))
            .with_protocol_versions(&self.protocol.versions)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match self.identity.clone() {
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config.alpn_protocols = self.alpn_protocols();
        Ok(config)
    }

    fn alpn_protocols(&self) -> Vec<Vec<u8>> {
        self.alpn
            .iter()
            .map(|name| name.as_bytes().to_vec())
            .collect()
    }
}
