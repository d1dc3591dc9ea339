//! The TLS flags.

use super::declare::field;
use super::error::InvalidConfig;
use super::flags::Flag;
use super::settings::Config;
use std::fmt;
use std::path::{Path, PathBuf};

/// The TLS settings for client or peer connections. An empty path means that the flag is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransportSecurity {
    /// This member's certificate, with its chain.
    pub cert_file: PathBuf,
    /// The key of that certificate.
    pub key_file: PathBuf,
    /// A separate certificate for outbound connections.
    pub client_cert_file: PathBuf,
    /// The key of that certificate.
    pub client_key_file: PathBuf,
    /// Whether connecting clients must present a certificate.
    pub client_cert_auth: bool,
    /// The trusted CAs; empty for the system's.
    pub trusted_ca_file: PathBuf,
    /// Whether this member generates a self-signed certificate.
    pub auto_tls: bool,
    /// A client certificate must have one of these common names; empty allows any.
    pub allowed_names: Vec<String>,
    /// A client certificate must be valid for one of these host names; empty allows any.
    pub allowed_hostnames: Vec<String>,
    /// Whether to skip checking a client's address against the SANs of its certificate.
    pub skip_client_address_check: bool,
    /// The certificate revocation list (CRL).
    pub revocation_list_file: PathBuf,
    /// Whether the member starts although a plaintext URL bypasses the certificate checks.
    pub allow_plaintext: bool,
}

/// The flags of the client port.
#[rustfmt::skip]
pub(super) const CLIENT_FLAGS: &[Flag] = &[
    Flag::new("cert-file", "", field!(client_transport_security.cert_file), "Path to the TLS server certificate for client connections (PEM)."),
    Flag::new("key-file", "", field!(client_transport_security.key_file), "Path to the private key for --cert-file (PEM)."),
    Flag::new("client-cert-file", "", field!(client_transport_security.client_cert_file), "Path to the client certificate that 'reeve rebuild' presents to the other members' client ports (defaults to --cert-file)."),
    Flag::new("client-key-file", "", field!(client_transport_security.client_key_file), "Path to the private key for --client-cert-file."),
    Flag::new("client-cert-auth", "false", field!(client_transport_security.client_cert_auth), "Require clients to present a certificate signed by a CA in --trusted-ca-file."),
    Flag::new("trusted-ca-file", "", field!(client_transport_security.trusted_ca_file), "Path to the CA bundle used to verify client certificates."),
    Flag::new("client-crl-file", "", field!(client_transport_security.revocation_list_file), "Path to the client certificate revocation list (CRL), in PEM or DER."),
    Flag::new("client-cert-allowed-hostname", "", field!(client_transport_security.allowed_hostnames), "Comma-separated host names; a client certificate must be valid for one of them."),
    Flag::new("auto-tls", "false", field!(client_transport_security.auto_tls), "Use a generated self-signed certificate for client connections, unless --cert-file is set."),
    Flag::new("allow-plaintext", "false", field!(client_transport_security.allow_plaintext), "Start although clients can bypass the required certificates through an http URL."),
];

/// The flags of the peer port.
#[rustfmt::skip]
pub(super) const PEER_FLAGS: &[Flag] = &[
    Flag::new("peer-cert-file", "", field!(peer_transport_security.cert_file), "Path to the TLS certificate for peer connections (PEM)."),
    Flag::new("peer-key-file", "", field!(peer_transport_security.key_file), "Path to the private key for --peer-cert-file (PEM)."),
    Flag::new("peer-client-cert-auth", "false", field!(peer_transport_security.client_cert_auth), "Require peers to present a certificate signed by a CA in --peer-trusted-ca-file."),
    Flag::new("peer-client-cert-file", "", field!(peer_transport_security.client_cert_file), "Path to the certificate for outgoing peer connections (defaults to --peer-cert-file)."),
    Flag::new("peer-client-key-file", "", field!(peer_transport_security.client_key_file), "Path to the private key for --peer-client-cert-file."),
    Flag::new("peer-trusted-ca-file", "", field!(peer_transport_security.trusted_ca_file), "Path to the CA bundle used to verify peer certificates. Implies --peer-client-cert-auth."),
    Flag::new("peer-cert-allowed-cn", "", field!(peer_transport_security.allowed_names), "Comma-separated common names (CN) allowed in peer certificates."),
    Flag::new("peer-cert-allowed-hostname", "", field!(peer_transport_security.allowed_hostnames), "Comma-separated host names; a peer certificate must be valid for one of them."),
    Flag::new("peer-auto-tls", "false", field!(peer_transport_security.auto_tls), "Use a generated self-signed certificate for peer connections, unless --peer-cert-file is set. Peers are not authenticated."),
    Flag::new("peer-allow-plaintext", "false", field!(peer_transport_security.allow_plaintext), "Start although peers can bypass the required certificates through an http URL, as during a move to TLS."),
    Flag::new("peer-crl-file", "", field!(peer_transport_security.revocation_list_file), "Path to the peer certificate revocation list (CRL), in PEM or DER."),
    Flag::new("peer-skip-client-san-verification", "false", field!(peer_transport_security.skip_client_address_check), "Do not check a connecting peer's address against the SANs in its certificate."),
];

impl TransportSecurity {
    /// Whether no certificate or key is configured.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        is_unset(&self.cert_file) && is_unset(&self.key_file)
    }

    /// Whether clients must present a certificate. As in etcd, setting a trusted CA implies this.
    #[must_use]
    pub(crate) fn asks_for_certificates(&self) -> bool {
        self.client_cert_auth || !is_unset(&self.trusted_ca_file)
    }

    /// Whether any setting requires verifying the other side's certificate.
    #[must_use]
    pub(crate) fn verifies_certificates(&self) -> bool {
        self.asks_for_certificates()
            || !self.allowed_names.is_empty()
            || !self.allowed_hostnames.is_empty()
            || !is_unset(&self.revocation_list_file)
    }
}

/// Formats the settings as etcd logs them.
impl fmt::Display for TransportSecurity {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            to,
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            self.cert_file.display(),
            self.key_file.display(),
            self.client_cert_file.display(),
            self.client_key_file.display(),
            self.trusted_ca_file.display(),
            self.client_cert_auth,
            self.revocation_list_file.display(),
        )
    }
}

/// Whether a path flag is unset.
pub(crate) fn is_unset(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

/// A supported TLS version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl TlsVersion {
    fn parse(text: &str, unset: TlsVersion) -> Result<TlsVersion, InvalidConfig> {
        match text {
            "" => Ok(unset),
            "TLS1.2" => Ok(TlsVersion::Tls12),
            "TLS1.3" => Ok(TlsVersion::Tls13),
            _ => Err(InvalidConfig::UnknownTlsVersion(text.to_owned())),
        }
    }
}

impl Config {
    /// The minimum and maximum TLS version. The errors are etcd's.
    pub(crate) fn tls_versions(&self) -> Result<(TlsVersion, TlsVersion), InvalidConfig> {
        let oldest = TlsVersion::parse(&self.security.tls_min_version, TlsVersion::Tls12)?;
        let newest = TlsVersion::parse(&self.security.tls_max_version, TlsVersion::Tls13)?;
        if oldest > newest {
            return Err(InvalidConfig::NoTlsVersion {
                min: self.security.tls_min_version.clone(),
                max: self.security.tls_max_version.clone(),
            });
        }
        if oldest == TlsVersion::Tls13 && !self.security.cipher_suites.is_empty() {
            return Err(InvalidConfig::CipherSuitesWithTls13);
        }
        Ok((oldest, newest))
    }
}
