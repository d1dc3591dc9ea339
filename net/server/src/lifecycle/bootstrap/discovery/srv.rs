//! Discovers the members of a new cluster from a domain's SRV records: `_etcd-server-ssl._tcp` for TLS peers and
//! `_etcd-server._tcp` for plaintext ones. A member identifies its own record by resolving its advertised peer URLs.
//!
//! The records contain no member names, so each member knows only its own. [`Bootstrap`](crate::lifecycle::bootstrap::Bootstrap) therefore
//! omits the names from the initial membership, on which all members must agree.

use crate::config::{Config, Url};
use reeve_platform::names::Service;
use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};

/// Why SRV discovery failed. The messages are etcd's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SrvError {
    #[error("error setting up initial cluster: {causes}")]
    Lookups { causes: String },
    #[error(
        "error setting up initial cluster: cannot find local etcd member {name:?} in SRV records"
    )]
    NotListed { name: String },
    #[error("error querying DNS SRV records for _{service} {error}")]
    Query {
        service: String,
        error: Box<SrvError>,
    },
    #[error(
        "bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {own}"
    )]
    Scheme {
        url: String,
        service: String,
        own: String,
    },
    #[error("lookup {host}: {error}")]
    Host { host: String, error: std::io::Error },
    #[error("{0}")]
    Resolver(String),
}

/// The members in the SRV records of `--discovery-srv`, in the format of `--initial-cluster`. Blocks.
///
/// # Errors
/// Why discovery failed, with etcd's message.
pub(crate) fn find_by_srv(config: &Config) -> Result<String, SrvError> {
    Search {
        config,
        services: &reeve_platform::names::services,
        addresses: &system_addresses,
    }
    .run()
}

/// Resolves a host with the system resolver, which uses hosts(5) and DNS.
fn system_addresses(host: &str, port: u16) -> Result<BTreeSet<SocketAddr>, SrvError> {
    let found = (host, port).to_socket_addrs();
    let found = found.map_err(|error| SrvError::Host {
        host: host.to_owned(),
        error,
    })?;
    Ok(found.collect())
}

/// Looks up the SRV records of a name.
type SrvLookup<'a> = &'a dyn Fn(&str) -> Result<Vec<Service>, String>;

/// Resolves a host and port to socket addresses.
type AddressLookup<'a> = &'a dyn Fn(&str, u16) -> Result<BTreeSet<SocketAddr>, SrvError>;

/// The inputs of an SRV discovery. Tests replace the lookups.
struct Search<'a> {
    config: &'a Config,
    services: SrvLookup<'a>,
    addresses: AddressLookup<'a>,
}

impl Search<'_> {
    fn run(&self) -> Result<String, SrvError> {
        let (secure, plain) = (
            self.listed("https", "etcd-server-ssl"),
            self.listed("http", "etcd-server"),
        );
        let errors: Vec<String> = [&secure, &plain]
            .into_iter()
            .filter_map(|found| found.as_ref().err().map(SrvError::to_string))
            .collect();
        if !errors.is_empty() {
            crate::warn!("failed to resolve during SRV discovery", "error" => errors.join("\n"));
        }
        let found: Vec<SrvMember> = [secure, plain].into_iter().flatten().flatten().collect();
        if found.is_empty() && !errors.is_empty() {
            return Err(SrvError::Lookups {
                causes: errors.join("\n"),
            });
        }
        let texts = format_initial_cluster(&self.config.member.name, &found);
        for text in &texts {
            crate::info!("got bootstrap from DNS for etcd-server", "node" => text);
        }
        if !found.iter().any(|listed| listed.is_own) {
            return Err(SrvError::NotListed {
                name: self.config.member.name.clone(),
            });
        }
        Ok(texts.join(","))
    }

    /// The members in the records of one service.
    fn listed(&self, scheme: &'static str, service: &str) -> Result<Vec<SrvMember>, SrvError> {
        let service = match &*self.config.discovery.srv_name {
            "" => service.to_owned(),
            suffix => format!("{service}-{suffix}"),
        };
        let found = self.own_addresses().and_then(|own| {
            let found = self.records(scheme, &service, &own);
            found.map_err(|error| SrvError::Query {
                service: service.clone(),
                error: Box::new(error),
            })
        });
        let texts = found.as_deref().unwrap_or_default();
        let texts: Vec<String> = texts.iter().map(|listed| listed.url.clone()).collect();
        crate::info!(
            format!("get cluster for {service} SRV"),
            "service-scheme" => scheme,
            "service-name" => service,
            "server-name" => self.config.member.name,
            "discovery-srv" => self.config.discovery.srv,
            "found-cluster" => texts,
            "error" => found.as_ref().err().map(SrvError::to_string).unwrap_or_default(),
        );
        found
    }

    /// This member's advertised peer URLs, with their resolved addresses.
    fn own_addresses(&self) -> Result<Vec<(&Url, BTreeSet<SocketAddr>)>, SrvError> {
        let urls = self.config.cluster.initial_advertise_peer_urls.iter();
        let resolved = urls.filter(|url| !url.is_unix()).map(|url| {
            let addresses = (self.addresses)(&url.host, url.port.unwrap_or(0))?;
            Ok((url, addresses))
        });
        resolved.collect()
    }

    fn records(
        &self,
        scheme: &str,
        service: &str,
        own: &[(&Url, BTreeSet<SocketAddr>)],
    ) -> Result<Vec<SrvMember>, SrvError> {
        let name = format!("_{service}._tcp.{}", self.config.discovery.srv);
        let services = (self.services)(&name).map_err(SrvError::Resolver)?;
        let mut listed = Vec::new();
        let mut failure = None;
        for Service { target, port, .. } in services {
            let addresses = match (self.addresses)(&target, port) {
                Ok(addresses) => addresses,
                Err(error) => {
                    failure = Some(error);
                    continue;
                }
            };
            let url = if target.contains(':') {
                format!("{scheme}://[{target}]:{port}")
            } else {
                format!("{scheme}://{target}:{port}")
            };
            let mut matching = own.iter().filter(|(_, own)| !own.is_disjoint(&addresses));
            let is_own = match matching.next() {
                Some((own, _)) if own.is_secure() != (scheme == "https") => {
                    failure = Some(SrvError::Scheme {
                        url,
                        service: service.to_owned(),
                        own: own.to_string(),
                    });
                    continue;
                }
                matching => matching.is_some(),
            };
            listed.push(SrvMember { url, is_own });
        }
        match failure {
            Some(failure) if listed.is_empty() => Err(failure),
            _ => Ok(listed),
        }
    }
}

/// A member found in an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SrvMember {
    url: String,
    /// The record resolves to one of this member's addresses.
    is_own: bool,
}

/// Formats the members for `--initial-cluster`. The local member gets its own name, and the others get numbers as names.
fn format_initial_cluster(own: &str, found: &[SrvMember]) -> Vec<String> {
    let mut numbers = (0_u32..).map(|number| number.to_string());
    let mut texts = Vec::new();
    for listed in found {
        let name = if listed.is_own {
            Some(own.to_owned())
        } else {
            numbers.find(|number| number != own)
        };
        texts.push(format!("{}={}", name.unwrap_or_default(), listed.url));
    }
    texts
}

#[cfg(test)]
#[path = "srv_test.rs"]
mod srv_test;
