//! The ways in which Reeve would accept requests that etcd refused. Each blocks a migration until the operator accepts it by name.

use crate::etcd::V2Summary;
use std::collections::BTreeSet;

/// A kind of request that etcd refused and Reeve would accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WiderAccess {
    /// etcd's v2 API required authentication, and its users and roles are not imported.
    V2Auth,
    /// etcd's v2 API was not open to every gRPC client, and its keys become v3 keys.
    V2Keys,
    /// etcd ignored the setting that enables the v2 API.
    EnableV2,
    /// etcd ignored the setting that skips the check of a peer's address.
    PeerSan,
    /// etcd served no profiles with these settings.
    Pprof,
    /// etcd ignored TLS settings at the top level of its configuration file.
    TlsKeys,
    /// etcd's JSON gateway was off by default.
    GrpcGateway,
    /// etcd may have ignored the setting that opens separate HTTP listeners.
    HttpUrls,
    /// etcd read a list of allowed names differently.
    AllowedNames,
}

/// The clients that could reach etcd's v2 API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum V2Clients {
    /// The API was off.
    None,
    /// Possibly not every client that can reach the gRPC API.
    Restricted,
    /// Every client that can reach the gRPC API.
    All,
}

/// The migration would widen access in ways that the operator has not accepted.
#[derive(Debug, thiserror::Error)]
#[error(
    "Reeve would accept requests that etcd refuses: {}. To continue anyway, set --accept-wider-access={} (for the server, on every \
     member; etcd tolerates the variable ETCD_ACCEPT_WIDER_ACCESS, but not the flag, and a configuration file needs the key \
     accept-wider-access)",
    .0.iter().map(|access| access.explanation()).collect::<Vec<_>>().join("; "),
    .0.iter().map(|access| access.name()).collect::<Vec<_>>().join(",")
)]
pub struct NotAccepted(Vec<WiderAccess>);

impl WiderAccess {
    const ALL: [Self; 9] = [
        Self::V2Auth,
        Self::V2Keys,
        Self::EnableV2,
        Self::PeerSan,
        Self::Pprof,
        Self::TlsKeys,
        Self::GrpcGateway,
        Self::HttpUrls,
        Self::AllowedNames,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::V2Auth => "v2-auth",
            Self::V2Keys => "v2-keys",
            Self::EnableV2 => "enable-v2",
            Self::PeerSan => "peer-san",
            Self::Pprof => "pprof",
            Self::TlsKeys => "tls-keys",
            Self::GrpcGateway => "grpc-gateway",
            Self::HttpUrls => "http-urls",
            Self::AllowedNames => "allowed-names",
        }
    }

    fn explanation(self) -> &'static str {
        match self {
            Self::V2Auth => {
                "etcd's v2 API requires authentication, but v2 users and roles are not imported, so only v3 authentication would \
                 protect the v2 keys and members API (enable it first, with roles for /_etcd/v2/)"
            }
            Self::V2Keys => {
                "etcd has v2 keys, which become v3 keys below /_etcd/v2/, so gRPC clients gain access to them if etcd runs without \
                 --enable-v2, or with --listen-client-http-urls or --host-whitelist (delete them first if they are secret)"
            }
            Self::EnableV2 => {
                "this etcd version ignores ETCD_ENABLE_V2 and the key enable-v2, but Reeve would serve the v2 API (remove the setting)"
            }
            Self::PeerSan => {
                "this etcd version ignores the variable or key with which peer-skip-client-san-verification is set, but Reeve would \
                 accept a peer certificate from any address (remove the setting)"
            }
            Self::Pprof => {
                "this etcd version serves no /debug/pprof with this debug or log-level setting, but Reeve would (remove the setting)"
            }
            Self::TlsKeys => {
                "etcd reads TLS keys only below client-transport-security and peer-transport-security, but Reeve also applies them at \
                 the top level of the file, where they can add a trusted CA or users from certificates (remove the keys)"
            }
            Self::GrpcGateway => {
                "with a configuration file, etcd 3.4 serves no JSON gateway by default, but Reeve would (set the key \
                 enable-grpc-gateway to true or false)"
            }
            Self::HttpUrls => {
                "early patch releases of etcd 3.4 and 3.5 ignore the variable or key with which listen-client-http-urls is set, but \
                 Reeve would serve clients on those URLs (remove the setting, unless etcd listens on them)"
            }
            Self::AllowedNames => {
                "in peer-cert-allowed-cn, peer-cert-allowed-hostname, client-cert-allowed-hostname or host-whitelist, etcd compares \
                 spaces and empty names as they are written, and early patch releases of 3.4 and 3.5 do not split certificate names \
                 at commas, but Reeve trims, drops and splits them (check the list, and remove its spaces and empty names)"
            }
        }
    }

    /// Parses a comma-separated list of names.
    pub fn parse_list(text: &str) -> Result<BTreeSet<Self>, String> {
        let parse = |name: &str| {
            let known = Self::ALL.into_iter().find(|access| access.name() == name);
            let names = Self::ALL.map(Self::name).join(", ");
            known.ok_or_else(|| format!("unknown name {name:?}: must be one of {names}"))
        };
        let names = text.split(',').map(str::trim);
        names.filter(|name| !name.is_empty()).map(parse).collect()
    }

    /// The widenings that the import of this v2 store causes.
    #[must_use]
    pub fn of_v2_store(v2: &V2Summary, clients: V2Clients) -> Vec<Self> {
        let loses_users = v2.has_authentication && (clients != V2Clients::None || v2.nodes > 0);
        let exposes_keys = v2.nodes > 0 && clients != V2Clients::All;
        let found = [
            loses_users.then_some(Self::V2Auth),
            exposes_keys.then_some(Self::V2Keys),
        ];
        found.into_iter().flatten().collect()
    }

    /// Fails unless every widening in `found` is `accepted`.
    pub fn check(found: Vec<Self>, accepted: &BTreeSet<Self>) -> Result<(), NotAccepted> {
        if found.iter().all(|one| accepted.contains(one)) {
            return Ok(());
        }
        Err(NotAccepted(found))
    }
}
