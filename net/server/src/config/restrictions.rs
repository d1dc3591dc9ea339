//! Refuses certificate checks that a port would not apply. etcd starts with them, and accepts everyone.

use super::security::{TransportSecurity, is_unset};
use super::settings::Config;
use super::url::Url;

/// A port's certificate checks would have no effect. Each variant begins with the prefix of the port's flags.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unenforced {
    #[error(
        "{0}auto-tls accepts any certificate, so {0}client-cert-auth, {0}trusted-ca-file, the CRL and the allowed names would be \
         ignored. Set {0}cert-file and {0}key-file instead, or remove those settings"
    )]
    AutoTls(&'static str),
    #[error(
        "the CRL and the allowed names would be ignored, because no certificate is required. Set {0}trusted-ca-file, or remove them"
    )]
    NoCertificate(&'static str),
    #[error(
        "{0}client-cert-auth would accept the certificates of every public CA. Set {0}trusted-ca-file to the CAs that may issue them"
    )]
    NoCa(&'static str),
    #[error(
        "{0}client-cert-auth, {0}trusted-ca-file, the CRL and the allowed names would be ignored on {2}, which accepts connections \
         without a certificate. Change it to https in --listen-{1}-urls, remove those settings, or accept this with {0}allow-plaintext"
    )]
    Plaintext(&'static str, &'static str, String),
}

impl Config {
    /// The listen URLs to which the client port's TLS settings apply.
    pub(super) fn urls_with_client_settings(&self) -> impl Iterator<Item = &Url> {
        self.client_listen_urls()
            .chain(&self.listeners.listen_metrics_urls)
    }

    fn client_listen_urls(&self) -> impl Iterator<Item = &Url> {
        let urls = self.listeners.listen_client_urls.iter();
        urls.chain(&self.listeners.listen_client_http_urls)
    }

    pub(super) fn has_client_tls(&self) -> bool {
        self.urls_with_client_settings().any(Url::is_secure)
    }

    /// While a cluster moves to TLS, a member that listens on http uses TLS to dial the others.
    pub(super) fn has_peer_tls(&self) -> bool {
        self.listeners.listen_peer_urls.iter().any(Url::is_secure)
            || self.cluster.initial_cluster.contains("=https:")
    }

    /// A client URL that other hosts can reach without TLS.
    pub(super) fn open_client_url(&self) -> Option<&Url> {
        self.client_listen_urls().find(|url| is_open(url))
    }

    /// A peer URL that other hosts can reach without TLS.
    pub(super) fn open_peer_url(&self) -> Option<&Url> {
        self.listeners
            .listen_peer_urls
            .iter()
            .find(|url| is_open(url))
    }

    /// Whether other hosts can reach the peer port.
    pub(crate) fn has_remote_peer_url(&self) -> bool {
        self.listeners.listen_peer_urls.iter().any(is_remote)
    }

    /// A peer URL on which other hosts can act as a member, without a certificate or a secret.
    pub(crate) fn unprotected_peer_url(&self) -> Option<&Url> {
        let asks_for_certificates = self.peer_transport_security.asks_for_certificates();
        let is_protected = |url: &Url| {
            !is_unset(&self.security.peer_secret_file) || (url.is_secure() && asks_for_certificates)
        };
        let mut urls = self.listeners.listen_peer_urls.iter();
        urls.find(|url| is_remote(url) && !is_protected(url))
    }

    /// Checks that each port applies its certificate checks. Local processes may bypass them: installers add a loopback URL next to
    /// the TLS one, and a single member keeps the default peer URL.
    pub(crate) fn check_restrictions(&self) -> Result<(), Unenforced> {
        let clients = &self.client_transport_security;
        let bypass = if self.has_client_tls() {
            check_certificates(clients, "--")?;
            self.open_client_url()
        } else {
            self.open_client_url()
                .or(self.listeners.listen_client_urls.first())
        };
        check_bypass(clients, "--", "client", bypass)?;

        let peers = &self.peer_transport_security;
        if self.has_peer_tls() {
            check_certificates(peers, "--peer-")?;
        }
        check_bypass(peers, "--peer-", "peer", self.open_peer_url())
    }
}

fn is_open(url: &Url) -> bool {
    !url.is_secure() && is_remote(url)
}

/// Whether other hosts can reach a listen URL.
fn is_remote(url: &Url) -> bool {
    let is_loopback = url
        .bind_address()
        .is_some_and(|address| address.is_loopback());
    !url.is_unix() && !is_loopback
}

fn check_certificates(port: &TransportSecurity, prefix: &'static str) -> Result<(), Unenforced> {
    if port.auto_tls && port.is_empty() && port.verifies_certificates() {
        Err(Unenforced::AutoTls(prefix))
    } else if port.verifies_certificates() && !port.asks_for_certificates() {
        Err(Unenforced::NoCertificate(prefix))
    } else if port.client_cert_auth && is_unset(&port.trusted_ca_file) {
        Err(Unenforced::NoCa(prefix))
    } else {
        Ok(())
    }
}

fn check_bypass(
    port: &TransportSecurity,
    prefix: &'static str,
    name: &'static str,
    plaintext: Option<&Url>,
) -> Result<(), Unenforced> {
    match plaintext {
        Some(url) if port.verifies_certificates() && !port.allow_plaintext => {
            Err(Unenforced::Plaintext(prefix, name, url.to_string()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_peer_url_needs_a_secret_or_certificates() {
        for (urls, has_ca, has_secret, is_unprotected) in [
            ("http://10.0.0.1:2380", false, false, true),
            ("https://10.0.0.1:2380", false, false, true),
            (
                "https://10.0.0.1:2380,http://0.0.0.0:2381",
                true,
                false,
                true,
            ),
            (
                "https://10.0.0.1:2380,http://localhost:2381",
                true,
                false,
                false,
            ),
            ("http://10.0.0.1:2380", false, true, false),
            ("http://127.0.0.1:2380", false, false, false),
        ] {
            let file = |is_set| if is_set { "file" } else { "" };
            let mut config = Config::default();
            config.listeners.listen_peer_urls = Url::parse_list(urls).unwrap();
            config.peer_transport_security.trusted_ca_file = file(has_ca).into();
            config.security.peer_secret_file = file(has_secret).into();
            assert_eq!(
                config.unprotected_peer_url().is_some(),
                is_unprotected,
                "{urls}"
            );
        }
    }
}
