//! Matching a host against a certificate's subject alternative names.

use super::{Certificate, Rejection};
use std::net::IpAddr;

/// Error messages list at most this many names.
const MAX_LISTED_NAMES: usize = 100;

impl Certificate {
    /// Checks that the certificate is valid for a DNS name or an IP address. The common name is never used.
    ///
    /// # Errors
    /// [`Rejection::Hostname`].
    pub fn verify_hostname(&self, host: &str) -> Result<(), Rejection> {
        let unbracketed = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let names: Vec<String> = if let Ok(ip) = unbracketed.unwrap_or(host).parse::<IpAddr>() {
            let ips = self.ip_addresses();
            if ips
                .iter()
                .any(|own| own.to_canonical() == ip.to_canonical())
            {
                return Ok(());
            }
            if ips.is_empty() {
                return Err(Rejection::Hostname(format!(
                    "cannot validate certificate for {ip} because it doesn't contain any IP SANs"
                )));
            }
            ips.iter().map(IpAddr::to_string).collect()
        } else {
            let names = self.dns_names().iter();
            if names.clone().any(|pattern| matches(pattern, host)) {
                return Ok(());
            }
            names.map(|name| name.escape_debug().to_string()).collect()
        };
        Err(Rejection::Hostname(match names.len() {
            0 if matches(self.common_name(), host) => {
                "certificate relies on legacy Common Name field, use SANs instead".to_owned()
            }
            0 => format!("certificate is not valid for any names, but wanted to match {host}"),
            1..=MAX_LISTED_NAMES => {
                format!("certificate is valid for {}, not {host}", names.join(", "))
            }
            count => format!("certificate is valid for {count} names, but none matched {host}"),
        }))
    }
}

/// Whether `pattern` matches `host`. A leading `*.` matches exactly one label. If `host` is not a valid host name, wildcards do not
/// apply.
fn matches(pattern: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    if !is_hostname(relative) {
        return !relative.is_empty() && pattern.eq_ignore_ascii_case(host);
    }
    match (pattern.strip_prefix("*."), relative.split_once('.')) {
        (Some(parent), Some((_, host_parent))) => parent.eq_ignore_ascii_case(host_parent),
        _ => pattern.eq_ignore_ascii_case(relative) || pattern.eq_ignore_ascii_case(host),
    }
}

fn is_hostname(name: &str) -> bool {
    name.split('.').all(|label| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_is_one_whole_leftmost_label() {
        for (pattern, host, expected) in [
            ("*.etcd", "etcd-0.etcd", true),
            ("*.ETCD.svc", "etcd_0.etcd.svc.", true),
            ("a.example", "A.example.", true),
            ("a.example.", "a.example", false),
            ("*.etcd", "etcd", false),
            ("*.etcd", ".etcd", false),
            ("*.etcd", "a.b.etcd", false),
            ("*", "etcd", false),
            ("e*.etcd", "e0.etcd", false),
            ("a.*.svc", "a.etcd.svc", false),
            ("*.*.svc", "a.etcd.svc", false),
            ("", "", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }
}
