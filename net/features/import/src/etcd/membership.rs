//! Reads the membership of an etcd cluster from the files of one member.

use super::messages::{CONF_CHANGE, ConfChange, NORMAL};
use super::v2::V2Store;
use super::wal::WalContents;
use crate::failure::Failure;
use crate::snapshot_file::SnapshotFile;
use prost::Message as _;
use reeve_bbolt::schema;
use reeve_engine::members::MemberRecord;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const ADD: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// The membership as of the last entry of a Raft log.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// The members by ID. Client URLs are left empty, because Reeve assumes that a member with client URLs has a Reeve WAL.
    pub members: BTreeMap<u64, MemberRecord>,
    /// The IDs of removed members.
    pub removed: BTreeSet<u64>,
    /// The voters at the commit index, and after each later membership change.
    pub voter_sets: Vec<Vec<u64>>,
}

/// etcd's JSON encoding of a member, or of a subset of its attributes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Attributes {
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner")]
    learner: bool,
    #[serde(rename = "isPromote")]
    promote: bool,
    name: String,
}

impl Attributes {
    fn record(self, id: u64) -> MemberRecord {
        MemberRecord {
            name: self.name,
            peer_urls: self.peer_urls.unwrap_or_default(),
            learner: self.learner,
            ..MemberRecord::bare(id)
        }
    }
}

impl Membership {
    /// Reads the members from the same source as etcd, then applies the later membership changes in the WAL.
    ///
    /// Before etcd 3.6 the source is the v2 store, because a database that was restored from a snapshot can still list the members
    /// of the original cluster.
    pub(super) fn read(
        file: &SnapshotFile,
        v2: &V2Store,
        wal: &WalContents,
        applied: u64,
        commit: u64,
    ) -> Result<Self, Failure> {
        let stored = Self::in_database(file)?;
        let is_current = Self::is_in_database(file, wal.metadata.member)?;
        let in_v2 = v2.cluster.as_ref().filter(|_| !is_current);
        let in_v2 = in_v2.map(|node| {
            Self::in_v2_store(node).ok_or_else(|| file.unreadable("a member in the v2 store"))
        });
        let (mut membership, base_index) = match in_v2.transpose()? {
            Some(membership) if !membership.members.is_empty() => (membership, wal.snapshot.index),
            _ if !is_current && wal.snapshot.index == 0 => (Self::default(), 0),
            _ => (stored.clone(), applied),
        };
        let changes = wal.entries.iter();
        for entry in changes.filter(|entry| entry.index > base_index && entry.kind != NORMAL) {
            if entry.index > commit {
                membership.voter_sets.push(membership.voters());
            }
            let change = ConfChange::decode(&entry.data[..]).ok();
            let change = change.filter(|_| entry.kind == CONF_CHANGE);
            let applied = change.and_then(|change| membership.apply(&change));
            applied.ok_or_else(|| file.unreadable("a membership change in the WAL"))?;
        }
        membership.voter_sets.push(membership.voters());
        for (id, member) in &mut membership.members {
            if let Some(stored) = stored.members.get(id).filter(|stored| stored.is_started()) {
                member.name.clone_from(&stored.name);
            }
        }
        Ok(membership)
    }

    /// Whether the database of the member `own_id` is the source of the membership.
    pub(super) fn is_in_database(file: &SnapshotFile, own_id: u64) -> Result<bool, Failure> {
        Ok(file.storage_version()?.is_some()
            && Self::in_database(file)?.members.contains_key(&own_id))
    }

    fn voters(&self) -> Vec<u64> {
        let voters = self.members.values().filter(|member| !member.learner);
        voters.map(|member| member.id).collect()
    }

    fn in_database(file: &SnapshotFile) -> Result<Self, Failure> {
        let id = |key: &[u8]| {
            let id = u64::from_str_radix(&String::from_utf8_lossy(key), 16);
            id.map_err(|_| file.unreadable("a member ID"))
        };
        let mut membership = Self::default();
        file.each(schema::MEMBERS, |key, value| {
            let member = serde_json::from_slice::<Attributes>(value);
            let member = member.map_err(|_| file.unreadable("a member"))?;
            membership.members.insert(id(key)?, member.record(id(key)?));
            Ok(())
        })?;
        file.each(schema::MEMBERS_REMOVED, |key, _| {
            membership.removed.insert(id(key)?);
            Ok(())
        })?;
        Ok(membership)
    }

    /// Reads the membership from the directory `/0` of the v2 store.
    fn in_v2_store(cluster: &Value) -> Option<Self> {
        let children = |name: &str| {
            let children = cluster["Children"][name]["Children"].as_object();
            children.into_iter().flatten()
        };
        let mut membership = Self::default();
        for (id, node) in children("members") {
            let id = u64::from_str_radix(id, 16).ok()?;
            let part = |name: &str| {
                serde_json::from_str::<Attributes>(node["Children"][name]["Value"].as_str()?).ok()
            };
            let member = MemberRecord {
                name: part("attributes").unwrap_or_default().name,
                ..part("raftAttributes")?.record(id)
            };
            membership.members.insert(id, member);
        }
        for (id, _) in children("removed_members") {
            membership.removed.insert(u64::from_str_radix(id, 16).ok()?);
        }
        Some(membership)
    }

    /// Applies a membership change, unless etcd would reject it. Returns `None` if the change is malformed.
    fn apply(&mut self, change: &ConfChange) -> Option<()> {
        let id = change.member;
        if change.kind == REMOVE {
            if self.members.remove(&id).is_some() {
                self.removed.insert(id);
            }
            return Some(());
        }
        let attributes: Attributes = serde_json::from_slice(&change.context).ok()?;
        let promotes = attributes.promote;
        let new = attributes.record(id);
        let others = self.members.values().filter(|other| other.id != id);
        let is_url_taken = others
            .flat_map(|other| &other.peer_urls)
            .any(|url| new.peer_urls.contains(url));
        match (change.kind, self.members.get_mut(&id)) {
            (ADD | ADD_LEARNER, Some(member)) if promotes => member.learner = false,
            (ADD | ADD_LEARNER, None)
                if !promotes && !is_url_taken && !self.removed.contains(&id) =>
            {
                self.members.insert(id, new);
            }
            (UPDATE, Some(member)) if !is_url_taken => member.peer_urls = new.peer_urls,
            (ADD | ADD_LEARNER | UPDATE, _) => {}
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_etcd_rejects_have_no_effect() {
        let mut membership = Membership::default();
        for (kind, member, context) in [
            (ADD, 1, r#"{"peerURLs":["a"],"name":"one"}"#),
            (ADD, 2, r#"{"peerURLs":["a"]}"#),
            (ADD_LEARNER, 3, r#"{"peerURLs":["c"],"isLearner":true}"#),
            (ADD, 3, r#"{"peerURLs":null,"isPromote":true}"#),
            (ADD, 4, r#"{"peerURLs":["d"]}"#),
            (REMOVE, 4, ""),
            (ADD, 4, r#"{"peerURLs":["d"]}"#),
            (ADD, 5, r#"{"isPromote":true}"#),
            (UPDATE, 3, r#"{"peerURLs":["a"]}"#),
            (UPDATE, 1, r#"{"peerURLs":["b"]}"#),
        ] {
            let context = context.into();
            membership
                .apply(&ConfChange {
                    kind,
                    member,
                    context,
                })
                .unwrap();
        }
        assert_eq!(membership.voters(), [1, 3]);
        assert_eq!(membership.removed, BTreeSet::from([4]));
        assert_eq!(membership.members[&1].peer_urls, ["b"]);
        assert_eq!(membership.members[&3].peer_urls, ["c"]);
    }
}
