//! The expiry times of the certificates that a member uses.

use super::credentials::{has_client_tls_listener, warn_about_invalid_file};
use crate::config::{Config, is_unset};
use reeve_tls::{Loader, Peer, Protocol, Settings, Verification};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// The configured certificate files, each with the name of its flag. Loaders share the last valid contents of a file, so a renewed
/// certificate counts only once the member can use it.
#[derive(Debug, Default)]
pub(crate) struct CertificateFiles(Vec<(&'static str, Loader)>);

impl CertificateFiles {
    /// Reads no file.
    pub(crate) fn new(config: &Config) -> Self {
        let mut files = Self::default();
        let (client, peer) = (
            &config.client_transport_security,
            &config.peer_transport_security,
        );
        if !client.is_empty() && has_client_tls_listener(config) {
            files.add_identity("cert-file", &client.cert_file, &client.key_file);
            files.add_cas("trusted-ca-file", &client.trusted_ca_file);
        }
        if !peer.is_empty() {
            files.add_identity("peer-cert-file", &peer.cert_file, &peer.key_file);
            files.add_identity(
                "peer-client-cert-file",
                &peer.client_cert_file,
                &peer.client_key_file,
            );
            files.add_cas("peer-trusted-ca-file", &peer.trusted_ca_file);
        }
        files
    }

    fn add_identity(&mut self, flag: &'static str, certificate: &Path, key: &Path) {
        if !is_unset(certificate) {
            let identity = (certificate.to_owned(), key.to_owned());
            self.add(flag, Some(identity), Peer::Unverified);
        }
    }

    fn add_cas(&mut self, flag: &'static str, path: &Path) {
        if !is_unset(path) {
            let verification = Verification {
                ca_file: Some(path.to_owned()),
                ..Verification::default()
            };
            self.add(flag, None, Peer::Verified(verification));
        }
    }

    fn add(&mut self, flag: &'static str, identity: Option<(PathBuf, PathBuf)>, peer: Peer) {
        let settings = Settings {
            protocol: Protocol::default(),
            identity,
            peer,
            alpn: &[],
        };
        self.0.push((flag, Loader::new(settings)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next expiry of each file, in Unix time. Blocks to reload changed files.
    pub(crate) fn expiries(&self) -> Vec<(&'static str, i64)> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs().cast_signed();
        let expiry = |(flag, loader): &(&'static str, Loader)| {
            loader.refresh(warn_about_invalid_file);
            let of_chain = loader.chain_expiries().into_iter().min();
            Some((
                *flag,
                of_chain.or_else(|| next_ca_expiry(&loader.ca_expiries(), now))?,
            ))
        };
        self.0.iter().filter_map(expiry).collect()
    }
}

/// A bundle often keeps a CA that has been replaced, so an expired CA counts only if all have expired.
fn next_ca_expiry(expiries: &[i64], now: i64) -> Option<i64> {
    let valid = expiries.iter().filter(|expiry| **expiry >= now);
    valid.min().or(expiries.iter().max()).copied()
}

#[cfg(test)]
mod tests {
    use super::next_ca_expiry;

    #[test]
    fn an_expired_ca_counts_only_if_no_other_is_valid() {
        assert_eq!(next_ca_expiry(&[30, 5, 20], 10), Some(20));
        assert_eq!(next_ca_expiry(&[5, 7], 10), Some(7));
    }
}
