//! Compares URLs that may name the same address in different ways.

use super::url::Url;
use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

/// How long a new member waits for a host name to appear in DNS, and how often it retries. The values are etcd's.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether two lists of URLs refer to the same addresses. Resolves host names if necessary, which blocks.
pub(crate) fn urls_equivalent(one: &[String], other: &[String]) -> bool {
    compare(one, other, look_up)
}

/// Compares URLs for a new member, whose DNS record may appear only after it has started. All comparisons share one deadline.
pub(crate) struct WaitingResolver {
    deadline: Instant,
}

impl WaitingResolver {
    pub(crate) fn new() -> Self {
        let deadline = Instant::now() + RESOLVE_TIMEOUT;
        WaitingResolver { deadline }
    }

    /// Like [`urls_equivalent`], but retries a failed lookup until the deadline.
    pub(crate) fn urls_equivalent(&self, one: &[String], other: &[String]) -> bool {
        compare(one, other, |url| self.retry(url, look_up))
    }

    fn retry(
        &self,
        url: &Url,
        look_up: impl Fn(&Url) -> io::Result<Vec<SocketAddr>>,
    ) -> io::Result<Vec<SocketAddr>> {
        loop {
            match look_up(url) {
                Err(error) if Instant::now() < self.deadline => {
                    crate::warn!("failed to resolve URL Host", "url" => url.to_string(), "error" => error.to_string());
                    std::thread::sleep(RESOLVE_INTERVAL);
                }
                result => return result,
            }
        }
    }
}

fn look_up(url: &Url) -> io::Result<Vec<SocketAddr>> {
    let addresses = (url.host.as_str(), url.port.unwrap_or(0)).to_socket_addrs()?;
    Ok(addresses.collect())
}

fn compare(
    one: &[String],
    other: &[String],
    look_up: impl Fn(&Url) -> io::Result<Vec<SocketAddr>>,
) -> bool {
    let sorted = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<_>>();
    if sorted(one) == sorted(other) {
        return true;
    }
    let is_same = |one: &String, other: &String| match (Url::parse(one), Url::parse(other)) {
        _ if one == other => true,
        (Ok(one), Ok(other)) if (one.scheme, one.port) == (other.scheme, other.port) => {
            !one.is_unix()
                && look_up(&one).is_ok_and(|first| {
                    look_up(&other).is_ok_and(|second| is_same_host(&first, &second))
                })
        }
        _ => false,
    };
    let covers = |these: &[String], those: &[String]| {
        let is_covered = |url| those.contains(url) || those.iter().any(|other| is_same(url, other));
        these.iter().all(is_covered)
    };
    one.len() == other.len() && covers(one, other) && covers(other, one)
}

/// etcd compares only the first addresses. Resolvers disagree on whether that is the IPv4 or the IPv6 one, so each family gets that
/// comparison. Any shared address would be too weak: a name that lists all members would match each of them.
fn is_same_host(one: &[SocketAddr], other: &[SocketAddr]) -> bool {
    [true, false].into_iter().any(|is_ipv4| {
        let of_family = |addresses: &[SocketAddr]| -> Vec<SocketAddr> {
            let addresses = addresses.iter().copied();
            addresses.filter(|at| at.is_ipv4() == is_ipv4).collect()
        };
        let (one, other) = (of_family(one), of_family(other));
        let is_rotated = || BTreeSet::from_iter(&one) == BTreeSet::from_iter(&other);
        !one.is_empty() && (one.first() == other.first() || is_rotated())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn zone(url: &Url) -> io::Result<Vec<SocketAddr>> {
        let addresses = match &*url.host {
            "dual" => vec!["fd00::1", "10.0.0.1"],
            "all" => vec!["10.0.0.1", "10.0.0.2"],
            "rotated" => vec!["10.0.0.2", "10.0.0.1"],
            address => vec![address],
        };
        let address = |text: &str| Ok(SocketAddr::new(text.parse().map_err(io::Error::other)?, 1));
        addresses.into_iter().map(address).collect()
    }

    #[test]
    fn a_name_matches_its_address_in_either_family() {
        for (one, other, expected) in [
            ("http://dual:1", "http://10.0.0.1:1", true),
            ("http://dual:1", "http://[fd00::1]:1", true),
            ("http://all:1", "http://rotated:1", true),
            ("http://all:1", "http://10.0.0.1:1", true),
            ("http://all:1", "http://10.0.0.2:1", false),
            ("http://dual:1", "http://10.0.0.2:1", false),
            ("http://dual:1", "https://10.0.0.1:1", false),
            ("http://dual:1", "http://10.0.0.1:2", false),
            ("http://missing:1", "http://10.0.0.1:1", false),
            ("unix:a,http://dual:1", "http://10.0.0.1:1,unix:a", true),
            ("unix:a", "unix:b", false),
        ] {
            let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
            assert_eq!(
                compare(&list(one), &list(other), zone),
                expected,
                "{one} {other}"
            );
            assert_eq!(
                compare(&list(other), &list(one), zone),
                expected,
                "{other} {one}"
            );
        }
    }

    #[test]
    fn a_lookup_is_retried_until_the_deadline() {
        let url = Url::parse("http://dual:1").unwrap();
        let fails = Cell::new(true);
        let late = |url: &Url| {
            if fails.replace(false) {
                return Err(io::ErrorKind::NotFound.into());
            }
            zone(url)
        };
        assert_eq!(WaitingResolver::new().retry(&url, late).unwrap().len(), 2);
        fails.set(true);
        let deadline = Instant::now();
        assert!(WaitingResolver { deadline }.retry(&url, late).is_err());
    }
}
