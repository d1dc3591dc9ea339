//! Refuses certificate checks that a TLS port would not apply. etcd starts with them, and accepts everyone.

use super::defaults::Config;
use super::load::{Notice, notice};
use super::security::TransportSecurity;
use super::url::Url;
use reeve_log::Level;

/// A port's certificate checks would have no effect. Each variant has the prefix of the port's flags.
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
}

impl Config {
    /// The listen URLs to which the client port's TLS settings apply.
    pub(super) fn urls_with_client_settings(&self) -> impl Iterator<Item = &Url> {
        let urls = self.listen_client_urls.iter();
        urls.chain(&self.listen_client_http_urls)
            .chain(&self.listen_metrics_urls)
    }

    pub(super) fn has_client_tls(&self) -> bool {
        self.urls_with_client_settings().any(Url::is_secure)
    }

    /// While a cluster moves to TLS, a member that listens on http uses TLS to dial the others.
    pub(super) fn has_peer_tls(&self) -> bool {
        self.listen_peer_urls.iter().any(Url::is_secure) || self.initial_cluster.contains("=https:")
    }

    /// Checks that each port that uses TLS applies its certificate checks.
    pub(crate) fn check_restrictions(&self) -> Result<(), Unenforced> {
        if self.has_client_tls() {
            check_certificates(&self.client_transport_security, "--")?;
        }
        if self.has_peer_tls() {
            check_certificates(&self.peer_transport_security, "--peer-")?;
        }
        Ok(())
    }

    /// A plaintext URL is the operator's choice, and setting the TLS flags is the step before changing it.
    pub(super) fn warn_about_plaintext_ports(&self, notices: &mut Vec<Notice>) {
        for (port, security, urls) in [
            (
                "client",
                &self.client_transport_security,
                &self.listen_client_urls,
            ),
            (
                "peer",
                &self.peer_transport_security,
                &self.listen_peer_urls,
            ),
        ] {
            if security.verifies_certificates() && !urls.iter().any(Url::is_secure) {
                let message = format!(
                    "no URL in --listen-{port}-urls uses TLS, so {port}s can connect without a certificate"
                );
                notices.push(notice(Level::Warn, message, vec![]));
            }
        }
    }
}

fn check_certificates(port: &TransportSecurity, prefix: &'static str) -> Result<(), Unenforced> {
    if port.auto_tls && port.is_empty() && port.verifies_certificates() {
        Err(Unenforced::AutoTls(prefix))
    } else if port.verifies_certificates() && !port.asks_for_certificates() {
        Err(Unenforced::NoCertificate(prefix))
    } else {
        Ok(())
    }
}
