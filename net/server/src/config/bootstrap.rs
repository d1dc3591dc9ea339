//! Validation of the `--initial-*` flags, which apply only while the data directory is empty.

use super::{
    resolve::WaitingResolver,
    settings::Config,
    url::{Url, UrlError},
    value::ClusterState,
};
use std::collections::BTreeMap;

/// Why the initial flags cannot start a member. The messages are etcd's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InitialClusterError {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("error setting up initial cluster: {0}")]
    Unreadable(UrlError),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NameNotListed(String),
    #[error("discovery URL should not be set when joining existing initial cluster")]
    JoinWithDiscovery,
    #[error("initial cluster {0} has duplicate url")]
    DuplicateUrl(String),
    #[error(
        "--initial-cluster has {missing} but missing from --initial-advertise-peer-urls={advertised} (resolved urls: {resolved})"
    )]
    NotAdvertised {
        missing: String,
        advertised: String,
        resolved: String,
    },
    #[error(
        "--initial-advertise-peer-urls has {missing} but missing from --initial-cluster={listed}"
    )]
    UrlNotListed { missing: String, listed: String },
}

impl Config {
    /// The members of `--initial-cluster` with their sorted peer URLs. Before discovery has run, this is only the local member.
    pub(crate) fn initial_members(&self) -> Result<BTreeMap<String, Vec<Url>>, UrlError> {
        if self.discovery.is_wanted() && self.cluster.initial_cluster.is_empty() {
            let own = self.cluster.initial_advertise_peer_urls.clone();
            return Ok(BTreeMap::from([(self.member.name.clone(), own)]));
        }
        let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
        for pair in self
            .cluster
            .initial_cluster
            .split(',')
            .map(str::trim)
            .filter(|pair| !pair.is_empty())
        {
            let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
            members
                .entry(name.to_owned())
                .or_default()
                .push(Url::parse(url)?);
        }
        for urls in members.values_mut() {
            urls.sort();
        }
        Ok(members)
    }

    /// This member's part of `--initial-cluster`.
    pub(crate) fn initial_cluster_entries(&self) -> String {
        let entry = |url: &Url| format!("{}={url}", self.member.name);
        let entries = self.cluster.initial_advertise_peer_urls.iter().map(entry);
        entries.collect::<Vec<_>>().join(",")
    }

    /// Validates the initial flags for a new cluster, and returns its members. The errors are etcd's.
    pub(crate) fn verify_bootstrap(
        &self,
    ) -> Result<BTreeMap<String, Vec<Url>>, InitialClusterError> {
        let members = self.initial_members()?;
        let Some(listed) = members.get(&self.member.name) else {
            return Err(InitialClusterError::NameNotListed(self.member.name.clone()));
        };
        self.advertised_as_listed(listed)?;
        self.without_duplicates(members)
    }

    /// Validates the initial flags for joining a cluster, and returns its members. The errors are etcd's.
    pub(crate) fn verify_join(&self) -> Result<BTreeMap<String, Vec<Url>>, InitialClusterError> {
        let members = self.initial_members()?;
        if !members.contains_key(&self.member.name) {
            return Err(InitialClusterError::NameNotListed(self.member.name.clone()));
        }
        let members = self.without_duplicates(members)?;
        if self.discovery.is_wanted() {
            return Err(InitialClusterError::JoinWithDiscovery);
        }
        Ok(members)
    }

    fn without_duplicates(
        &self,
        members: BTreeMap<String, Vec<Url>>,
    ) -> Result<BTreeMap<String, Vec<Url>>, InitialClusterError> {
        let mut all: Vec<&Url> = members.values().flatten().collect();
        all.sort();
        if all.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(InitialClusterError::DuplicateUrl(
                self.cluster.initial_cluster.clone(),
            ));
        }
        Ok(members)
    }

    /// Validates the initial flags at startup. If the data directory is not `fresh`, they are ignored and only have to parse.
    pub(crate) fn check_bootstrap(&self, fresh: bool) -> Result<(), InitialClusterError> {
        self.initial_members()
            .map_err(InitialClusterError::Unreadable)?;
        if !fresh {
            return Ok(());
        }

        match self.cluster.initial_cluster_state {
            ClusterState::New => self.verify_bootstrap().map(drop),
            ClusterState::Existing => self.verify_join().map(drop),
        }
    }

    fn advertised_as_listed(&self, listed: &[Url]) -> Result<(), InitialClusterError> {
        let advertised = &self.cluster.initial_advertise_peer_urls;
        let text = |urls: &[Url]| urls.iter().map(Url::to_string).collect::<Vec<_>>();
        if WaitingResolver::new().urls_equivalent(&text(listed), &text(advertised)) {
            return Ok(());
        }
        let without = |urls: &[Url], others: &[Url]| -> Vec<Url> {
            urls.iter()
                .filter(|url| !others.contains(url))
                .cloned()
                .collect()
        };
        let pairs = |urls: &[Url]| {
            let pair = |url: &Url| format!("{}={url}", self.member.name);
            urls.iter().map(pair).collect::<Vec<_>>().join(",")
        };
        let missing = without(listed, advertised);
        if !missing.is_empty() {
            let quoted = |urls: &[Url]| {
                text(urls)
                    .iter()
                    .map(|url| format!("{url:?}"))
                    .collect::<Vec<_>>()
                    .join(" ")
            };
            return Err(InitialClusterError::NotAdvertised {
                missing: pairs(&missing),
                advertised: text(advertised).join(","),
                resolved: format!("{} != {}", quoted(advertised), quoted(listed)),
            });
        }
        let missing = without(advertised, listed);
        if !missing.is_empty() {
            return Err(InitialClusterError::UrlNotListed {
                missing: text(&missing).join(","),
                listed: pairs(advertised),
            });
        }
        Ok(())
    }
}
