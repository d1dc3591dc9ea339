//! Discovers cluster members through DNS SRV records.

use reeve_platform::log;
use reeve_platform::names::{ClientEndpoint, Lookup, client_endpoints};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for connecting to a discovered member.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the members in the SRV records of `domain`, or none if `domain` is empty. Unless `insecure` is set, only reachable TLS
/// endpoints are returned.
pub(crate) async fn discover(
    domain: &str,
    suffix: &str,
    insecure: bool,
    lookup: Lookup,
) -> Result<Vec<ClientEndpoint>, String> {
    if domain.is_empty() {
        return Ok(Vec::new());
    }
    let (name, suffix) = (domain.to_owned(), suffix.to_owned());
    let query = tokio::task::spawn_blocking(move || client_endpoints(&name, &suffix, lookup));
    let found = query.await.map_err(|error| error.to_string())??;
    let urls: Vec<String> = found.iter().map(ClientEndpoint::url).collect();
    log::info!("discovered cluster from SRV", "srv-server" => domain, "endpoints" => urls);
    if insecure {
        return Ok(found);
    }
    let mut valid = Vec::new();
    for member in found {
        match check(&member).await {
            Ok(()) => valid.push(member),
            Err(error) => log::warn!(
                "failed to validate discovered endpoint",
                "srv-server" => domain,
                "endpoint" => member.url(),
                "error" => error,
            ),
        }
    }
    Ok(valid)
}

async fn check(member: &ClientEndpoint) -> Result<(), String> {
    if !member.is_secure {
        return Err(
            "the endpoint does not use TLS (set --insecure-discovery to accept it)".to_owned(),
        );
    }
    let connected = TcpStream::connect((&*member.service.target, member.service.port));
    match timeout(DIAL_TIMEOUT, connected).await {
        Ok(connected) => connected.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err("i/o timeout".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_platform::names::Service;

    #[tokio::test]
    async fn plaintext_endpoints_need_insecure_discovery() {
        let lookup: Lookup = |name| {
            if name.contains("ssl") {
                Err("no such host".to_owned())
            } else {
                Ok(vec![Service {
                    target: "127.0.0.1".to_owned(),
                    port: 1,
                    priority: 0,
                    weight: 0,
                }])
            }
        };
        for (insecure, count) in [(false, 0), (true, 1)] {
            let found = discover("example.org", "", insecure, lookup).await;
            assert_eq!(found.unwrap().len(), count);
        }
        assert_eq!(discover("", "", true, lookup).await, Ok(Vec::new()));
    }
}
