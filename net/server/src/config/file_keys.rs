//! Keys of the configuration file that are not flag names.

use super::declare::field;
use super::flags::{Flag, Kind};

/// Nested and irregular keys in lowercase, with the flag that each maps to.
pub(super) const NESTED_KEYS: &[(&str, &str)] = &[
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    (
        "client-transport-security.client-cert-file",
        "client-cert-file",
    ),
    (
        "client-transport-security.client-key-file",
        "client-key-file",
    ),
    (
        "client-transport-security.client-cert-auth",
        "client-cert-auth",
    ),
    (
        "client-transport-security.trusted-ca-file",
        "trusted-ca-file",
    ),
    ("client-transport-security.auto-tls", "auto-tls"),
    (
        "client-transport-security.allowed-cn",
        "client-transport-security.allowed-cn",
    ),
    (
        "client-transport-security.allowed-hostname",
        "client-cert-allowed-hostname",
    ),
    (
        "client-transport-security.skip-client-san-verification",
        "client-transport-security.skip-client-san-verification",
    ),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    (
        "peer-transport-security.client-cert-file",
        "peer-client-cert-file",
    ),
    (
        "peer-transport-security.client-key-file",
        "peer-client-key-file",
    ),
    (
        "peer-transport-security.client-cert-auth",
        "peer-client-cert-auth",
    ),
    (
        "peer-transport-security.trusted-ca-file",
        "peer-trusted-ca-file",
    ),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    (
        "peer-transport-security.allowed-hostname",
        "peer-cert-allowed-hostname",
    ),
    (
        "peer-transport-security.skip-client-san-verification",
        "peer-skip-client-san-verification",
    ),
    // etcd also reads the untagged fields of its Go structs. Its file has no other key for a CRL.
    ("clienttlsinfo.crlfile", "client-crl-file"),
    (
        "clienttlsinfo.allowedcn",
        "client-transport-security.allowed-cn",
    ),
    (
        "clienttlsinfo.allowedhostname",
        "client-cert-allowed-hostname",
    ),
    ("peertlsinfo.crlfile", "peer-crl-file"),
    ("peertlsinfo.allowedcn", "peer-cert-allowed-cn"),
    ("peertlsinfo.allowedhostname", "peer-cert-allowed-hostname"),
    (
        "experimental-snapshot-catch-up-entries",
        "experimental-snapshot-catchup-entries",
    ),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    (
        "discovery-config.client.dial-timeout",
        "discovery-dial-timeout",
    ),
    (
        "discovery-config.client.request-timeout",
        "discovery-request-timeout",
    ),
    (
        "discovery-config.client.keepalive-time",
        "discovery-keepalive-time",
    ),
    (
        "discovery-config.client.keepalive-timeout",
        "discovery-keepalive-timeout",
    ),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    (
        "discovery-config.client.secure.insecure-transport",
        "discovery-insecure-transport",
    ),
    (
        "discovery-config.client.secure.insecure-skip-tls-verify",
        "discovery-insecure-skip-tls-verify",
    ),
    ("discovery-config.client.auth.username", "discovery-user"),
    (
        "discovery-config.client.auth.password",
        "discovery-password",
    ),
];

/// Settings that exist only in the configuration file.
pub(super) const FILE_ONLY: &[Flag] = &[
    Flag::new(
        "grpc-additional-server-options",
        "",
        Kind::unused::<String>(),
        "",
    ),
    Flag::new(
        "client-transport-security.allowed-cn",
        "",
        field!(client_transport_security.allowed_names),
        "",
    ),
    Flag::new(
        "client-transport-security.skip-client-san-verification",
        "",
        field!(client_transport_security.skip_client_address_check),
        "",
    ),
];
