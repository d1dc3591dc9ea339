//! Values that follow from the settings.

use super::settings::{Config, Discovery};
use std::net::IpAddr;
use std::path::PathBuf;

impl Config {
    /// The data directory: `--data-dir`, or else `<name>.etcd` in the working directory.
    pub fn data_directory(&self) -> PathBuf {
        if self.member.data_dir.as_os_str().is_empty() {
            PathBuf::from(format!("{}.etcd", self.member.name))
        } else {
            self.member.data_dir.clone()
        }
    }

    /// Whether `--host-whitelist` refuses clients that are not browsers.
    pub(crate) fn restricts_hosts(&self) -> bool {
        !self.security.host_whitelist.is_empty() && !self.security.host_whitelist.contains("*")
    }

    /// The source address for connections to peers, with the SetMemberLocalAddr feature gate: the first advertised peer IP that is
    /// neither loopback nor unspecified.
    pub(crate) fn peer_source_address(&self) -> Option<IpAddr> {
        let urls = self.cluster.initial_advertise_peer_urls.iter();
        let mut addresses = urls.filter_map(|url| url.host.parse::<IpAddr>().ok());
        addresses
            .find(|address| !address.is_loopback() && !address.is_unspecified())
            .filter(|_| self.member.feature_gates.set_member_local_address())
    }

    /// The maximum gRPC message size: the request limit plus etcd's allowance for overhead.
    pub(crate) fn max_message_bytes(&self) -> usize {
        usize::try_from(self.api.max_request_bytes)
            .unwrap_or(usize::MAX)
            .saturating_add(512 * 1024)
    }
}

impl Discovery {
    /// Whether v2 or v3 discovery is configured.
    #[must_use]
    pub(crate) fn is_wanted(&self) -> bool {
        !self.endpoints.is_empty() || !self.url.is_empty()
    }

    /// The user name and password; `None` if no user is set.
    #[must_use]
    pub(crate) fn login(&self) -> Option<(&str, &str)> {
        match self.user.split_once(':') {
            _ if self.user.is_empty() => None,
            Some((name, password)) if self.password.is_empty() => Some((name, password)),
            _ => Some((&self.user, &self.password)),
        }
    }
}
