//! Distinguished names and subject alternative names.

use super::Rejection::{self, Malformed};
use std::net::IpAddr;
use x509_parser::asn1_rs::{Any, Class, FromDer as _, Tag};
use x509_parser::oid_registry::OID_X509_COMMON_NAME;
use x509_parser::prelude::{GeneralName, X509Name};

/// The last common name, or an empty string. Fails if any attribute is not a well-formed string.
pub(super) fn common_name(name: &X509Name<'_>) -> Result<String, Rejection> {
    if !is_parsed_completely(name) {
        return Err(Malformed("invalid distinguished name"));
    }
    let mut last = String::new();
    for attribute in name.iter_attributes() {
        let text = decode(attribute.attr_value());
        let text = text.ok_or(Malformed("invalid string in a distinguished name"))?;
        if *attribute.attr_type() == OID_X509_COMMON_NAME {
            last = text;
        }
    }
    Ok(last)
}

/// Whether `x509-parser` has read every component of the name. It stops silently at a component that it cannot read, whereas Go may
/// continue and find a later common name.
fn is_parsed_completely(name: &X509Name<'_>) -> bool {
    let Some(components) = children_of(name.as_raw()) else {
        return false;
    };
    let encoded = components.iter().map(|set| Some(elements(set.data)?.len()));
    encoded.eq(name.iter_rdn().map(|set| Some(set.iter().count())))
}

/// Splits `bytes` into DER elements; `None` if any element is malformed or incomplete.
pub(super) fn elements(mut bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (rest, element) = Any::from_der(bytes).ok()?;
        all.push(element);
        bytes = rest;
    }
    Some(all)
}

/// The elements inside one DER element.
pub(super) fn children_of(der: &[u8]) -> Option<Vec<Any<'_>>> {
    elements(Any::from_der(der).ok()?.1.data)
}

/// Whether `x509-parser` would interpret this element as an email address, DNS name, URI or IP address although Go does not.
pub(super) fn has_ambiguous_type(name: &Any<'_>) -> bool {
    matches!(name.tag(), Tag(1 | 2 | 6 | 7))
        && (name.header.is_constructed() || name.class() != Class::ContextSpecific)
}

/// The common name becomes a user name, so each string type must decode exactly as it does in Go.
fn decode(value: &Any<'_>) -> Option<String> {
    if value.header.is_constructed() || value.class() != Class::Universal {
        return None;
    }
    let bytes = value.data;
    let latin1 = || bytes.iter().copied().map(char::from).collect::<String>();
    let is_printable = |byte: &u8| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte);
    let is_numeric = |byte: &u8| byte.is_ascii_digit() || *byte == b' ';
    match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::PrintableString => bytes.iter().all(is_printable).then(latin1),
        Tag::NumericString => bytes.iter().all(is_numeric).then(latin1),
        Tag::Ia5String => bytes.is_ascii().then(latin1),
        Tag::T61String => Some(latin1()),
        Tag::BmpString => {
            let (units, []) = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks() else {
                return None;
            };
            let character = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                unit => char::from_u32(unit.into()),
            };
            units.iter().map(character).collect()
        }
        _ => None,
    }
}

/// The subject alternative names of the four types that Go interprets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AltNames {
    pub(super) dns: Vec<String>,
    pub(super) ips: Vec<IpAddr>,
    pub(super) emails: Vec<String>,
    /// The host of each URI; empty for a URI without one.
    pub(super) uri_hosts: Vec<String>,
}

impl AltNames {
    /// Collects the SANs in `all`, which were parsed from the extension value `der`.
    pub(super) fn parse(all: &[GeneralName<'_>], der: &[u8]) -> Result<Self, Rejection> {
        const INVALID: Rejection = Malformed("invalid subject alternative name");
        if children_of(der).is_none_or(|names| names.iter().any(has_ambiguous_type)) {
            return Err(INVALID);
        }
        let ascii = |text: &str| text.is_ascii().then(|| text.to_owned()).ok_or(INVALID);
        let mut names = AltNames::default();
        for name in all {
            match name {
                GeneralName::DNSName(name) => names.dns.push(ascii(name)?),
                GeneralName::RFC822Name(address) => names.emails.push(ascii(address)?),
                GeneralName::URI(uri) => {
                    names.uri_hosts.push(ascii(uri_host(uri).ok_or(INVALID)?)?)
                }
                GeneralName::IPAddress(bytes) => names.ips.push(ip_address(bytes).ok_or(INVALID)?),
                // An email address, DNS name or URI that is not a valid string.
                GeneralName::Invalid(Tag(1 | 2 | 6), _) => return Err(INVALID),
                _ => {}
            }
        }
        Ok(names)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.dns.is_empty()
            && self.ips.is_empty()
            && self.emails.is_empty()
            && self.uri_hosts.is_empty()
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Whether a name has only non-empty labels of visible ASCII. The empty name is valid.
pub(super) fn is_domain(name: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

/// The host of a URI, empty if it has none; `None` if the URI is invalid.
fn uri_host(uri: &str) -> Option<&str> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let has_valid_escapes = |text: &str| text.split('%').skip(1).all(is_escape);
    if uri.bytes().any(|byte| !matches!(byte, b' '..=b'~')) {
        return None;
    }
    // Go decodes neither the query nor an opaque part, as in `urn:100%`, so a `%` is valid there.
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    let uri = uri.split('?').next()?;
    let consists_of = |text: &str, punctuation: &str| {
        text.chars()
            .all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
    };
    let rest = match uri.split_once(':') {
        Some((scheme, rest)) if !scheme.contains('/') => {
            let is_scheme = scheme.starts_with(char::is_alphabetic) && consists_of(scheme, "+-.");
            is_scheme.then_some(rest)?
        }
        _ => uri,
    };
    let is_opaque = rest.len() < uri.len() && !rest.starts_with('/');
    if !has_valid_escapes(fragment) || !(is_opaque || has_valid_escapes(rest)) {
        return None;
    }
    let authority = rest.strip_prefix("//").unwrap_or_default();
    let authority = authority.split('/').next()?;
    let (user, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let is_host = match host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        Some(literal) => {
            let (address, zone) = literal.split_once("%25").unwrap_or((literal, "0"));
            address.parse::<std::net::Ipv6Addr>().is_ok()
                && !zone.is_empty()
                && consists_of(zone, "-._~")
        }
        // The only ASCII character that may be escaped in a host is `%` itself.
        None => is_domain(host) && consists_of(&host.replace("%25", "-"), "-._~!$&'()*+,;="),
    };
    (is_host && consists_of(user, "-._~!$&'()*+,;=:%@")).then_some(host)
}

#[cfg(test)]
mod encoding_tests {
    use super::*;

    fn element(tag: u8, contents: &[u8]) -> Vec<u8> {
        [&[tag, contents.len() as u8], contents].concat()
    }

    fn user(components: &[Vec<u8>]) -> Option<String> {
        let der = element(0x30, &components.concat());
        common_name(&X509Name::from_der(&der).ok()?.1).ok()
    }

    #[test]
    fn a_partly_parsed_subject_yields_no_common_name() {
        let named = |tag, name: &[u8]| {
            let attribute = [&[6, 3, 0x55, 4, 3], &element(tag, name)[..]].concat();
            element(0x31, &element(0x30, &attribute))
        };
        let (root, alice) = (named(0x0c, b"root"), named(0x0c, b"alice"));
        assert_eq!(user(&[root.clone(), alice.clone()]).unwrap(), "alice");
        assert_eq!(user(&[root, element(0x31, &[]), alice]), None);
        assert_eq!(user(&[named(0x8c, b"root")]), None);
    }

    #[test]
    fn a_constructed_element_is_not_a_dns_name() {
        let parse = |tag| {
            let der = element(0x30, &element(tag, b"etcd-0"));
            AltNames::parse(&[GeneralName::DNSName("etcd-0")], &der)
        };
        assert_eq!(parse(0x82).unwrap().dns, ["etcd-0"]);
        assert!(parse(0xa2).is_err());
    }
}
