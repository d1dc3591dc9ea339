//! The initial membership of a new cluster, from etcd's bootstrap flags.

use crate::member_files::create_wal;
use crate::member_flags::Membership;
use reeve_datadir::failure::Failure;
use reeve_engine::disk::FileDisk;
use reeve_engine::members::MemberRecord;
use reeve_engine::wal::Identity;
use reeve_node::{RestoredMembers, identity};
use std::collections::BTreeMap;
use std::path::Path;

/// The initial members, and this member's identity.
#[derive(Debug)]
pub(crate) struct InitialCluster {
    records: Vec<MemberRecord>,
    members: RestoredMembers,
    identity: Identity,
}

impl InitialCluster {
    pub(crate) fn new(options: &Membership) -> Result<Self, Failure> {
        let refused = |what: String| Err(Failure::Members(what));
        let mut urls: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for part in options
            .initial_cluster
            .split(',')
            .filter(|part| !part.is_empty())
        {
            let Some((name, url)) = part.split_once('=') else {
                return refused(format!(
                    "--initial-cluster: expected name=URL, found {part:?}"
                ));
            };
            urls.entry(name.trim()).or_default().push(peer_url(url)?);
        }
        // Sort the URLs, so that every member stores identical records.
        urls.values_mut().for_each(|urls| urls.sort_unstable());
        let name = options.name.as_str();
        let Some(own) = urls.get(name) else {
            return refused(format!(
                "couldn't find local name {name:?} in the initial cluster configuration"
            ));
        };
        let advertised = options.initial_advertise_peer_urls.split(',');
        let mut advertised = advertised.map(peer_url).collect::<Result<Vec<_>, _>>()?;
        advertised.sort_unstable();
        if *own != advertised {
            return refused(format!(
                "--initial-cluster has {name}={} but --initial-advertise-peer-urls={}",
                own.join(","),
                advertised.join(",")
            ));
        }
        let record = |(name, urls): (&str, Vec<String>)| {
            let id = identity::bootstrap_member_id(&urls, &options.initial_cluster_token);
            MemberRecord {
                name: name.to_owned(),
                peer_urls: urls,
                ..MemberRecord::bare(id)
            }
        };
        let records: Vec<MemberRecord> = urls.into_iter().map(record).collect();
        let ids: Vec<u64> = records.iter().map(|record| record.id).collect();
        let own = records.iter().find(|record| record.name == name);
        let identity = Identity {
            cluster_id: identity::cluster_id(&ids),
            member_id: own.map_or(0, |own| own.id),
        };
        match RestoredMembers::new(records.clone()) {
            Ok(members) => Ok(InitialCluster {
                records,
                members,
                identity,
            }),
            Err(_) => refused("--initial-cluster has the same URLs twice".to_owned()),
        }
    }

    pub(crate) fn records(&self) -> &[MemberRecord] {
        &self.records
    }

    pub(crate) fn members(&self) -> &RestoredMembers {
        &self.members
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    /// Creates this member's WAL, which continues after the store's applied index in a term of at least `min_term`.
    pub(crate) fn create_wal(
        &self,
        disk: &mut FileDisk,
        path: &Path,
        min_term: u64,
    ) -> Result<(), Failure> {
        create_wal(disk, path, self.identity, |wal| {
            self.members.initialize_wal_in_term(wal, min_term)
        })
    }
}

/// Validates and normalizes a peer URL. The member ID is a hash of the result, so it must match the server's spelling: the scheme
/// in lowercase, and a socket path unchanged.
fn peer_url(text: &str) -> Result<String, Failure> {
    let text = text.trim();
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    let without_slash = rest.trim_end_matches('/');
    let has_port = without_slash
        .strip_prefix("//")
        .and_then(|address| address.rsplit_once(':'))
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    match scheme.as_str() {
        "http" | "https" if has_port => Ok(format!("{scheme}:{without_slash}")),
        "unix" | "unixs" if !without_slash.is_empty() => Ok(format!("{scheme}:{rest}")),
        _ => Err(Failure::Members(format!(
            "invalid peer URL {text:?}: expected a URL such as http://10.0.0.1:2380"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn initial_cluster(name: &str, cluster: &str, own: &str) -> Result<InitialCluster, Failure> {
        InitialCluster::new(&Membership {
            name: name.to_owned(),
            initial_cluster: cluster.to_owned(),
            initial_cluster_token: "etcd-cluster".to_owned(),
            initial_advertise_peer_urls: own.to_owned(),
        })
    }

    #[test]
    fn ids_match_etcds() {
        let url = "http://localhost:2380";
        let initial_cluster = initial_cluster("default", &format!("default={url}"), url).unwrap();
        assert_eq!(initial_cluster.identity().member_id, 0x8e9e_05c5_2164_694d);
        assert_eq!(initial_cluster.identity().cluster_id, 0xcdf8_1819_4e3a_8c32);
        assert_eq!(initial_cluster.members().applied(), (1, 1));
    }

    #[test]
    fn all_members_store_identical_records() {
        let cluster = "a=http://h:2,a=http://h:1,b=http://h:4,b=http://h:3";
        let members = |name, own| {
            let initial_cluster = initial_cluster(name, cluster, own).unwrap();
            format!("{:?}", initial_cluster.members())
        };
        let a = members("a", "http://h:1,http://h:2");
        assert_eq!(a, members("b", "http://h:3,http://h:4"));
    }

    #[test]
    fn invalid_flags_are_rejected() {
        let refusal =
            |name, cluster, own| initial_cluster(name, cluster, own).unwrap_err().to_string();
        let a = "a=http://h:1,b=http://h:2";
        assert!(refusal("c", a, "http://h:1").contains("couldn't find local name"));
        assert!(refusal("a", a, "http://h:2").contains("a=http://h:1 but"));
        assert!(refusal("a", "a", "http://h:2").contains("expected name=URL"));
        assert!(refusal("a", "a=h:2", "http://h:2").contains("invalid peer URL"));
        assert!(refusal("a", "a=http://h:1,b=http://h:1", "http://h:1").contains("twice"));
    }

    #[test]
    fn unix_peer_urls_get_the_servers_member_ids() {
        for (url, stored) in [
            ("unix://peer:1", "unix://peer:1"),
            ("unixs:///run/peer.sock", "unixs:///run/peer.sock"),
            ("unix:peer", "unix:peer"),
            ("UNIX://Peer:1", "unix://Peer:1"),
        ] {
            let cluster = initial_cluster("a", &format!("a={url}"), url).unwrap();
            let id = identity::bootstrap_member_id(&[stored.to_owned()], "etcd-cluster");
            assert_eq!(cluster.records()[0].peer_urls, [stored]);
            assert_eq!(cluster.identity().member_id, id, "{url}");
        }
        for url in ["unix", "unix:", "unixs://"] {
            assert!(peer_url(url).is_err(), "{url}");
        }
    }
}
