//! Checks a connecting peer's address against the subject alternative names (SANs) of its certificate.

use crate::runtime::reactor::{NameResolver, Requester};
use futures_lite::future::try_zip;
use reeve_tls::Certificate;
use std::cell::RefCell;
use std::net::IpAddr;

/// Checks the peer's address as etcd does. A certificate without IP or DNS SANs is valid from any address. Otherwise the address
/// must be an IP SAN, a DNS SAN must resolve to the address, or a reverse lookup of the address must match a DNS SAN. A wildcard
/// SAN can match only through the reverse lookup.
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
    // The forward and reverse lookups run concurrently, so that a slow one does not delay a match by the other. A match is returned
    // as `Err`, because that makes `try_zip` return early.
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

/// Whether the DNS SAN `name` matches a host name from a reverse lookup. As in etcd, and unlike in host name verification, a
/// wildcard matches any number of labels and the comparison is case-sensitive.
fn covers(name: &str, host: &str) -> bool {
    match name.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => host.ends_with(suffix),
        _ => name == host,
    }
}
