//! etcd's rule for a member that listens on `0.0.0.0`: it advertises the address of the host's default route instead of `localhost`.

use super::settings::Config;
use super::url::Url;
use std::net::{IpAddr, SocketAddr};

impl Config {
    /// Applies the rule to the peer and client URLs. `detect` is called only if it is needed. Returns the address if it was used.
    pub fn advertise_default_host(
        &mut self,
        detect: impl FnOnce() -> Option<IpAddr>,
    ) -> Option<IpAddr> {
        // As in etcd, a URL that was set to its default value counts as unset, and only the first listen URL matters.
        let port = |listen: &[Url], is_default: bool| {
            let first = listen.first()?;
            first.port.filter(|_| is_default && first.host == "0.0.0.0")
        };
        let defaults = Config::default();
        let peer_port = port(
            &self.listeners.listen_peer_urls,
            self.cluster.initial_advertise_peer_urls
                == defaults.cluster.initial_advertise_peer_urls,
        );
        let client_port = port(
            &self.listeners.listen_client_urls,
            self.cluster.advertise_client_urls == defaults.cluster.advertise_client_urls,
        );
        let host = peer_port.or(client_port).and_then(|_| detect())?;

        let url = |port| Url::parse(&format!("http://{}", SocketAddr::new(host, port))).ok();
        if let Some(url) = peer_port.and_then(url) {
            self.set_peer_urls(vec![url]);
            self.is_peer_url_detected = true;
        }
        if let Some(url) = client_port.and_then(url) {
            self.cluster.advertise_client_urls = vec![url];
        }
        Some(host)
    }

    /// The configuration with the peer URL that the rule has replaced; `None` if it has replaced none.
    pub(crate) fn with_localhost_as_peer(&self) -> Option<Config> {
        self.is_peer_url_detected.then(|| {
            let mut config = self.clone();
            config.set_peer_urls(Config::default().cluster.initial_advertise_peer_urls);
            config.is_peer_url_detected = false;
            config
        })
    }

    /// The peer URLs that the operator has listed for this member in `--initial-cluster`, or that its default lists.
    pub(crate) fn listed_peer_urls(&self) -> Option<Vec<Url>> {
        if self.is_cluster_derived || self.cluster.initial_cluster.is_empty() {
            return None;
        }
        self.initial_members().ok()?.remove(&self.member.name)
    }

    fn set_peer_urls(&mut self, urls: Vec<Url>) {
        self.cluster.initial_advertise_peer_urls = urls;
        if self.is_cluster_derived {
            self.cluster.initial_cluster = self.initial_cluster_entries();
        }
    }
}
