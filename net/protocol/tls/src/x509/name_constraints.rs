//! The name constraints of a CA (RFC 5280, section 4.2.1.10).

use super::Rejection;
use super::names::{AltNames, children_of, elements, has_ambiguous_type, is_domain};
use std::net::IpAddr;
use x509_parser::asn1_rs::{Any, FromDer as _, Tag};
use x509_parser::prelude::{self as parser, GeneralName, GeneralSubtree};

const INVALID: Rejection = Rejection::Malformed("invalid name constraints");

#[derive(Debug)]
pub(super) struct NameConstraints {
    permitted: Subtrees,
    excluded: Subtrees,
}

#[derive(Debug, Default)]
struct Subtrees {
    dns: Vec<String>,
    /// Each is a network address followed by its mask.
    networks: Vec<Vec<u8>>,
    emails: Vec<String>,
    uri_hosts: Vec<String>,
    /// There are constraints on other name types, such as directory names.
    has_other_name_types: bool,
}

impl NameConstraints {
    pub(super) fn parse(
        parsed: &parser::NameConstraints<'_>,
        der: &[u8],
    ) -> Result<Self, Rejection> {
        let lists = [&parsed.permitted_subtrees, &parsed.excluded_subtrees];
        // `x509-parser` reports a malformed list as absent, which would disable its constraints, so count the encoded lists.
        let (_, encoded) = Vec::<Any<'_>>::from_der(der).map_err(|_| INVALID)?;
        if encoded.is_empty() || encoded.len() != lists.into_iter().flatten().count() {
            return Err(INVALID);
        }
        if has_unambiguous_name_types(der) != Some(true) {
            return Err(INVALID);
        }
        let [permitted, excluded] =
            lists.map(|list| Subtrees::parse(list.as_deref().unwrap_or_default()));
        Ok(NameConstraints {
            permitted: permitted?,
            excluded: excluded?,
        })
    }

    pub(super) fn is_understood(&self) -> bool {
        !self.permitted.has_other_name_types && !self.excluded.has_other_name_types
    }

    /// Checks the SANs of a certificate that this CA issued, directly or through intermediates.
    pub(super) fn check(&self, names: &AltNames) -> Result<(), Rejection> {
        let (permitted, excluded) = (&self.permitted, &self.excluded);
        let unmatchable = |kind: &str, name: &str| {
            let text = format!("{kind} {name:?} cannot be matched against constraints");
            Err(Rejection::NameConstraint(text))
        };
        for ip in &names.ips {
            let name = ip.to_string();
            // An IPv4-mapped IPv6 address would bypass the IPv4 constraints.
            if *ip != ip.to_canonical()
                && !(permitted.networks.is_empty() && excluded.networks.is_empty())
            {
                return unmatchable("IP address", &name);
            }
            let contains = |network: &Vec<u8>, _| in_network(*ip, network);
            check_name(
                "IP address",
                &name,
                &permitted.networks,
                &excluded.networks,
                contains,
            )?;
        }
        for name in &names.dns {
            if !is_domain(name) {
                return unmatchable("DNS name", name);
            }
            let contains = |domain: &String, is_excluded| in_domain(name, domain, is_excluded);
            check_name("DNS name", name, &permitted.dns, &excluded.dns, contains)?;
        }
        for host in &names.uri_hosts {
            if host.is_empty() || host.starts_with('[') || host.parse::<IpAddr>().is_ok() {
                return unmatchable("URI host", host);
            }
            let contains = |domain: &String, is_excluded| in_domain(host, domain, is_excluded);
            check_name(
                "URI host",
                host,
                &permitted.uri_hosts,
                &excluded.uri_hosts,
                contains,
            )?;
        }
        for address in &names.emails {
            let Some((local, host)) = mailbox(address) else {
                return unmatchable("email address", address);
            };
            let contains = |constraint: &String, is_excluded| match mailbox(constraint) {
                Some((user, domain)) => user == local && domain.eq_ignore_ascii_case(host),
                None => in_domain(host, constraint, is_excluded),
            };
            check_name(
                "email address",
                address,
                &permitted.emails,
                &excluded.emails,
                contains,
            )?;
        }
        Ok(())
    }
}

/// Whether `x509-parser` and Go agree on the name type of every constraint. `None` if the encoding is malformed.
fn has_unambiguous_name_types(der: &[u8]) -> Option<bool> {
    for list in children_of(der)? {
        for subtree in elements(list.data)? {
            if has_ambiguous_type(elements(subtree.data)?.first()?) {
                return Some(false);
            }
        }
    }
    Some(true)
}

impl Subtrees {
    fn parse(list: &[GeneralSubtree<'_>]) -> Result<Self, Rejection> {
        let domain = |text: &str| {
            let is_valid = text != "." && is_domain(text.strip_prefix('.').unwrap_or(text));
            is_valid.then(|| text.to_owned()).ok_or(INVALID)
        };
        let mut subtrees = Subtrees::default();
        for subtree in list {
            match subtree.base {
                GeneralName::DNSName(name) => subtrees.dns.push(domain(name)?),
                GeneralName::IPAddress(network) if is_network(network) => {
                    subtrees.networks.push(network.to_vec());
                }
                GeneralName::RFC822Name(address) if mailbox(address).is_some() => {
                    subtrees.emails.push(address.to_owned());
                }
                GeneralName::RFC822Name(host) if !host.contains('@') => {
                    subtrees.emails.push(domain(host)?)
                }
                GeneralName::URI(host) if host.parse::<IpAddr>().is_err() => {
                    subtrees.uri_hosts.push(domain(host)?);
                }
                GeneralName::IPAddress(_)
                | GeneralName::RFC822Name(_)
                | GeneralName::URI(_)
                | GeneralName::Invalid(Tag(1 | 2 | 6), _) => return Err(INVALID),
                _ => subtrees.has_other_name_types = true,
            }
        }
        Ok(subtrees)
    }
}

/// Checks one name against the permitted and excluded constraints. `contains(constraint, is_excluded)` returns whether the
/// constraint covers the name.
fn check_name<T>(
    kind: &str,
    name: &str,
    permitted: &[T],
    excluded: &[T],
    contains: impl Fn(&T, bool) -> bool,
) -> Result<(), Rejection> {
    let violation =
        if !permitted.is_empty() && !permitted.iter().any(|subtree| contains(subtree, false)) {
            "is not permitted by any constraint"
        } else if excluded.iter().any(|subtree| contains(subtree, true)) {
            "is excluded by a constraint"
        } else {
            return Ok(());
        };
    Err(Rejection::NameConstraint(format!(
        "{kind} {name:?} {violation}"
    )))
}

/// Whether `name` is within `domain`. A domain with a leading dot contains only its subdomains. For an exclusion, a wildcard name
/// is also within the domain if the wildcard could match the domain itself.
fn in_domain(name: &str, domain: &str, is_excluded: bool) -> bool {
    let (name, domain) = (name.to_ascii_lowercase(), domain.to_ascii_lowercase());
    let is_inside = name.strip_suffix(&domain).is_some_and(|labels| {
        domain.is_empty() || domain.starts_with('.') || labels.is_empty() || labels.ends_with('.')
    });
    let is_sibling = || {
        let parents = name.split_once('.').zip(domain.split_once('.'));
        parents.is_some_and(|((_, one), (_, other))| one == other)
    };
    is_inside || (is_excluded && name.starts_with('*') && is_sibling())
}

/// Whether the bytes are an address followed by a mask of leading ones.
fn is_network(bytes: &[u8]) -> bool {
    let (_, mask) = bytes.split_at(bytes.len() / 2);
    let bits = mask
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |bit| (byte >> bit) & 1));
    matches!(bytes.len(), 8 | 32) && bits.is_sorted_by(|left, right| left >= right)
}

fn in_network(ip: IpAddr, network: &[u8]) -> bool {
    let octets = match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (base, mask) = network.split_at(network.len() / 2);
    let mut bytes = octets.iter().zip(base).zip(mask);
    octets.len() == base.len() && bytes.all(|((octet, base), mask)| octet & mask == base & mask)
}

/// The local part and the domain of an email address. Quoted local parts are not supported.
fn mailbox(address: &str) -> Option<(&str, &str)> {
    let (local, domain) = address.split_once('@')?;
    let is_atom = |atom: &str| {
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&byte);
        !atom.is_empty() && atom.bytes().all(is_allowed)
    };
    let is_valid = local.split('.').all(is_atom) && is_domain(domain) && !domain.contains('@');
    is_valid.then_some((local, domain))
}
