//! Decides whether one configuration refuses something that another allows.

use super::security::{TransportSecurity, is_unset};
use super::settings::Config;
use super::url::Url;
use std::collections::BTreeSet;
use std::path::Path;

/// Larger CA and CRL files are compared only by their paths.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Whether `wanted` refuses a client, a peer or a TLS parameter that `used` allows.
pub(super) fn is_stricter(wanted: &Config, used: &Config) -> bool {
    let clients = checks_more(
        &wanted.client_transport_security,
        &used.client_transport_security,
    );
    let peers = checks_more(
        &wanted.peer_transport_security,
        &used.peer_transport_security,
    );
    // The cipher suites of TLS 1.3 are not configurable.
    let needs_tls13 = |config: &Config| config.security.tls_min_version.ends_with('3');
    let protocol = !needs_tls13(used) && (needs_tls13(wanted) || has_fewer_suites(wanted, used));
    (wanted.has_client_tls() && (clients || protocol))
        || (wanted.has_peer_tls() && (peers || protocol))
        || (clients && used.open_client_url().is_some())
        || (peers && used.open_peer_url().is_some())
        || (is_unset(&used.security.peer_secret_file)
            && !is_unset(&wanted.security.peer_secret_file))
        || serves_less_http(wanted, used)
        || listens_less(wanted, used)
}

/// Only the supported suites count, and an empty list enables all of them.
fn has_fewer_suites(wanted: &Config, used: &Config) -> bool {
    let enables = |config: &Config, suite: &str| {
        // Go also accepts the names of the ChaCha20 suites without this suffix.
        let short = suite.trim_end_matches("_SHA256");
        let is_named = |name: &String| name == suite || name == short;
        config.security.cipher_suites.is_empty()
            || config.security.cipher_suites.iter().any(is_named)
    };
    let provider = reeve_tls::provider();
    let suites = provider.cipher_suites.iter();
    suites
        .filter(|suite| suite.tls13().is_none())
        .filter_map(|suite| suite.suite().as_str())
        .any(|suite| enables(used, suite) && !enables(wanted, suite))
}

/// From where a listener can be reached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Nowhere,
    ThisHost,
    OneAddress,
    AllAddresses,
}

impl Reach {
    fn of(url: &Url) -> Reach {
        match url.bind_address() {
            _ if url.is_unix() => Reach::ThisHost,
            Some(address) if address.is_loopback() => Reach::ThisHost,
            Some(address) if address.is_unspecified() => Reach::AllAddresses,
            None if url.host.is_empty() => Reach::AllAddresses,
            _ => Reach::OneAddress,
        }
    }
}

/// Whether `used` accepts plaintext connections, or connections without a certificate, from further away than `wanted`.
fn listens_less(wanted: &Config, used: &Config) -> bool {
    let is_narrower = |wanted: &[Url], used: &[Url], security: &TransportSecurity| {
        let plaintext = |urls: &[Url]| {
            let urls = urls.iter().filter(|url| !url.is_secure());
            urls.map(Reach::of).fold(Reach::Nowhere, Reach::max)
        };
        if plaintext(wanted) < Reach::AllAddresses && adds_plaintext_address(wanted, used) {
            return true;
        }
        if security.verifies_certificates() {
            return plaintext(wanted) < plaintext(used);
        }
        let any = |urls: &[Url]| urls.iter().map(Reach::of).fold(Reach::ThisHost, Reach::max);
        // A local listener does harm only if it bypasses certificate checks. A list without TLS is not stricter than a TLS listener.
        plaintext(wanted).max(Reach::ThisHost) < plaintext(used)
            || (wanted.iter().any(Url::is_secure) && any(wanted) < any(used))
    };
    let clients = &used.client_transport_security;
    let peers = &used.peer_transport_security;
    is_narrower(
        &wanted.listeners.listen_client_urls,
        &used.listeners.listen_client_urls,
        clients,
    ) || is_narrower(
        &wanted.listeners.listen_client_http_urls,
        &used.listeners.listen_client_http_urls,
        clients,
    ) || is_narrower(
        &wanted.listeners.listen_peer_urls,
        &used.listeners.listen_peer_urls,
        peers,
    )
}

/// Whether `used` accepts plaintext on a network address on which `wanted` does not. If the lists share no network address, `wanted`
/// is probably left over from another host.
fn adds_plaintext_address(wanted: &[Url], used: &[Url]) -> bool {
    let addresses = |urls: &[Url], with_tls: bool| -> BTreeSet<_> {
        urls.iter()
            .filter(|url| Reach::of(url) == Reach::OneAddress && (with_tls || !url.is_secure()))
            .map(Url::bind_address)
            .collect()
    };
    !addresses(used, true).is_disjoint(&addresses(wanted, true))
        && !addresses(used, false).is_subset(&addresses(wanted, false))
}

fn checks_more(wanted: &TransportSecurity, used: &TransportSecurity) -> bool {
    if !used.asks_for_certificates() {
        return wanted != used && wanted.verifies_certificates();
    }
    // A path to a deleted CA is a leftover, if the member has another CA.
    let is_leftover = !is_unset(&used.trusted_ca_file)
        && matches!(wanted.trusted_ca_file.try_exists(), Ok(false));
    !(is_leftover || includes(&wanted.trusted_ca_file, &used.trusted_ca_file))
        || !includes(&used.revocation_list_file, &wanted.revocation_list_file)
        || allows_fewer(&wanted.allowed_names, &used.allowed_names)
        || allows_fewer(&wanted.allowed_hostnames, &used.allowed_hostnames)
}

fn serves_less_http(wanted: &Config, used: &Config) -> bool {
    #[cfg(feature = "full")]
    if used.api.enable_grpc_gateway
        && wanted.api.console == reeve_console::Mode::Off
        && used.api.console != wanted.api.console
    {
        return true;
    }
    let checks_hosts = !used.urls_with_client_settings().all(Url::is_secure);
    let has_fewer_hosts = omits_one_of(
        &wanted.security.host_whitelist,
        &used.security.host_whitelist,
    ) || (wanted.restricts_hosts() && !used.restricts_hosts());
    let [wanted_names, used_names] =
        [wanted, used].map(|config| BTreeSet::from_iter(config.security.browser_hosts.clone()));

    (used.api.enable_grpc_gateway && !wanted.api.enable_grpc_gateway)
        || omits_one_of(&wanted.security.cors, &used.security.cors)
        || omits_one_of(&wanted_names, &used_names)
        || (checks_hosts && has_fewer_hosts)
}

/// Compares lists that add to what is allowed by default.
fn omits_one_of(wanted: &BTreeSet<String>, used: &BTreeSet<String>) -> bool {
    !wanted.contains("*") && !wanted.is_superset(used)
}

/// An empty list allows everything.
fn allows_fewer(wanted: &[String], used: &[String]) -> bool {
    !wanted.is_empty() && (used.is_empty() || used.iter().any(|name| !wanted.contains(name)))
}

/// Whether `whole` is the same file as `part`, a copy of it, or a bundle with all its lines.
fn includes(whole: &Path, part: &Path) -> bool {
    let lines = |path: &Path| -> Option<BTreeSet<Vec<u8>>> {
        // Reading a pipe could block, and would consume its content.
        path.metadata()
            .ok()
            .filter(|file| file.is_file() && file.len() <= MAX_FILE_BYTES)?;
        let bytes = std::fs::read(path).ok()?;
        let lines = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        Some(
            lines
                .filter(|line| !line.is_empty())
                .map(<[u8]>::to_vec)
                .collect(),
        )
    };
    whole == part
        || lines(whole)
            .zip(lines(part))
            .is_some_and(|(whole, part)| whole.is_superset(&part))
}
