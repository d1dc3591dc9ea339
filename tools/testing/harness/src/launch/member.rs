//! The flags that give a member its identity and addresses.

use std::path::PathBuf;

/// A member's identity and addresses.
#[derive(Clone, Debug)]
pub struct Member {
    /// The value of `--name`.
    pub name: String,
    /// The value of `--data-dir`.
    pub data_dir: PathBuf,
    /// The URLs on which the member listens for clients, and which it advertises.
    pub client_urls: String,
    /// The URL on which it listens for peers.
    pub listen_peer_url: String,
    /// The advertised peer URL, which may be that of a proxy.
    pub peer_url: String,
    /// The value of `--initial-cluster`. Empty if the members use discovery.
    pub initial_cluster: String,
}

impl Member {
    /// The only member of its cluster.
    pub fn alone(
        name: &str,
        data_dir: impl Into<PathBuf>,
        client_urls: &str,
        peer_url: &str,
    ) -> Self {
        Self {
            name: name.to_owned(),
            data_dir: data_dir.into(),
            client_urls: client_urls.to_owned(),
            listen_peer_url: peer_url.to_owned(),
            peer_url: peer_url.to_owned(),
            initial_cluster: format!("{name}={peer_url}"),
        }
    }

    /// The member's flags. `--initial-cluster` is the last one.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        let mut flags = vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={}", self.client_urls),
            format!("--advertise-client-urls={}", self.client_urls),
            format!("--listen-peer-urls={}", self.listen_peer_url),
            format!("--initial-advertise-peer-urls={}", self.peer_url),
        ];
        if !self.initial_cluster.is_empty() {
            flags.push(format!("--initial-cluster={}", self.initial_cluster));
        }
        flags
    }
}
