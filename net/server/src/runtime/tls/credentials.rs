//! The member's certificate and trusted CAs, for the peer port or the client port.

use super::secret::PeerSecret;
use crate::config::{Config, TlsVersion, TransportSecurity, Url, is_unset};
use reeve_tls::{
    FileError, Loader, Peer, Protocol, Reason, RevocationCheck, SelfSigned, Settings, Tls,
    Verification, Version,
};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, ServerConnection};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The port that credentials are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Peers,
    Clients,
}

impl Side {
    /// The name of this port in etcd's messages.
    fn name(self) -> &'static str {
        match self {
            Side::Peers => "peer",
            Side::Clients => "client",
        }
    }

    /// The prefix of this port's TLS flags.
    fn prefix(self) -> &'static str {
        match self {
            Side::Peers => "--peer-",
            Side::Clients => "--",
        }
    }

    /// The listen URLs of this port.
    fn urls(self, config: &Config) -> impl Iterator<Item = &Url> {
        let (urls, more): (&[Url], &[Url]) = match self {
            Side::Peers => (&config.listeners.listen_peer_urls, &[]),
            Side::Clients => (
                &config.listeners.listen_client_urls,
                &config.listeners.listen_client_http_urls,
            ),
        };
        urls.iter().chain(more)
    }

    fn security(self, config: &Config) -> &TransportSecurity {
        match self {
            Side::Peers => &config.peer_transport_security,
            Side::Clients => &config.client_transport_security,
        }
    }

    fn secret(self, config: &Config) -> Result<Option<PeerSecret>, String> {
        let path = if_set(&config.security.peer_secret_file).filter(|_| self == Side::Peers);
        let secret = path.map(|path| PeerSecret::load(&path)).transpose();
        secret.map_err(|error| error.to_string())
    }

    /// A client that offers both protocols gets HTTP/2, as with etcd.
    fn alpn(self) -> &'static [&'static str] {
        match self {
            Side::Peers => &[],
            Side::Clients => &["h2", "http/1.1"],
        }
    }

    fn verification(self, security: &TransportSecurity) -> Verification {
        Verification {
            ca_file: if_set(&security.trusted_ca_file),
            crl_file: if_set(&security.revocation_list_file),
            allowed_names: security.allowed_names.clone(),
            allowed_hostnames: security.allowed_hostnames.clone(),
            flag_prefix: match self {
                Side::Peers => "--peer-",
                Side::Clients => "--client-",
            },
        }
    }
}

/// The TLS certificates, keys and CAs of one port. Created once at startup; the files are reloaded when they change.
#[derive(Debug)]
pub(crate) struct Credentials {
    side: Side,
    security: TransportSecurity,
    server_loader: Arc<Loader>,
    client_loader: Loader,
    /// Whether every listener of this port requires a client certificate.
    requires_certificates: bool,
    /// The name that dialed peers' certificates must be valid for, instead of their host names.
    discovery_domain: Option<String>,
    peer_secret: Option<PeerSecret>,
    /// The address to dial from, if one is configured. A peer checks this address against the SANs of the certificate.
    pub(crate) source_address: Option<IpAddr>,
}

/// An accepted connection before its handshake.
pub(crate) struct ServerSession {
    pub(crate) connection: ServerConnection,
    /// Receives the cause if the other side's certificate is rejected.
    pub(crate) reason: Reason,
}

/// A dialed connection before its handshake.
pub(crate) struct ClientSession {
    pub(crate) connection: ClientConnection,
    /// Receives the cause if the other side's certificate is rejected.
    pub(crate) reason: Reason,
}

impl Credentials {
    /// Loads and validates the credentials of the peer port. Generates a certificate for `--peer-auto-tls`. Blocks on file I/O.
    ///
    /// # Errors
    /// A message for the operator, with etcd's text if etcd has the same error.
    pub(crate) fn for_peers(config: &Config) -> Result<Arc<Self>, String> {
        Self::new(Side::Peers, config)
    }

    /// Loads and validates the credentials of the client port. Generates a certificate for `--auto-tls`. Blocks on file I/O.
    ///
    /// # Errors
    /// A message for the operator, with etcd's text if etcd has the same error.
    pub(crate) fn for_clients(config: &Config) -> Result<Arc<Self>, String> {
        Self::new(Side::Clients, config)
    }

    fn new(side: Side, config: &Config) -> Result<Arc<Self>, String> {
        let mut security = side.security(config).clone();
        let is_self_signed = security.auto_tls && security.is_empty();
        if is_self_signed {
            security = self_signed(side, config)?;
        } else if security.auto_tls {
            crate::warn!(format!(
                "ignoring {} auto TLS since certs given",
                side.name()
            ));
        }
        let protocol = protocol(config)?;
        // Both ports use the same cipher suites, so warn only for the client port.
        if side == Side::Clients && !protocol.ignored_suites().is_empty() {
            crate::warn!(
                "ignoring insecure cipher suites",
                "cipher-suites" => protocol.ignored_suites().join(","),
            );
        }
        let verification = side.verification(&security);
        let identity = if_set(&security.cert_file).zip(if_set(&security.key_file));
        let client_identity =
            if_set(&security.client_cert_file).zip(if_set(&security.client_key_file));
        let server_loader = Loader::new(Settings {
            protocol: protocol.clone(),
            identity: identity.clone(),
            peer: if security.asks_for_certificates() {
                Peer::Verified(verification.clone())
            } else {
                Peer::Unverified
            },
            alpn: side.alpn(),
        });
        // Unlike in etcd, the CRL applies here too, because a leader sends its entries on the links that it dials.
        let client_loader = Loader::new(Settings {
            protocol,
            identity: client_identity.or(identity),
            peer: if is_self_signed {
                Peer::Unverified
            } else {
                Peer::Verified(verification)
            },
            alpn: &[],
        });
        let credentials = Credentials {
            side,
            peer_secret: side.secret(config)?,
            requires_certificates: security.asks_for_certificates()
                && side.urls(config).all(Url::is_secure),
            security,
            server_loader: Arc::new(server_loader),
            client_loader,
            discovery_domain: discovery_domain(config).filter(|_| side == Side::Peers),
            source_address: config.peer_source_address().filter(|_| side == Side::Peers),
        };
        credentials.check(config)?;
        Ok(Arc::new(credentials))
    }

    /// Rejects, at startup, settings that would make every handshake fail.
    fn check(&self, config: &Config) -> Result<(), String> {
        let security = &self.security;
        let prefix = self.side.prefix();
        if security.is_empty() {
            if let Some(url) = self.side.urls(config).find(|url| url.is_secure()) {
                return Err(format!(
                    "cannot listen on TLS for {url}: KeyFile and CertFile are not presented; set {prefix}cert-file and \
                     {prefix}key-file, or {prefix}auto-tls"
                ));
            }
            let metrics = &config.listeners.listen_metrics_urls;
            return match metrics.iter().find(|url| url.is_secure()) {
                Some(url) if self.side == Side::Clients => Err(format!(
                    "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url {url}"
                )),
                _ => Ok(()),
            };
        }
        let name = self.side.name();
        crate::info!(
            format!("starting with {name} TLS"),
            "tls-info" => security.to_string(),
            "cipher-suites" => config.security.cipher_suites.join(","),
        );
        for url in self.side.urls(config).filter(|url| !url.is_secure()) {
            crate::warn!(
                "scheme is HTTP while key and cert files are present; ignoring key and cert files",
                "url" => url.to_string(),
            );
            if security.client_cert_auth {
                crate::warn!(
                    format!(
                        "scheme is HTTP while {prefix}client-cert-auth is enabled; ignoring client cert auth for this URL"
                    ),
                    "url" => url.to_string(),
                );
            }
        }
        if self.side == Side::Clients && !has_client_tls_listener(config) {
            return Ok(());
        }
        if is_unset(&security.cert_file) || is_unset(&security.key_file) {
            return Err(format!(
                "KeyFile and CertFile must both be present[key: {}, cert: {}]",
                security.key_file.display(),
                security.cert_file.display()
            ));
        }
        if is_unset(&security.client_cert_file) != is_unset(&security.client_key_file) {
            return Err(format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: key: {}, cert: {}]",
                security.client_key_file.display(),
                security.client_cert_file.display()
            ));
        }
        if !security.allowed_names.is_empty() && !security.allowed_hostnames.is_empty() {
            return Err(format!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={:?}, hostnames={:?})",
                security.allowed_names, security.allowed_hostnames
            ));
        }
        self.load_files()
    }

    /// Loads the files for the first time, when an invalid file is an error.
    fn load_files(&self) -> Result<(), String> {
        self.require_cas(self.server_loader.load())?;
        self.last_valid_server_session()?;
        if self.side == Side::Peers {
            self.require_cas(self.client_loader.load())?;
        }
        let started = self.server_loader.keep_refreshed(warn_about_invalid_file);
        started.map_err(|error| format!("failed to start the TLS reload thread: {error}"))
    }

    /// Whether a client certificate's common name identifies the user. As in etcd, a CA file alone does not enable this.
    pub(crate) fn authenticates_clients(&self) -> bool {
        self.security.client_cert_auth
    }

    /// Whether this port accepts no connection without a client certificate.
    pub(crate) fn requires_certificates(&self) -> bool {
        self.requires_certificates
    }

    /// Whether `--peer-secret-file` is set.
    pub(crate) fn has_peer_secret(&self) -> bool {
        self.peer_secret.is_some()
    }

    /// The proof of the peer secret for `challenge`, if there is a secret. Blocks on file I/O.
    pub(crate) fn prove_peer_secret(&self, challenge: &str) -> Option<String> {
        Some(self.peer_secret.as_ref()?.prove(challenge))
    }

    /// Whether `proof` answers `challenge` with the peer secret. Blocks on file I/O.
    pub(crate) fn is_proof_of_peer_secret(&self, challenge: &str, proof: &[u8]) -> bool {
        let secret = self.peer_secret.as_ref();
        secret.is_some_and(|secret| secret.is_proof(challenge, proof))
    }

    /// Whether a connecting peer's address must match its certificate.
    pub(crate) fn checks_origin(&self) -> bool {
        !self.security.skip_client_address_check
    }

    /// A session for an accepted connection. Blocks to reload changed files.
    ///
    /// # Errors
    /// A file cannot be used.
    pub(crate) fn server_session(&self) -> Result<ServerSession, String> {
        self.refresh();
        self.last_valid_server_session()
    }

    /// The check of an open connection against the CRL, if there is one.
    pub(crate) fn revocation_check(&self, chain: &[CertificateDer<'_>]) -> Option<RevocationCheck> {
        self.server_loader.revocation_check(chain)
    }

    /// Reloads the changed files for accepted connections. Blocks.
    pub(crate) fn refresh(&self) {
        self.server_loader.refresh(warn_about_invalid_file);
    }

    /// Like [`Credentials::server_session`], but does not check the files for changes, and so does not block.
    pub(crate) fn last_valid_server_session(&self) -> Result<ServerSession, String> {
        let reason = Reason::default();
        let tls = self.require_cas(self.server_loader.last_valid())?;
        let config = tls.server_config(&reason);
        let connection = config.and_then(|config| ServerConnection::new(Arc::new(config)));
        let connection = connection.map_err(|error| reason.describe(&error))?;
        Ok(ServerSession { connection, reason })
    }

    /// A session for a connection to `url`. Blocks to reload changed files.
    ///
    /// # Errors
    /// A file or the URL cannot be used.
    pub(crate) fn client_session(&self, url: &Url) -> Result<ClientSession, String> {
        let reason = Reason::default();
        let (config, name) = self.client_config(url, &reason)?;
        let connection = ClientConnection::new(config, name);
        let connection = connection.map_err(|error| reason.describe(&error))?;
        Ok(ClientSession { connection, reason })
    }

    /// The configuration and the server name for one connection to `url`. If the server's certificate is rejected, `reason`
    /// receives the cause. Blocks on file I/O.
    ///
    /// # Errors
    /// A file or the URL cannot be used.
    pub(crate) fn client_config(
        &self,
        url: &Url,
        reason: &Reason,
    ) -> Result<(Arc<ClientConfig>, ServerName<'static>), String> {
        let host = if url.is_unix() {
            "localhost"
        } else {
            self.discovery_domain
                .as_deref()
                .unwrap_or(url.host_without_zone())
        };
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| format!("{url}: the host is not a valid TLS server name"))?;
        self.client_loader.refresh(warn_about_invalid_file);
        let tls = self.require_cas(self.client_loader.last_valid())?;
        let config = tls.client_config(Some(reason));
        let config = config.map_err(|error| reason.describe(&error))?;
        Ok((Arc::new(config), name))
    }

    fn require_cas(&self, loaded: Result<Tls, FileError>) -> Result<Tls, String> {
        let tls = loaded.map_err(|error| error.to_string())?;
        if tls.lacks_cas() {
            let prefix = self.side.prefix();
            return Err(format!(
                "no system CA certificates were found: set {prefix}trusted-ca-file"
            ));
        }
        Ok(tls)
    }
}

/// Whether any client listener or metrics listener uses TLS.
pub(super) fn has_client_tls_listener(config: &Config) -> bool {
    let metrics = config.listeners.listen_metrics_urls.iter();
    Side::Clients
        .urls(config)
        .chain(metrics)
        .any(Url::is_secure)
}

pub(super) fn warn_about_invalid_file(error: &FileError) {
    crate::warn!(
        "changed TLS files cannot be used; keeping the previous ones",
        "error" => error.to_string(),
    );
}

/// The domain of `--discovery-srv`, if the peers were just found there and only the system's CAs vouch for them. A forged SRV record
/// could name any host that has a public certificate, so etcd requires a certificate for the domain itself.
fn discovery_domain(config: &Config) -> Option<String> {
    // The two flags exclude each other, so an initial cluster is the result of the discovery.
    let has_discovered =
        !config.discovery.srv.is_empty() && config.cluster.initial_cluster.contains("https://");
    let trusts_system = is_unset(&config.peer_transport_security.trusted_ca_file);
    (has_discovered && trusts_system).then(|| config.discovery.srv.trim_end_matches('.').to_owned())
}

fn if_set(path: &Path) -> Option<PathBuf> {
    (!is_unset(path)).then(|| path.to_owned())
}

fn protocol(config: &Config) -> Result<Protocol, String> {
    let (min, max) = config.tls_versions().map_err(|error| error.to_string())?;
    let [min, max] = [min, max].map(|version| match version {
        TlsVersion::Tls12 => Version::Tls12,
        TlsVersion::Tls13 => Version::Tls13,
    });
    Protocol::new(min, max, &config.security.cipher_suites).map_err(|error| error.to_string())
}

/// Generates or reuses the certificate for auto TLS, and returns the settings that use it.
fn self_signed(side: Side, config: &Config) -> Result<TransportSecurity, String> {
    let name = side.name();
    let directory = config.data_directory().join("fixtures").join(name);
    let urls = side.urls(config).filter(|url| !url.is_unix());
    let mut hosts: Vec<String> = urls.map(|url| url.host_without_zone().to_owned()).collect();
    hosts.sort();
    hosts.dedup();
    let files =
        SelfSigned::in_directory(&directory, hosts, config.security.self_signed_cert_validity)
            .map_err(|error| format!("failed to get {name} self-signed certs: {error}"))?;
    if let Some(until) = files.created_until {
        crate::warn!(
            "automatically generate certificates",
            "certificate-validity-bound-not-after" => until.to_string(),
        );
        crate::info!("created key file", "path" => files.key.clone());
        crate::info!("created cert file", "path" => files.certificate.clone());
    }
    Ok(TransportSecurity {
        cert_file: files.certificate.clone(),
        key_file: files.key.clone(),
        client_cert_file: files.certificate,
        client_key_file: files.key,
        auto_tls: true,
        ..TransportSecurity::default()
    })
}
