//! The keys of a Kubernetes namespace, and the revision at which its deletion began.
//!
//! kube-apiserver stores a namespaced object at `ROOT/RESOURCE/NAMESPACE/NAME`. `RESOURCE` has two segments for custom resources
//! (`GROUP/PLURAL`, where the group contains a dot), and for `services/specs` and `services/endpoints`.

use super::replay::replay;
use crate::client::Client;
use crate::failure::Failure;
use crate::key_range::prefix_end;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::{Event, KeyValue};

pub(super) use super::object::is_terminating;

/// Events expire by themselves, and would describe the deletion wrongly if they were put back.
const EVENTS: &[u8] = b"events/";

/// The prefix of all keys of kube-apiserver. It ends with a slash.
pub(super) struct Root(String);

impl Root {
    pub(super) fn new(prefix: &str) -> Root {
        Root(match prefix.trim_matches('/') {
            "" => "/".to_owned(),
            prefix => format!("/{prefix}/"),
        })
    }

    /// Whether the key is below the root, and continues with `path`.
    pub(super) fn contains(&self, key: &[u8], path: &str) -> bool {
        key.strip_prefix(self.0.as_bytes())
            .is_some_and(|rest| rest.starts_with(path.as_bytes()))
    }

    /// The prefix of all objects of the key's resource.
    pub(super) fn resource_prefix<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let mut segments = key
            .strip_prefix(self.0.as_bytes())?
            .split_inclusive(|byte| *byte == b'/');
        let first = segments.next()?;
        let second = if first.contains(&b'.') || first == b"services/" {
            segments.next()?.len()
        } else {
            0
        };
        Some(&key[..self.0.len() + first.len() + second]).filter(|prefix| prefix.ends_with(b"/"))
    }

    pub(super) fn range(&self) -> (Bytes, Bytes) {
        (self.0.clone().into(), prefix_end(self.0.as_bytes()).into())
    }
}

impl std::fmt::Display for Root {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

pub(super) struct Namespace {
    pub(super) name: String,
    /// The key of the Namespace object.
    pub(super) key: Bytes,
    pub(super) root: Root,
}

impl Namespace {
    pub(super) fn new(root: &str, name: &str) -> Result<Self, Failure> {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if name.is_empty() || !name.bytes().all(is_allowed) {
            return Err(Failure::arguments(format!(
                "invalid namespace {name:?}: expected lowercase letters, digits and hyphens"
            )));
        }
        let root = Root::new(root);
        Ok(Namespace {
            name: name.to_owned(),
            key: format!("{root}namespaces/{name}").into(),
            root,
        })
    }

    /// The prefix of this namespace's objects of a resource.
    fn objects_prefix(&self, resource: &[u8]) -> Option<Vec<u8>> {
        (resource[self.root.0.len()..] != *EVENTS)
            .then(|| [resource, self.name.as_bytes(), b"/"].concat())
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let objects = self
            .root
            .resource_prefix(key)
            .and_then(|resource| self.objects_prefix(resource));
        self.key == key || objects.is_some_and(|objects| key.starts_with(&objects))
    }

    /// The namespace's key ranges at a revision. This takes one request per resource.
    pub(super) async fn ranges(
        &self,
        client: &Client,
        revision: i64,
    ) -> Result<Vec<(Bytes, Bytes)>, Failure> {
        let mut ranges = vec![(self.key.clone(), Bytes::new())];
        let (key, range_end) = self.root.range();
        let mut request = pb::RangeRequest {
            key,
            range_end,
            revision,
            limit: 1,
            keys_only: true,
            ..pb::RangeRequest::default()
        };
        loop {
            let response = client
                .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
                .await?;
            let Some(first) = response.read::<pb::RangeResponse>()?.kvs.pop() else {
                return Ok(ranges);
            };
            let resource = self.root.resource_prefix(&first.key);
            request.key = resource
                .map_or_else(|| [&first.key[..], &[0]].concat(), prefix_end)
                .into();
            if let Some(objects) = resource.and_then(|resource| self.objects_prefix(resource)) {
                ranges.push((objects.clone().into(), prefix_end(&objects).into()));
            }
        }
    }

    /// Follows the Namespace object through the cluster's uncompacted history, up to `last_revision`.
    pub(super) async fn deletion(
        &self,
        client: &Client,
        last_revision: i64,
    ) -> Result<Deletion, Failure> {
        let request = pb::WatchCreateRequest {
            key: self.key.clone(),
            start_revision: 1,
            ..pb::WatchCreateRequest::default()
        };
        let observe = |deletion: &mut Deletion, event: &Event| {
            if let Some(kv) = event
                .kv
                .as_ref()
                .filter(|kv| kv.mod_revision <= last_revision)
            {
                deletion.observe(kv);
            }
        };
        Ok(replay(client, request, last_revision, observe).await?.0)
    }

    /// Whether the Namespace object got an intact version after `revision`, or a compaction leaves that unknown. An undo of a
    /// terminating namespace writes one without creating the key.
    pub(super) async fn may_be_intact_after(
        &self,
        client: &Client,
        revision: i64,
        current_revision: i64,
    ) -> Result<bool, Failure> {
        if revision >= current_revision {
            return Ok(false);
        }
        let request = pb::WatchCreateRequest {
            key: self.key.clone(),
            start_revision: revision + 1,
            ..pb::WatchCreateRequest::default()
        };
        let observe = |was_intact: &mut bool, event: &Event| {
            let is_intact =
                |kv: &KeyValue| kv.version > 0 && is_terminating(&kv.value) != Some(true);
            *was_intact |= event.kv.as_ref().is_some_and(is_intact);
        };
        let (was_intact, first_revision) =
            replay(client, request, current_revision, observe).await?;
        Ok(was_intact || first_revision > revision + 1)
    }
}

/// What the versions of a Namespace object say about its last deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Deletion {
    /// The revision before the last deletion began.
    pub(super) last_intact_revision: Option<i64>,
    /// Whether the last version is terminating or deleted.
    pub(super) is_in_effect: bool,
    /// A version is encrypted, so the start of a deletion cannot be seen.
    pub(super) is_unreadable: bool,
}

impl Deletion {
    pub(super) fn observe(&mut self, kv: &KeyValue) {
        let is_deleted = if kv.version == 0 {
            Some(true)
        } else {
            is_terminating(&kv.value)
        };
        self.is_unreadable |= is_deleted.is_none();
        if is_deleted == Some(true) && !self.is_in_effect {
            self.last_intact_revision = Some(kv.mod_revision - 1);
        }
        self.is_in_effect = is_deleted == Some(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_objects_of_the_namespace_are_selected() {
        for (name, key, expected) in [
            ("shop", "namespaces/shop", true),
            ("shop", "secrets/shop/token", true),
            ("shop", "services/specs/shop/web", true),
            ("shop", "example.com/widgets/shop/one", true),
            ("shop", "namespaces/shop-2", false),
            ("shop", "secrets/shop-2/token", false),
            ("shop", "secrets/other/shop", false),
            ("shop", "clusterroles/shop", false),
            ("shop", "events/shop/web.1", false),
            ("widgets", "example.com/widgets/cluster-scoped", false),
            ("specs", "services/specs/shop/web", false),
        ] {
            let namespace = Namespace::new("/registry", name).unwrap();
            assert_eq!(
                namespace.contains(format!("/registry/{key}").as_bytes()),
                expected,
                "{name} {key}"
            );
        }
    }

    #[test]
    fn a_deletion_begins_with_the_first_terminating_version() {
        let active = &b"k8s\0\x12\x05\x0a\x03\x0a\x01a"[..];
        let terminating = &b"k8s\0\x12\x09\x0a\x07\x0a\x01a\x4a\x02\x08\x01"[..];
        let mut deletion = Deletion::default();
        for (mod_revision, version, value) in [
            (5, 1, active),
            (20, 2, terminating),
            (30, 3, terminating),
            (40, 0, &[][..]),
        ] {
            let value = Bytes::from_static(value);
            deletion.observe(&KeyValue {
                mod_revision,
                version,
                value,
                ..KeyValue::default()
            });
        }
        assert_eq!(
            deletion,
            Deletion {
                last_intact_revision: Some(19),
                is_in_effect: true,
                is_unreadable: false
            }
        );
        assert_eq!(is_terminating(b"k8s:enc:aescbc:v1:key:"), None);
    }
}
