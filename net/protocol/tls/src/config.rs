//! Builds rustls configurations from certificate, key, CA and CRL files.

use crate::error_text::Reason;
use crate::files::{self, FileCache, FileError, Registry};
use crate::protocol::Protocol;
use crate::verifier::{AnyCertificate, Policy, Verification, Verifier};
use crate::x509::{Certificate, TrustStore};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

/// How often [`Loader::keep_refreshed`] checks the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

type RevokedSerials = HashSet<Vec<u8>>;

static IDENTITIES: Registry<CertifiedKey> = Registry::new();
static TRUST_STORES: Registry<TrustStore> = Registry::new();
static REVOKED_SERIALS: Registry<RevokedSerials> = Registry::new();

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

/// Loads the files of [`Settings`], and reloads those that have changed. All loaders in a process share the last valid contents of
/// each file. A certificate and its key count as one file.
#[derive(Debug)]
pub struct Loader {
    settings: Settings,
    identity: Option<Arc<FileCache<CertifiedKey>>>,
    trust_store: Option<Arc<FileCache<TrustStore>>>,
    revoked_serials: Option<Arc<FileCache<RevokedSerials>>>,
}

impl Loader {
    /// Creates a loader. No file is read until [`load`](Self::load) is called.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let (ca_file, crl_file) = match &settings.peer {
            Peer::Unverified => (None, None),
            Peer::Verified(checks) => (checks.ca_file.as_deref(), checks.crl_file.as_deref()),
        };
        Loader {
            identity: settings.identity.as_ref().map(|(certificate, key)| {
                IDENTITIES.cache(&[certificate, key], |paths| {
                    files::read_identity(&paths[0], &paths[1])
                })
            }),
            trust_store: ca_file.map(|path| {
                TRUST_STORES.cache(&[path], |paths| {
                    files::read_certificates(&paths[0]).map(TrustStore)
                })
            }),
            revoked_serials: crl_file.map(|path| {
                REVOKED_SERIALS.cache(&[path], |paths| files::read_revoked_serials(&paths[0]))
            }),
            settings,
        }
    }

    /// Loads the current contents of the files. Blocks on file I/O; an unchanged file costs one `stat`.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn load(&self) -> Result<Tls, FileError> {
        self.trust_store
            .as_deref()
            .map(FileCache::get)
            .transpose()?;
        let revoked_serials = self.revoked_serials.as_deref();
        revoked_serials.map(FileCache::get).transpose()?;
        self.identity()?;
        self.last_valid()
    }

    /// Reloads each changed file on its own, so that an invalid certificate cannot delay a new CRL. Calls `report` once for each
    /// new error. Blocks on file I/O.
    pub fn refresh(&self, report: fn(&FileError)) {
        if let Some(cache) = &self.revoked_serials {
            cache.refresh(report);
        }
        if let Some(cache) = &self.trust_store {
            cache.refresh(report);
        }
        if let Some(cache) = &self.identity {
            cache.refresh(report);
        }
    }

    /// Refreshes the files in the background until the loader is dropped. Otherwise, a revocation would be lost if its file became
    /// invalid before the next connection arrived. Does nothing if there is no CA file or CRL.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn keep_refreshed(self: &Arc<Self>, report: fn(&FileError)) -> io::Result<()> {
        if self.trust_store.is_none() && self.revoked_serials.is_none() {
            return Ok(());
        }
        let loader = Arc::downgrade(self);
        let poll = move || {
            while loader.upgrade().map(|live| live.refresh(report)).is_some() {
                thread::sleep(POLL_INTERVAL);
            }
        };
        let builder = thread::Builder::new().name("tls-files".to_owned());
        builder.spawn(poll).map(drop)
    }

    /// The last valid contents of each file. Reads only files that have never been loaded.
    ///
    /// # Errors
    /// A file has never been valid.
    pub fn last_valid(&self) -> Result<Tls, FileError> {
        let policy = match &self.settings.peer {
            Peer::Unverified => None,
            Peer::Verified(verification) => Some(Arc::new(Policy::new(
                verification.clone(),
                last_valid(self.trust_store.as_deref())?.unwrap_or_else(files::system_trust_store),
                last_valid(self.revoked_serials.as_deref())?.unwrap_or_default(),
            ))),
        };
        Ok(Tls {
            protocol: self.settings.protocol.clone(),
            identity: last_valid(self.identity.as_deref())?,
            policy,
            alpn: self.settings.alpn,
        })
    }

    /// The check for an open connection on which the other side has presented `chain`. `None` if there is no CRL.
    #[must_use]
    pub fn revocation_check(&self, chain: &[CertificateDer<'_>]) -> Option<RevocationCheck> {
        let revoked_serials = Arc::clone(self.revoked_serials.as_ref()?);
        let parsed = chain.iter().filter_map(|der| Certificate::parse(der).ok());
        Some(RevocationCheck {
            revoked_serials,
            serials: parsed.map(|certificate| certificate.serial).collect(),
        })
    }

    /// When each certificate of the last valid chain expires, in Unix time.
    #[must_use]
    pub fn chain_expiries(&self) -> Vec<i64> {
        let identity = last_valid(self.identity.as_deref()).ok().flatten();
        let chain = identity.iter().flat_map(|identity| &identity.cert);
        let parsed = chain.filter_map(|der| Certificate::parse(der).ok());
        parsed.map(|certificate| certificate.not_after()).collect()
    }

    /// When each CA of the last valid CA file expires, in Unix time.
    #[must_use]
    pub fn ca_expiries(&self) -> Vec<i64> {
        let store = last_valid(self.trust_store.as_deref()).ok().flatten();
        let cas = store.iter().flat_map(|store| &store.0);
        cas.map(Certificate::not_after).collect()
    }

    pub(crate) fn identity(&self) -> Result<Option<Arc<CertifiedKey>>, FileError> {
        self.identity.as_deref().map(FileCache::get).transpose()
    }
}

/// Finds out whether a reloaded CRL revokes the certificate of an open connection, or one of its intermediate CAs.
#[derive(Debug)]
pub struct RevocationCheck {
    revoked_serials: Arc<FileCache<RevokedSerials>>,
    serials: Vec<Vec<u8>>,
}

impl RevocationCheck {
    /// How often a connection should be checked.
    pub const INTERVAL: Duration = POLL_INTERVAL;

    /// Whether the last valid CRL revokes the connection. It reads no file, because the handshake has loaded the CRL.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        let list = self.revoked_serials.last_valid();
        list.is_ok_and(|list| self.serials.iter().any(|serial| list.contains(serial)))
    }
}

fn last_valid<T>(cache: Option<&FileCache<T>>) -> Result<Option<Arc<T>>, FileError> {
    cache.map(FileCache::last_valid).transpose()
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
