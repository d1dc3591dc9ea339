//! etcd's v2 store: JSON in `member/snap/*.snap`, plus the v2 requests in the WAL after that snapshot. It holds the members
//! under `/0` and the keys of v2 clients under `/1`.

use super::messages::{
    CONF_CHANGE, ConfState, Entry, NORMAL, RaftSnapshot, SnapFile, SnapshotMetadata, WalSnapshot,
};
use super::wal::WalContents;
use crate::version::Version;
use prost::Message;
use reeve_datadir::failure::Failure;
use reeve_engine::members::MemberRecord;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The maximum size of a `.snap` file, which is read into memory.
const MAX_SNAP_BYTES: u64 = 1 << 30;

/// etcd sets such a file aside, and replays its WAL from an older snapshot.
const CORRUPT_SNAP: &str = "etcd's snapshot file is corrupt. Start etcd with --snapshot-count=1, write a few keys, and stop etcd with \
                            SIGTERM. If etcd does not start, replace the member or restore a backup";

/// The v2 store of a member.
#[derive(Debug, Default)]
pub struct V2Store {
    /// The whole store as JSON, at the member's last snapshot. `None` before the first snapshot.
    pub snapshot: Option<Vec<u8>>,
    /// The entries with v2 requests (`etcdserverpb.Request`) or configuration changes after that snapshot, in order.
    pub requests: Vec<Entry>,
    /// The directory `/0` in the snapshot.
    pub(super) cluster: Option<Value>,
    /// Raft's configuration at the snapshot.
    pub(super) configuration: Option<ConfState>,
    pub(super) has_keys: bool,
    /// Whether anything was written below `/2`, which holds the v2 users and roles.
    pub(super) has_auth_data: bool,
    /// The file of the WAL's last snapshot, if it is missing. The keys and users up to that snapshot are then unknown.
    pub(super) missing_file: Option<PathBuf>,
}

/// `etcdserverpb.Request`, a v2 request. A v3 request has no string in field 2, which tells the two apart.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "vec", tag = "3")]
    path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    value: Vec<u8>,
}

fn decode(entry: &Entry) -> Option<Request> {
    let request = Request::decode(&entry.data[..]).ok()?;
    let is_v2 = ["POST", "PUT", "DELETE", "QGET", "SYNC"].contains(&request.method.as_str());
    (entry.kind == NORMAL && is_v2).then_some(request)
}

pub(super) fn is_request(entry: &Entry) -> bool {
    decode(entry).is_some()
}

/// Whether the entry is a v2 client's write or deletion.
pub(super) fn changes_key(entry: &Entry) -> bool {
    decode(entry).is_some_and(|request| request.path.starts_with(b"/1") && request.method != "QGET")
}

/// The path below `/0/` and the value that the entry writes, if it is a member's own v2 request.
pub(super) fn cluster_write(entry: &Entry) -> Option<(String, Vec<u8>)> {
    let request = decode(entry).filter(|request| request.method == "PUT")?;
    let path = str::from_utf8(request.path.strip_prefix(b"/0/")?).ok()?;
    Some((path.to_owned(), request.value))
}

fn changes_store(entry: &&Entry) -> bool {
    entry.kind == CONF_CHANGE || is_request(entry)
}

#[derive(Deserialize)]
struct Stored {
    #[serde(rename = "Root")]
    root: Directory<Namespaces>,
}

#[derive(Deserialize)]
struct Directory<T> {
    #[serde(rename = "Children")]
    children: Option<T>,
}

#[derive(Default, Deserialize)]
struct Namespaces {
    #[serde(rename = "0")]
    cluster: Option<Value>,
    #[serde(rename = "1")]
    keys: Option<Directory<BTreeMap<String, IgnoredAny>>>,
    #[serde(rename = "2")]
    auth: Option<IgnoredAny>,
}

impl V2Store {
    /// Replaces the requests after the index `after` with those in `entries`.
    pub(super) fn overwrite_requests(&mut self, after: u64, entries: &[Entry]) {
        self.requests.retain(|entry| entry.index <= after);
        let later = entries.iter().filter(changes_store);
        self.requests.extend(later.cloned());
        self.has_keys |= self.requests.iter().any(changes_key);
    }

    pub(super) fn read(snap_directory: &Path, wal: &WalContents) -> Result<Self, Failure> {
        let later = wal
            .entries
            .iter()
            .filter(|entry| entry.index > wal.snapshot.index);
        let requests: Vec<Entry> = later.filter(changes_store).cloned().collect();
        let mut store = V2Store {
            has_keys: requests.iter().any(changes_key),
            has_auth_data: (requests.iter().filter_map(decode))
                .any(|request| request.path.starts_with(b"/2")),
            requests,
            ..V2Store::default()
        };
        let path = snap_directory.join(snap_name(&wal.snapshot));
        // Newer versions of etcd do not write the file.
        let Ok(found) = path.metadata() else {
            store.missing_file = (wal.snapshot.index > 0).then_some(path);
            return Ok(store);
        };
        if found.len() > MAX_SNAP_BYTES {
            return Err(Failure::at(
                &path,
                "the v2 store is larger than the limit of 1 GiB",
            ));
        }
        let bytes = std::fs::read(&path).map_err(|error| Failure::at(&path, error))?;
        let corrupt = || Failure::at(&path, CORRUPT_SNAP);
        let file = SnapFile::decode(&bytes[..]).ok();
        let file = file
            .filter(|file| !file.data.is_empty() && crc32c::crc32c(&file.data) == file.checksum);
        let snapshot = file.and_then(|file| RaftSnapshot::decode(&file.data[..]).ok());
        let snapshot = snapshot.ok_or_else(corrupt)?;
        store.configuration = snapshot.metadata.unwrap_or_default().configuration;
        let json = snapshot.data;
        if !json.is_empty() {
            let stored: Stored = serde_json::from_slice(&json).map_err(|_| corrupt())?;
            let namespaces = stored.root.children.unwrap_or_default();
            let keys = namespaces.keys.and_then(|keys| keys.children);
            store.has_keys |= keys.is_some_and(|keys| !keys.is_empty());
            store.has_auth_data |= namespaces.auth.is_some();
            store.cluster = namespaces.cluster;
            store.snapshot = Some(json);
        }
        Ok(store)
    }
}

pub(crate) fn snap_name(snapshot: &WalSnapshot) -> String {
    format!("{:016x}-{:016x}.snap", snapshot.term, snapshot.index)
}

/// A `.snap` file for a cluster of one member, without v2 keys.
pub(crate) fn snap_file(
    snapshot: &WalSnapshot,
    member: &MemberRecord,
    version: Version,
) -> Vec<u8> {
    let directory = |path: &str, children: Value| json!({"Path": path, "Children": children});
    let key = |path: String, value: String| json!({"Path": path, "Value": value});
    let id = format!("{:x}", member.id);
    let path = format!("/0/members/{id}");
    let raft_attributes = json!({"peerURLs": member.peer_urls}).to_string();
    let attributes = json!({"name": member.name, "clientURLs": member.client_urls}).to_string();
    let own = json!({
        "raftAttributes": key(format!("{path}/raftAttributes"), raft_attributes),
        "attributes": key(format!("{path}/attributes"), attributes),
    });
    let cluster = json!({
        "members": directory("/0/members", json!({id: directory(&path, own)})),
        "version": key("/0/version".to_owned(), version.to_string()),
    });
    let namespaces = json!({"0": directory("/0", cluster), "1": directory("/1", json!({}))});
    let store = json!({"Root": directory("/", namespaces), "CurrentVersion": 2});
    let data = RaftSnapshot {
        data: store.to_string().into_bytes(),
        metadata: Some(SnapshotMetadata {
            configuration: snapshot.configuration.clone(),
            index: snapshot.index,
            term: snapshot.term,
        }),
    };
    let data = data.encode_to_vec();
    let checksum = crc32c::crc32c(&data);
    SnapFile { checksum, data }.encode_to_vec()
}
