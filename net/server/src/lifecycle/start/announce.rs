//! Reports that a member is ready, and where it serves clients.

use crate::runtime::log::DisplayValue;
use crate::runtime::transport::{ListenAddress, Traffic, UrlListener};
use std::fmt::Write as _;

/// An address on which clients are served.
pub(super) struct Address {
    listen: ListenAddress,
    is_secure: bool,
    traffic: Traffic,
}

impl Address {
    pub(super) fn of(listener: &UrlListener) -> Option<Self> {
        Some(Address {
            listen: listener.listener.address().ok()?,
            is_secure: listener.is_secure,
            traffic: listener.traffic,
        })
    }

    /// The URL for a client on this host; `None` for a Unix socket.
    fn url(&self) -> Option<String> {
        let ListenAddress::Tcp(socket) = self.listen else {
            return None;
        };
        let scheme = if self.is_secure { "https" } else { "http" };
        Some(if socket.ip().is_unspecified() {
            format!("{scheme}://localhost:{}", socket.port())
        } else {
            format!("{scheme}://{socket}")
        })
    }
}

/// Logs the readiness lines that operators and tests wait for. `console` is the console's path and mode.
pub(super) fn announce(addresses: &[Address], console: Option<(&str, &str)>) {
    crate::info!("ready to serve client requests");
    for address in addresses {
        let message = if address.is_secure {
            "serving client traffic securely"
        } else {
            "serving client traffic insecurely; this is strongly discouraged!"
        };
        crate::info!(
            message,
            "traffic" => address.traffic.name(),
            "address" => DisplayValue(&address.listen),
        );
    }
    let except = |traffic| addresses.iter().filter(move |one| one.traffic != traffic);
    let mut summary = "\nReeve is ready. Ctrl-C stops it.\n".to_owned();
    for address in except(Traffic::Http) {
        let url = address.url();
        let url = url.unwrap_or_else(|| address.listen.to_string());
        let _ = writeln!(summary, "  Clients:  {url}");
    }
    if let Some((path, mode)) = console {
        for url in except(Traffic::Grpc).filter_map(Address::url) {
            let _ = writeln!(summary, "  Console:  {url}{path}");
            crate::info!("serving the web console", "url" => url + path, "mode" => mode);
        }
    }
    // A plaintext URL is preferred, because it needs no files.
    let urls = except(Traffic::Http).filter_map(|one| Some((one.is_secure, one.url()?)));
    if let Some((is_secure, url)) = urls.min_by_key(|(is_secure, _)| *is_secure) {
        let ca = if is_secure { " --cacert=CA_FILE" } else { "" };
        let _ = writeln!(
            summary,
            "  Try:      reevectl --endpoints={url}{ca} put greeting hello"
        );
    }
    reeve_platform::log::print_at_terminal(summary);
}
