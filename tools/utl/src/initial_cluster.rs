//! The initial membership of a new cluster, from etcd's bootstrap flags.

use crate::failure::Failure;
use crate::options::Membership;
use reeve_engine::members::MemberRecord;
use reeve_engine::wal::Identity;
use reeve_node::{RestoredMembers, identity};
use std::collections::BTreeMap;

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
}

/// Validates and normalizes a peer URL.
fn peer_url(text: &str) -> Result<String, Failure> {
    let text = text.trim().trim_end_matches('/');
    let address = text.strip_prefix("http://");
    let address = address.or_else(|| text.strip_prefix("https://"));
    let port = address
        .and_then(|address| address.rsplit_once(':'))
        .map(|parts| parts.1);
    match port.map(str::parse::<u16>) {
        Some(Ok(_)) => Ok(text.to_owned()),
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
}
