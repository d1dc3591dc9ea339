//! The TLS flags.

use super::defaults::Config;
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

impl TransportSecurity {
    /// Whether no certificate or key is configured.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        is_unset(&self.cert_file) && is_unset(&self.key_file)
    }

    /// Whether clients must present a certificate. As in etcd, setting a trusted CA implies this.
    #[must_use]
    pub fn asks_for_certificates(&self) -> bool {
        self.client_cert_auth || !is_unset(&self.trusted_ca_file)
    }

    /// Whether any setting requires verifying the other side's certificate.
    #[must_use]
    pub fn verifies_certificates(&self) -> bool {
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
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl TlsVersion {
    fn parse(text: &str, unset: TlsVersion) -> Result<TlsVersion, String> {
        match text {
            "" => Ok(unset),
            "TLS1.2" => Ok(TlsVersion::Tls12),
            "TLS1.3" => Ok(TlsVersion::Tls13),
            _ => Err(format!(
                "unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)"
            )),
        }
    }
}

impl Config {
    /// The minimum and maximum TLS version. The errors are etcd's.
    pub fn tls_versions(&self) -> Result<(TlsVersion, TlsVersion), String> {
        let oldest = TlsVersion::parse(&self.tls_min_version, TlsVersion::Tls12)?;
        let newest = TlsVersion::parse(&self.tls_max_version, TlsVersion::Tls13)?;
        if oldest > newest {
            return Err(format!(
                "min version ({}) is greater than max version ({})",
                self.tls_min_version, self.tls_max_version
            ));
        }
        if oldest == TlsVersion::Tls13 && !self.cipher_suites.is_empty() {
            return Err(
                "cipher suites cannot be configured when only TLS1.3 is enabled".to_owned(),
            );
        }
        Ok((oldest, newest))
    }
}
