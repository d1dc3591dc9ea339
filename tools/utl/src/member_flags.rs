//! The membership flags of `snapshot restore` and `migrate`. Those of `migrate` default to the values of etcd's only member.

use clap::Args;

/// The bootstrap flags of a new cluster. All members must use the same initial cluster and token.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub(crate) struct Membership {
    /// The name of this member.
    #[arg(long, default_value = "default")]
    pub(crate) name: String,
    /// The members of the new cluster.
    #[arg(long, default_value = "default=http://localhost:2380")]
    pub(crate) initial_cluster: String,
    /// Bootstrap token that distinguishes clusters with the same initial membership.
    #[arg(long, default_value = "etcd-cluster")]
    pub(crate) initial_cluster_token: String,
    /// Peer URLs of this member.
    #[arg(long, default_value = "http://localhost:2380")]
    pub(crate) initial_advertise_peer_urls: String,
}

impl Default for Membership {
    fn default() -> Self {
        Membership {
            name: "default".to_owned(),
            initial_cluster: "default=http://localhost:2380".to_owned(),
            initial_cluster_token: "etcd-cluster".to_owned(),
            initial_advertise_peer_urls: "http://localhost:2380".to_owned(),
        }
    }
}

/// The bootstrap flags of the new cluster.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct MemberFlags {
    /// The name of this member [default: that of etcd's only member].
    #[arg(long)]
    name: Option<String>,
    /// The members of the new cluster [default: only this member].
    #[arg(long)]
    pub(crate) initial_cluster: Option<String>,
    /// Bootstrap token that distinguishes clusters with the same initial membership.
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Peer URLs of this member [default: those of etcd's only member].
    #[arg(long)]
    initial_advertise_peer_urls: Option<String>,
}

impl MemberFlags {
    /// Completes the flags. `only_member` is the name and the peer URLs of etcd's member, if it has just one. Returns `None` if
    /// nothing determines the peer URLs.
    pub(crate) fn resolve(&self, only_member: Option<(&str, &[String])>) -> Option<Membership> {
        let default = Membership::default();
        let (name, urls) = match (&self.initial_cluster, only_member) {
            (Some(_), _) => (default.name, Some(default.initial_advertise_peer_urls)),
            (None, Some(("", urls))) => (default.name, Some(urls.join(","))),
            (None, Some((name, urls))) => (name.to_owned(), Some(urls.join(","))),
            (None, None) => (default.name, None),
        };
        let name = self.name.clone().unwrap_or(name);
        let urls = self.initial_advertise_peer_urls.clone().or(urls)?;
        let own: Vec<String> = urls.split(',').map(|url| format!("{name}={url}")).collect();
        Some(Membership {
            name,
            initial_cluster: self.initial_cluster.clone().unwrap_or(own.join(",")),
            initial_cluster_token: self.initial_cluster_token.clone(),
            initial_advertise_peer_urls: urls,
        })
    }

    /// Whether the flags can continue a migration that was started with `earlier`. Omitted flags keep their earlier values.
    pub(crate) fn agrees_with(&self, earlier: &Membership) -> bool {
        let agrees = |flag: &Option<String>, value| flag.as_ref().is_none_or(|flag| flag == value);
        let default_token = Membership::default().initial_cluster_token;
        agrees(&self.name, &earlier.name)
            && agrees(&self.initial_cluster, &earlier.initial_cluster)
            && agrees(
                &self.initial_advertise_peer_urls,
                &earlier.initial_advertise_peer_urls,
            )
            && [&default_token, &earlier.initial_cluster_token]
                .contains(&&self.initial_cluster_token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Command, read};

    fn flags(line: &str) -> MemberFlags {
        let line = format!("reeveutl migrate --data-dir=data {line}");
        match read(line.split_whitespace()).unwrap().command {
            Command::Migrate(migrate) => migrate.membership,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_omitted_flag_keeps_the_value_of_etcds_only_member() {
        let urls = ["http://h:1".to_owned()];
        let cluster = |line| {
            flags(line)
                .resolve(Some(("a", &urls)))
                .unwrap()
                .initial_cluster
        };
        assert_eq!(cluster("--initial-cluster-token=new"), "a=http://h:1");
        assert_eq!(cluster("--name=b"), "b=http://h:1");
        assert_eq!(
            cluster("--initial-advertise-peer-urls=http://localhost:2380"),
            "a=http://localhost:2380"
        );
        assert_eq!(flags("--name=b").resolve(None), None);
    }

    #[test]
    fn a_migration_is_resumed_unless_a_flag_differs() {
        let first = "--initial-cluster-token=new --initial-advertise-peer-urls=http://h:1";
        let earlier = flags(first).resolve(None).unwrap();
        for line in ["", first, "--initial-cluster-token=new"] {
            assert!(flags(line).agrees_with(&earlier), "{line}");
        }
        for line in ["--name=b", "--initial-cluster-token=other"] {
            assert!(!flags(line).agrees_with(&earlier), "{line}");
        }
    }
}
