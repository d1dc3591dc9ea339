//! Tracks etcd's membership during the replay. etcd stores its members in the v2 store, so membership changes also advance the v2
//! index.

use super::ImportError;
use prost::Message;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// `raftpb.ConfChangeType`.
const ADD: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// `raftpb.ConfChange`.
#[derive(Clone, PartialEq, Message)]
struct ConfigurationChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
    /// [`Attributes`] as JSON; empty for a removal.
    #[prost(bytes = "vec", tag = "4")]
    context: Vec<u8>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Attributes {
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    is_learner: bool,
    is_promote: bool,
}

impl Attributes {
    fn urls(&self) -> &[String] {
        self.peer_urls.as_deref().unwrap_or_default()
    }
}

#[derive(Default)]
pub(super) struct Membership {
    pub(super) members: BTreeMap<u64, Attributes>,
    pub(super) removed: BTreeSet<u64>,
}

impl Membership {
    /// How far the v2 index advances for one of etcd's internal PUT requests, which set the cluster version or a member's
    /// attributes.
    pub(super) fn apply_put(&self, path: &str) -> u64 {
        let member = path.strip_prefix("/0/members/");
        let member = member.and_then(|rest| rest.strip_suffix("/attributes"));
        match member.and_then(|id| u64::from_str_radix(id, 16).ok()) {
            Some(id) => self.members.contains_key(&id).into(),
            None => 1,
        }
    }

    /// Applies a configuration change, and returns how far the v2 index advances. That is 0 if etcd would reject the change.
    pub(super) fn apply_change(&mut self, data: &[u8]) -> Result<u64, ImportError> {
        let change = ConfigurationChange::decode(data);
        let change = change.map_err(|error| ImportError::Entry(error.to_string()))?;
        let id = change.member;
        if change.kind == REMOVE {
            if self.members.remove(&id).is_none() {
                return Ok(0);
            }
            self.removed.insert(id);
            // One index for deleting the member, and one for recording its removal.
            return Ok(2);
        }
        let new: Attributes = serde_json::from_slice(&change.context)
            .map_err(|error| ImportError::Entry(error.to_string()))?;
        let mut others = self.members.iter().filter(|(other, _)| **other != id);
        let has_learner = others.clone().any(|(_, other)| other.is_learner);
        let reuses_url =
            |other: &Attributes| new.urls().iter().any(|url| other.urls().contains(url));
        let is_url_free = !others.any(|(_, other)| reuses_url(other));
        match (change.kind, self.members.get_mut(&id)) {
            (ADD | ADD_LEARNER, Some(member)) if new.is_promote && member.is_learner => {
                member.is_learner = false;
            }
            (UPDATE, Some(member)) if is_url_free => *member = new,
            (ADD | ADD_LEARNER, None) => {
                // etcd up to 3.5 allows one learner by default.
                let is_refused = new.is_promote || (new.is_learner && has_learner);
                if is_refused || !is_url_free || self.removed.contains(&id) {
                    return Ok(0);
                }
                self.members.insert(id, new);
            }
            _ => return Ok(0),
        }
        Ok(1)
    }
}
