//! Protocol versions and cipher suites, with the names that Go uses.

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};
use std::sync::{Arc, LazyLock};

/// Cipher suites that Go implements and rustls does not, because they lack forward secrecy or use CBC or RC4. The `--cipher-suites`
/// of existing etcd deployments often include some of them.
const INSECURE_SUITES: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The cryptography provider that all connections use. Like Go's clients, it prefers AES-128, which is faster than AES-256.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = aws_lc_rs::default_provider();
        let rank = |suite: &SupportedCipherSuite| {
            (suite.tls13().is_none(), !go_name(suite).contains("AES_128"))
        };
        provider.cipher_suites.sort_by_key(rank);
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// A version of the TLS protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// Why a list of cipher suites cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// Neither Go nor rustls knows this name.
    #[error("unexpected TLS cipher suite {0:?}; supported: {all}", all = supported_names())]
    UnknownSuite(String),
    /// TLS 1.3 is disabled, and the list has no secure suite for TLS 1.2.
    #[error("no supported TLS 1.2 cipher suite in {0:?}; supported: {all}", all = supported_names())]
    NoSecureSuite(String),
}

/// The enabled protocol versions and cipher suites. The default enables all.
#[derive(Clone, Debug)]
pub struct Protocol {
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    pub(crate) provider: Arc<CryptoProvider>,
    ignored_suites: Vec<String>,
}

impl Default for Protocol {
    fn default() -> Self {
        Protocol {
            versions: vec![&TLS12, &TLS13],
            provider: provider(),
            ignored_suites: Vec::new(),
        }
    }
}

impl Protocol {
    /// Enables the versions from `min` to `max` and the named suites; an empty list enables all. As in Go, the suites of
    /// TLS 1.3 may be named but cannot be disabled.
    ///
    /// # Errors
    /// [`ProtocolError`].
    pub fn new(min: Version, max: Version, suites: &[String]) -> Result<Self, ProtocolError> {
        let mut provider = CryptoProvider::clone(&provider());
        let mut ignored_suites = Vec::new();
        for name in suites {
            if INSECURE_SUITES.contains(&name.as_str()) {
                ignored_suites.push(name.clone());
            } else if !provider
                .cipher_suites
                .iter()
                .any(|suite| is_named(suite, name))
            {
                return Err(ProtocolError::UnknownSuite(name.clone()));
            }
        }
        let is_tls13 = |suite: &SupportedCipherSuite| suite.tls13().is_some();
        provider.cipher_suites.retain(|suite| {
            suites.is_empty() || is_tls13(suite) || suites.iter().any(|name| is_named(suite, name))
        });
        if max < Version::Tls13 && provider.cipher_suites.iter().all(is_tls13) {
            return Err(ProtocolError::NoSecureSuite(suites.join(",")));
        }
        let versions = [(Version::Tls12, &TLS12), (Version::Tls13, &TLS13)]
            .into_iter()
            .filter(|(version, _)| (min..=max).contains(version))
            .map(|(_, version)| version);
        Ok(Protocol {
            versions: versions.collect(),
            provider: Arc::new(provider),
            ignored_suites,
        })
    }

    /// The requested cipher suites that stay disabled because they are insecure. The caller should log them.
    #[must_use]
    pub fn ignored_suites(&self) -> &[String] {
        &self.ignored_suites
    }
}

fn go_name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

/// Whether `name` is Go's name for the suite. Go also accepts the older names of the TLS 1.2 ChaCha20 suites, which lack the
/// `_SHA256` suffix.
fn is_named(suite: &SupportedCipherSuite, name: &str) -> bool {
    let full = go_name(suite);
    full == name
        || (name.ends_with("_WITH_CHACHA20_POLY1305") && full.strip_suffix("_SHA256") == Some(name))
}

fn supported_names() -> String {
    let names: Vec<String> = provider().cipher_suites.iter().map(go_name).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aes_128_is_offered_first() {
        assert_eq!(
            go_name(&provider().cipher_suites[0]),
            "TLS_AES_128_GCM_SHA256"
        );
    }

    /// rustls panics here if the workspace's crates enable two providers, as it would in a program that embeds Reeve.
    #[test]
    fn rustls_can_choose_a_default_provider() {
        let builder = rustls::ClientConfig::builder();
        assert!(!builder.crypto_provider().cipher_suites.is_empty());
    }

    #[test]
    fn suites_are_selected_by_their_go_names() {
        let select = |names: &[&str], max| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let protocol = Protocol::new(Version::Tls12, max, &names)?;
            let suites = protocol.provider.cipher_suites.iter();
            let tls12 = suites.filter(|suite| suite.tls13().is_none()).count();
            Ok((tls12, protocol.ignored_suites().len()))
        };
        let good = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
        let short = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
        let cbc = "TLS_RSA_WITH_AES_128_CBC_SHA";
        assert_eq!(select(&[], Version::Tls13), Ok((6, 0)));
        assert_eq!(select(&[good, short], Version::Tls12), Ok((2, 0)));
        assert_eq!(
            select(&["TLS_AES_128_GCM_SHA256"], Version::Tls13),
            Ok((0, 0))
        );
        assert_eq!(select(&[good, cbc], Version::Tls12), Ok((1, 1)));
        assert_eq!(select(&[cbc], Version::Tls13), Ok((0, 1)));
        assert_eq!(
            select(&[cbc], Version::Tls12),
            Err(ProtocolError::NoSecureSuite(cbc.to_owned()))
        );
        assert_eq!(
            select(&[good, "TLS_NONSENSE"], Version::Tls13),
            Err(ProtocolError::UnknownSuite("TLS_NONSENSE".to_owned()))
        );
    }
}
