//! Reverse DNS lookups that return all names of an address. `getnameinfo` returns a single name, but a Kubernetes pod has one name
//! per service that selects it, and a certificate may list any of these names.

use crate::names::resolver::Resolver;
use std::net::IpAddr;

const HOSTS: &str = "/etc/hosts";

/// All names of an address, without trailing dots: those in `/etc/hosts` or, if it has none, the PTR records. Blocks.
///
/// # Errors
/// Why the lookup failed, with Go's message.
pub fn host_names(address: IpAddr) -> Result<Vec<String>, String> {
    let hosts = std::fs::read(HOSTS).unwrap_or_default();
    let listed = listed_names(&String::from_utf8_lossy(&hosts), address);
    if !listed.is_empty() {
        return Ok(listed);
    }
    let found = Resolver::of_system().ptr_names(&arpa_name(address));
    found.map_err(|error| error.to_string())
}

fn listed_names(hosts: &str, address: IpAddr) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut fields = line
            .split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace();
        let listed = fields.next().and_then(|field| field.parse::<IpAddr>().ok());
        if listed.is_some_and(|listed| listed.to_canonical() == address) {
            names.extend(fields.map(|name| name.trim_end_matches('.').to_owned()));
        }
    }
    names
}

fn arpa_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let bytes = address.octets().into_iter().rev();
            let nibbles = bytes.map(|byte| format!("{:x}.{:x}.", byte & 0xf, byte >> 4));
            nibbles.collect::<String>() + "ip6.arpa"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_names_and_aliases_in_the_hosts_file_count() {
        let hosts = "10.0.0.1\ta.etcd. a # b\r\n10.0.0.10 c\n#10.0.0.1 d\n10.0.0.1 e\n";
        assert_eq!(
            listed_names(hosts, [10, 0, 0, 1].into()),
            ["a.etcd", "a", "e"]
        );
    }

    /// The examples of RFC 1035, section 3.5, and RFC 3596, section 2.5.
    #[test]
    fn addresses_map_to_their_arpa_names() {
        assert_eq!(arpa_name([10, 2, 0, 52].into()), "52.0.2.10.in-addr.arpa");
        assert_eq!(
            arpa_name("4321:0:1:2:3:4:567:89ab".parse().unwrap()),
            "b.a.9.8.7.6.5.0.4.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.0.0.0.0.1.2.3.4.ip6.arpa"
        );
    }
}
