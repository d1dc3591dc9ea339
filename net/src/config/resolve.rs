//! Compares URLs that may name the same address in different ways.

use super::url::Url;
use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};

/// Whether two lists of URLs refer to the same addresses. Resolves host names if necessary, which blocks.
pub(crate) fn urls_equivalent(one: &[String], other: &[String]) -> bool {
    let sorted = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<_>>();
    if sorted(one) == sorted(other) {
        return true;
    }
    let resolved = |urls: &[String]| {
        let all = urls.iter().map(|url| resolve(url));
        all.collect::<Option<BTreeSet<_>>>()
    };
    one.len() == other.len() && resolved(one).is_some() && resolved(one) == resolved(other)
}

/// Whether a URL uses TLS, and its resolved addresses.
fn resolve(text: &str) -> Option<(bool, BTreeSet<SocketAddr>)> {
    let url = Url::parse(text).ok().filter(|url| !url.is_unix())?;
    let addresses = (url.host.as_str(), url.port?).to_socket_addrs().ok()?;
    Some((url.is_secure(), addresses.collect()))
}
