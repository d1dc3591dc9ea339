//! `NO_PROXY` by Go's rules. They differ from curl's, which Rust's HTTP libraries follow, in ports, leading dots and loopback.

use super::address::host_and_port;
use ipnet::IpNet;
use std::net::IpAddr;

/// Whether `authority` is reached without a proxy, given the comma-separated `exclusions`.
#[must_use]
pub fn is_direct(authority: &str, exclusions: &str) -> bool {
    let (authority, exclusions) = (authority.to_lowercase(), exclusions.to_lowercase());
    let (host, port) = host_and_port(&authority);
    let ip = parse_ip(host);
    if host == "localhost" || ip.is_some_and(|ip| ip.is_loopback()) {
        return true;
    }
    exclusions.split(',').map(str::trim).any(|entry| {
        if let Ok(network) = entry.parse::<IpNet>() {
            return ip.is_some_and(|ip| network.contains(&ip));
        }
        let (pattern, only_port) = host_and_port(entry);
        let matches_host = match (ip, parse_ip(pattern)) {
            (None, None) => matches_domain(host, pattern),
            (ip, excluded) => ip == excluded,
        };
        entry == "*" || matches_host && (only_port.is_none() || only_port == port)
    })
}

fn parse_ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// `example.org` matches itself and its subdomains. `.example.org` and `*.example.org` match only the subdomains.
fn matches_domain(host: &str, pattern: &str) -> bool {
    let domain = pattern.trim_start_matches("*.").trim_start_matches('.');
    !domain.is_empty() && (host == pattern || host.ends_with(&format!(".{domain}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusions_follow_gos_rules() {
        for (authority, exclusions, expected) in [
            ("localhost:1", "", true),
            ("127.0.0.9:1", "", true),
            ("[::1]:1", "", true),
            ("db.test:1", "", false),
            ("db.test:1", "other, *", true),
            ("DB.test:1", "db.TEST", true),
            ("a.db.test:1", "db.test", true),
            ("adb.test:1", "db.test", false),
            ("db.test:1", ".db.test,*.db.test", false),
            ("a.db.test:1", ".db.test", true),
            ("a.db.test:1", "*.db.test", true),
            ("db.test:1", "db.test:1", true),
            ("db.test:1", "db.test:2", false),
            ("192.0.2.7:1", "192.0.2.0/24", true),
            ("192.0.2.7:1", "192.0.2.7:1", true),
            ("192.0.2.7:1", "192.0.3.0/24,2.7,192.0.2.8", false),
            ("[2001:db8::7]:1", "2001:db8:0::7", true),
            ("[2001:db8::7]:1", "[2001:db8::7]:2", false),
            ("[2001:db8::7]:1", "2001:db8::/32", true),
        ] {
            let is_direct = is_direct(authority, exclusions);
            assert_eq!(is_direct, expected, "{authority} with {exclusions:?}");
        }
    }
}
