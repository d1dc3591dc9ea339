//! Discovers a cluster's client endpoints from SRV records: `_etcd-client-ssl._tcp` for TLS and `_etcd-client._tcp` for plaintext.

use crate::names::{Lookup, Service};

/// A client endpoint from an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientEndpoint {
    /// Whether the endpoint uses TLS.
    pub is_secure: bool,
    /// The SRV record.
    pub service: Service,
}

impl ClientEndpoint {
    /// The endpoint as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.is_secure { "https" } else { "http" };
        let authority = authority(&self.service.target, self.service.port);
        format!("{scheme}://{authority}")
    }
}

/// Formats `host:port` for a URL, with brackets around an IPv6 address.
#[must_use]
pub fn authority(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Looks up the client endpoints of the cluster in `domain`. `suffix` selects one of several clusters in the domain, and is empty
/// for the default cluster. Blocks if `lookup` blocks.
///
/// # Errors
/// Both the TLS and the plaintext lookup failed. The error message is the same as etcd's.
pub fn client_endpoints(
    domain: &str,
    suffix: &str,
    lookup: Lookup,
) -> Result<Vec<ClientEndpoint>, String> {
    let suffix = match suffix {
        "" => String::new(),
        suffix => format!("-{suffix}"),
    };
    let secure = lookup(&format!("_etcd-client-ssl{suffix}._tcp.{domain}"));
    let plain = lookup(&format!("_etcd-client{suffix}._tcp.{domain}"));
    if let (Err(secure), Err(plain)) = (&secure, &plain) {
        return Err(format!("dns lookup errors: {secure} and {plain}"));
    }
    let to_endpoints = |is_secure, found: Result<Vec<Service>, String>| {
        let found = found.unwrap_or_default().into_iter();
        found.map(move |service| ClientEndpoint { is_secure, service })
    };
    Ok(to_endpoints(true, secure)
        .chain(to_endpoints(false, plain))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_found_by_both_kinds_of_records() {
        let lookup: Lookup = |name| {
            let (target, port) = match name {
                "_etcd-client-ssl-one._tcp.example.org" => ("a.example.org", 1),
                "_etcd-client-one._tcp.example.org" => ("::1", 2),
                other => return Err(format!("lookup {other}: no such host")),
            };
            Ok(vec![Service {
                target: target.to_owned(),
                port,
                priority: 0,
                weight: 0,
            }])
        };
        let found = client_endpoints("example.org", "one", lookup).unwrap();
        let urls: Vec<String> = found.iter().map(ClientEndpoint::url).collect();
        assert_eq!(urls, ["https://a.example.org:1", "http://[::1]:2"]);
        let refused = client_endpoints("example.org", "", lookup).unwrap_err();
        assert_eq!(
            refused,
            "dns lookup errors: lookup _etcd-client-ssl._tcp.example.org: no such host and lookup \
             _etcd-client._tcp.example.org: no such host"
        );
    }
}
