//! Validation of the `--initial-*` flags, which apply only while the data directory is empty.

use super::{
    defaults::{ClusterState, Config},
    resolve::WaitingResolver,
    url::Url,
};
use std::collections::BTreeMap;

impl Config {
    /// The members of `--initial-cluster` with their sorted peer URLs. Before discovery has run, this is only the local member.
    pub fn initial_members(&self) -> Result<BTreeMap<String, Vec<Url>>, String> {
        if self.discovery.is_wanted() && self.initial_cluster.is_empty() {
            let own = self.initial_advertise_peer_urls.clone();
            return Ok(BTreeMap::from([(self.name.clone(), own)]));
        }
        let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
        for pair in self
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
        let entry = |url: &Url| format!("{}={url}", self.name);
        let entries = self.initial_advertise_peer_urls.iter().map(entry);
        entries.collect::<Vec<_>>().join(",")
    }

    /// Validates the initial flags for a new cluster, and returns its members. The errors are etcd's.
    pub fn verify_bootstrap(&self) -> Result<BTreeMap<String, Vec<Url>>, String> {
        let members = self.initial_members()?;
        let Some(listed) = members.get(&self.name) else {
            return Err(format!(
                "couldn't find local name {:?} in the initial cluster configuration",
                self.name
            ));
        };
        self.advertised_as_listed(listed)?;
        self.without_duplicates(members)
    }

    /// Validates the initial flags for joining a cluster, and returns its members. The errors are etcd's.
    pub fn verify_join(&self) -> Result<BTreeMap<String, Vec<Url>>, String> {
        let members = self.initial_members()?;
        if !members.contains_key(&self.name) {
            return Err(format!(
                "couldn't find local name {:?} in the initial cluster configuration",
                self.name
            ));
        }
        let members = self.without_duplicates(members)?;
        if self.discovery.is_wanted() {
            return Err(
                "discovery URL should not be set when joining existing initial cluster".to_owned(),
            );
        }
        Ok(members)
    }

    fn without_duplicates(
        &self,
        members: BTreeMap<String, Vec<Url>>,
    ) -> Result<BTreeMap<String, Vec<Url>>, String> {
        let mut all: Vec<&Url> = members.values().flatten().collect();
        all.sort();
        if all.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(format!(
                "initial cluster {} has duplicate url",
                self.initial_cluster
            ));
        }
        Ok(members)
    }

    /// Validates the initial flags at startup. If the data directory is not `fresh`, they are ignored and only have to parse.
    ///
    /// # Errors
    /// What is wrong with the flags, as a message for the operator.
    pub fn check_bootstrap(&self, fresh: bool) -> Result<(), String> {
        let readable = self.initial_members();
        let readable =
            readable.map_err(|error| format!("error setting up initial cluster: {error}"));
        if !fresh {
            return readable.map(drop);
        }
        readable?;
        match self.initial_cluster_state {
            ClusterState::New => self.verify_bootstrap().map(drop),
            ClusterState::Existing => self.verify_join().map(drop),
        }
    }

    fn advertised_as_listed(&self, listed: &[Url]) -> Result<(), String> {
        let advertised = &self.initial_advertise_peer_urls;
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
            let pair = |url: &Url| format!("{}={url}", self.name);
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
            return Err(format!(
                "--initial-cluster has {} but missing from --initial-advertise-peer-urls={} (resolved urls: {} != {})",
                pairs(&missing),
                text(advertised).join(","),
                quoted(advertised),
                quoted(listed),
            ));
        }
        let missing = without(advertised, listed);
        if !missing.is_empty() {
            return Err(format!(
                "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
                text(&missing).join(","),
                pairs(advertised),
            ));
        }
        Ok(())
    }
}
