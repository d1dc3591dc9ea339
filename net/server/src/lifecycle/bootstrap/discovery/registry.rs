//! The registry of etcd's v3 discovery protocol. The members of a new cluster find each other by writing keys to an existing
//! cluster, the discovery cluster. The format is etcd's, so the discovery cluster and the new cluster can each run etcd or Reeve.
//!
//! ```text
//! /_etcd/registry/<token>/_config/size    the number of members, in decimal, set by the operator
//! /_etcd/registry/<token>/members/<id>    name=url,name=url of the member with this ID (hex), written by that member
//! ```
//!
//! The first `size` members, ordered by create revision, form the cluster. Members that register later are rejected.

use crate::config::Url;

/// The registry keys of one new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) size: String,
    /// The prefix of the member keys.
    pub(super) members: String,
}

impl Keys {
    /// The keys for a discovery token.
    pub(super) fn new(token: &str) -> Self {
        let prefix = clean_path(&format!("/_etcd/registry/{token}"));
        Keys {
            size: format!("{prefix}/_config/size"),
            members: format!("{prefix}/members"),
        }
    }

    /// The key of one member.
    pub(super) fn member(&self, id: u64) -> String {
        format!("{}/{id:x}", self.members)
    }
}

/// Normalizes a path as etcd does, resolving empty components, `.` and `..`.
fn clean_path(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Why discovery failed. The messages are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RegistryError {
    #[error("discovery: size key not found")]
    NoSize,
    #[error("discovery: size key is bad")]
    BadSize,
    #[error("discovery: cluster is full")]
    Full,
    #[error("discovery: invalid peer URL")]
    BadUrl,
}

/// Parses the value of the size key, if the key exists.
pub(super) fn read_size(value: Option<&[u8]>) -> Result<usize, RegistryError> {
    let value = value.ok_or(RegistryError::NoSize)?;
    let text = std::str::from_utf8(value).map_err(|_| RegistryError::BadSize)?;
    let size = text.parse::<i64>().map_err(|_| RegistryError::BadSize)?;
    match usize::try_from(size) {
        Ok(size) if size > 0 => Ok(size),
        _ => Err(RegistryError::BadSize),
    }
}

/// A member that has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registration {
    pub(super) key: String,
    /// `name=url,...`.
    pub(super) addresses: String,
    pub(super) create_revision: i64,
}

/// All registered members, in order of registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Registry(Vec<Registration>);

impl Registry {
    /// Sorts the registrations. Invalid ones are skipped and passed to `on_invalid` with the reason.
    pub(super) fn new(
        registered: impl Iterator<Item = Registration>,
        on_invalid: &mut dyn FnMut(&Registration, &'static str),
    ) -> Self {
        let mut all: Vec<Registration> = Vec::new();
        for mut member in registered {
            member.key = member.key.trim().to_owned();
            member.addresses = member.addresses.trim().to_owned();
            if !member.addresses.contains('=') {
                on_invalid(&member, "invalid peer info returned from discovery service");
            } else if all.iter().any(|known| known.key == member.key) {
                on_invalid(&member, "found duplicate peer from discovery service");
            } else {
                all.push(member);
            }
        }
        all.sort_by_key(|member| member.create_revision);
        Registry(all)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Registration> {
        self.0.iter()
    }

    /// Checks that the member with key `own` is among the first `size`, or can still register.
    ///
    /// # Errors
    /// [`RegistryError::Full`].
    pub(super) fn check_capacity(&self, size: usize, own: &str) -> Result<(), RegistryError> {
        let position = self.0.iter().position(|member| member.key == own);
        if position.unwrap_or(self.0.len()) < size {
            Ok(())
        } else {
            Err(RegistryError::Full)
        }
    }

    /// The first `size` members, in the format of `--initial-cluster`.
    ///
    /// # Errors
    /// [`RegistryError::BadUrl`].
    pub(super) fn cluster(&self, size: usize) -> Result<String, RegistryError> {
        let first = self.0.iter().take(size);
        let texts: Vec<&str> = first.map(|member| member.addresses.as_str()).collect();
        let cluster = texts.join(",");
        for pair in cluster.split(',') {
            let (_, url) = pair.split_once('=').ok_or(RegistryError::BadUrl)?;
            Url::parse(url).map_err(|_| RegistryError::BadUrl)?;
        }
        Ok(cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_keys_match_etcd() {
        let keys = Keys::new("3e86b59982e49066c5d813af1c2e2579cbf573de");
        let prefix = "/_etcd/registry/3e86b59982e49066c5d813af1c2e2579cbf573de";
        assert_eq!(keys.size, format!("{prefix}/_config/size"));
        assert_eq!(keys.member(0xab), format!("{prefix}/members/ab"));
        assert_eq!(
            Keys::new("a//b/./c/../").size,
            "/_etcd/registry/a/b/_config/size"
        );
    }

    #[test]
    fn sizes_are_positive_numbers() {
        assert_eq!(read_size(Some(b"3")), Ok(3));
        assert_eq!(read_size(None), Err(RegistryError::NoSize));
        for bad in [&b""[..], b"0", b"-1", b"three", b"3 ", &[0xff]] {
            assert_eq!(read_size(Some(bad)), Err(RegistryError::BadSize), "{bad:?}");
        }
    }

    fn registered(key: &str, addresses: &str, create_revision: i64) -> Registration {
        Registration {
            key: key.to_owned(),
            addresses: addresses.to_owned(),
            create_revision,
        }
    }

    #[test]
    fn the_first_members_to_register_form_the_cluster() {
        let all = [
            registered("k/a", "a=http://a:1", 9),
            registered("k/b", " b=http://b:1,b=http://b:2\n", 5),
            registered("k/c", "c=http://c:1", 7),
        ];
        let registry = Registry::new(all.into_iter(), &mut |_, why| panic!("{why}"));
        let cluster = "b=http://b:1,b=http://b:2,c=http://c:1";
        assert_eq!(registry.cluster(2), Ok(cluster.to_owned()));
        assert_eq!(registry.check_capacity(2, "k/b"), Ok(()));
        assert_eq!(registry.check_capacity(2, "k/c"), Ok(()));
        assert_eq!(registry.check_capacity(2, "k/a"), Err(RegistryError::Full));
        assert_eq!(registry.check_capacity(3, "k/d"), Err(RegistryError::Full));
        assert_eq!(registry.check_capacity(4, "k/d"), Ok(()));
    }

    #[test]
    fn invalid_registrations_are_reported() {
        let all = [
            registered("k/a", "a=http://a:1", 1),
            registered("k/b", "nonsense", 2),
            registered("k/a", "b=http://b:1", 3),
            registered("k/c", "c=no URL", 4),
        ];
        let mut warnings = Vec::new();
        let registry = Registry::new(all.into_iter(), &mut |member, why| {
            warnings.push(format!("{} {why}", member.create_revision));
        });
        assert_eq!(
            warnings,
            [
                "2 invalid peer info returned from discovery service",
                "3 found duplicate peer from discovery service"
            ]
        );
        assert_eq!(registry.len(), 2);
        assert_eq!(registry.cluster(2), Err(RegistryError::BadUrl));
    }
}
