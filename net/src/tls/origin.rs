//! Checks a connecting peer's address against the subject alternative names (SANs) of its certificate.

use crate::reactor::{NameResolver, Requester};
use futures_lite::future::try_zip;
use reeve_tls::Certificate;
use std::cell::RefCell;
use std::net::IpAddr;

/// Applies etcd's rule. A certificate without IP or DNS SANs is valid from anywhere. Otherwise the address must be an IP SAN,
/// a DNS SAN must resolve to it, or its reverse lookup must match a DNS SAN. A wildcard can only match in the last way.
///
/// # Errors
/// The message for the log.
pub(crate) async fn check_origin(
    certificate: &[u8],
    from: IpAddr,
    resolver: &NameResolver,
) -> Result<(), String> {
    let certificate = Certificate::parse(certificate).map_err(|error| error.to_string())?;
    let names = certificate.dns_names();
    let from = from.to_canonical();
    match certificate.verify_hostname(&from.to_string()) {
        Ok(()) => return Ok(()),
        Err(_) if !names.is_empty() => {}
        Err(_) if certificate.ip_addresses().is_empty() => return Ok(()),
        Err(mismatch) => return Err(mismatch.to_string()),
    }
    // Both directions run at once, so that a name server that is slow in one does not delay a match in the other. A match is
    // an `Err`, because that ends `try_zip`.
    let details = RefCell::new(Vec::new());
    let forward = async {
        for name in names.iter().filter(|name| !name.starts_with("*.")) {
            match resolver.look_up(name, Requester::UnknownPeer).await {
                Ok(found)
                    if found
                        .iter()
                        .any(|address| address.ip().to_canonical() == from) =>
                {
                    return Err(());
                }
                Ok(_) => {}
                Err(error) => details
                    .borrow_mut()
                    .push(format!("lookup {name:?}: {error}")),
            }
        }
        Ok(())
    };
    let reverse = async {
        let detail = match resolver.look_up_address(from).await {
            Ok(hosts)
                if hosts
                    .iter()
                    .any(|host| names.iter().any(|name| covers(name, host))) =>
            {
                return Err(());
            }
            Ok(hosts) => format!("reverse lookup found {hosts:?}"),
            Err(error) => error.to_string(),
        };
        details.borrow_mut().push(detail);
        Ok(())
    };
    if try_zip(forward, reverse).await.is_err() {
        return Ok(());
    }
    let details = details.into_inner().join("; ");
    Err(format!(
        "tls: \"{from}\" does not match any of DNSNames {names:?} ({details})"
    ))
}

/// Unlike in host name verification, etcd's wildcard here spans any number of labels, and case matters.
fn covers(name: &str, host: &str) -> bool {
    match name.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => host.ends_with(suffix),
        _ => name == host,
    }
}
