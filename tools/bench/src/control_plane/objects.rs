//! Keys and values of the simulated cluster. Each value is derived from its key and version, so that any response can be checked.
//!
//! The templates in `objects/` are the values that kube-apiserver 1.34 stored for fictional objects. The pod was chosen to compress
//! no better than Kubernetes' own example pod, and no template was used to train the server's compression dictionary. Each object
//! gets its own UIDs, container IDs and digests. The custom resource is fictional too, and is stored as JSON like any other.

use std::io::Write;
use std::ops::Range;

use crate::messages::responses::KeyValue;

/// A sequence of hexadecimal digits and dashes counts as an identifier if it has at least this length.
const IDENTIFIER_BYTES: usize = 32;

/// A key ends with the object's number and generation: 8 digits, a dash and 8 digits.
const NAME_BYTES: usize = 17;

const NAMESPACES: u32 = 211;

const CUSTOM_RESOURCE: &[u8] = include_bytes!("objects/custom-resource.json");

/// A kind of object. The API server has one connection and one watch for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Heartbeats,
    Nodes,
    Pods,
    Events,
}

impl Resource {
    pub(super) const ALL: [Self; 4] = [Self::Heartbeats, Self::Nodes, Self::Pods, Self::Events];

    fn directory(self) -> &'static str {
        match self {
            Self::Heartbeats => "leases/kube-node-lease/",
            Self::Nodes => "minions/",
            Self::Pods => "pods/",
            Self::Events => "events/",
        }
    }

    fn template(self) -> &'static [u8] {
        match self {
            Self::Heartbeats => include_bytes!("objects/lease.pb"),
            Self::Nodes => include_bytes!("objects/node.pb"),
            Self::Pods => include_bytes!("objects/pod.pb"),
            Self::Events => include_bytes!("objects/event.pb"),
        }
    }
}

/// Identifies an object. A pod that replaces a deleted pod has the same number and the next generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) resource: Resource,
    pub(super) number: u32,
    pub(super) generation: u32,
}

pub(super) struct Objects {
    prefix: String,
    incompressible: bool,
    /// Whether the server reports the version of each key.
    has_versions: bool,
    templates: [&'static [u8]; 4],
    /// The byte ranges of the identifiers in each resource's template.
    identifiers: [Vec<Range<usize>>; 4],
}

impl Objects {
    pub(super) fn new(key_prefix: &str, incompressible: bool) -> Self {
        Self {
            prefix: format!("{key_prefix}registry/"),
            incompressible,
            has_versions: true,
            templates: Resource::ALL.map(Resource::template),
            identifiers: Resource::ALL.map(|resource| identifiers(resource.template())),
        }
    }

    /// Makes [`Objects::check`] ignore the identifier that changes with every version, unless `has_versions` is true.
    pub(super) fn with_versions(self, has_versions: bool) -> Self {
        Self {
            has_versions,
            ..self
        }
    }

    /// Gives the pods' keys the values of a custom resource, whose field names the server's compression dictionary does not have.
    pub(super) fn with_custom_resources(mut self) -> Self {
        self.templates[Resource::Pods as usize] = CUSTOM_RESOURCE;
        self.identifiers[Resource::Pods as usize] = identifiers(CUSTOM_RESOURCE);
        self
    }

    pub(super) fn all_keys(&self) -> (Vec<u8>, Vec<u8>) {
        directory_range(self.prefix.clone())
    }

    pub(super) fn keys_of(&self, resource: Resource) -> (Vec<u8>, Vec<u8>) {
        directory_range(format!("{}{}", self.prefix, resource.directory()))
    }

    pub(super) fn write_key(&self, name: Name, key: &mut Vec<u8>) {
        key.clear();
        // Writing to a vector cannot fail.
        let _ = write!(key, "{}{}", self.prefix, name.resource.directory());
        if matches!(name.resource, Resource::Pods | Resource::Events) {
            let _ = write!(key, "namespace-{}/workload-", name.number % NAMESPACES);
        }
        let _ = write!(key, "{:08x}-{:08x}", name.number, name.generation);
    }

    pub(super) fn write_value(&self, name: Name, version: i64, value: &mut Vec<u8>) {
        let template = self.templates[name.resource as usize];
        let object = u64::from(name.number) << 32 | u64::from(name.generation);
        let changed = object.rotate_left(20) ^ version.cast_unsigned();
        value.clear();
        value.extend_from_slice(template);
        if self.incompressible {
            return fastrand::Rng::with_seed(changed).fill(value);
        }
        let identifiers = &self.identifiers[name.resource as usize];
        for (index, byte_range) in identifiers.iter().enumerate() {
            // Identifiers that are equal in the template stay equal. The last identifier changes with every version.
            let original = &template[byte_range.clone()];
            let seed = if index + 1 == identifiers.len() {
                changed
            } else {
                object
            };
            let seed = original[..8].iter().fold(seed, |seed, byte| {
                seed.wrapping_mul(0x0100_0000_01b3) ^ u64::from(*byte)
            });
            let mut random = fastrand::Rng::with_seed(seed);
            for digits in value[byte_range.clone()].chunks_mut(16) {
                let bits = random.u64(..);
                for (at, digit) in digits
                    .iter_mut()
                    .enumerate()
                    .filter(|(_, digit)| **digit != b'-')
                {
                    *digit = b"0123456789abcdef"[(bits >> (4 * at)) as usize % 16];
                }
            }
        }
    }

    /// Checks that a key-value from the server has the value that was written for its key and version.
    pub(super) fn check(&self, resource: Resource, found: &KeyValue<'_>) -> Result<(), String> {
        let mut expected = Vec::new();
        if let Some(name) = parse_name(resource, found.key) {
            self.write_value(name, found.version, &mut expected);
        }
        if !self.has_versions
            && expected.len() == found.value.len()
            && let Some(versioned_identifier) = self.identifiers[resource as usize].last()
            && let Some(bytes) = found.value.get(versioned_identifier.clone())
        {
            expected[versioned_identifier.clone()].copy_from_slice(bytes);
        }
        if expected.is_empty() || expected != found.value {
            let key = found.key.escape_ascii();
            return Err(format!(
                "wrong value for version {} of {key}",
                found.version
            ));
        }
        Ok(())
    }
}

pub(super) fn parse_name(resource: Resource, key: &[u8]) -> Option<Name> {
    let name = str::from_utf8(key.last_chunk::<NAME_BYTES>()?).ok()?;
    let (number, generation) = name.split_once('-')?;
    Some(Name {
        resource,
        number: u32::from_str_radix(number, 16).ok()?,
        generation: u32::from_str_radix(generation, 16).ok()?,
    })
}

/// All keys that begin with `directory`, which ends with a slash.
fn directory_range(directory: String) -> (Vec<u8>, Vec<u8>) {
    let end = format!("{}0", &directory[..directory.len() - 1]);
    (directory.into_bytes(), end.into_bytes())
}

fn identifiers(template: &[u8]) -> Vec<Range<usize>> {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-');
    let mut start = 0;
    let runs = template.split(|byte| !is_digit(byte)).map(|run| {
        let byte_range = start..start + run.len();
        start = byte_range.end + 1;
        // Trim the match to the length of a UUID or digest, because the protobuf tag after an identifier can look like a
        // hexadecimal digit.
        let length = if run.contains(&b'-') {
            36
        } else {
            run.len() / 32 * 32
        };
        byte_range.start..byte_range.end.min(byte_range.start + length)
    });
    runs.filter(|run| run.len() >= IDENTIFIER_BYTES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_resources_are_json_and_differ_by_object_and_version() {
        let objects = Objects::new("", false).with_custom_resources();
        let values = [(1, 1), (1, 2), (2, 1)].map(|(number, version)| {
            let name = Name {
                resource: Resource::Pods,
                number,
                generation: 0,
            };
            let mut value = Vec::new();
            objects.write_value(name, version, &mut value);
            serde_json::from_slice::<serde_json::Value>(&value).unwrap()
        });
        assert_eq!(values[0]["metadata"], values[1]["metadata"]);
        assert_ne!(values[0]["status"], values[1]["status"]);
        assert_ne!(values[0]["metadata"]["uid"], values[2]["metadata"]["uid"]);
    }

    #[test]
    fn a_value_of_another_object_or_version_is_detected() {
        for (incompressible, resource) in [false, true]
            .into_iter()
            .flat_map(|mode| Resource::ALL.map(|resource| (mode, resource)))
        {
            let objects = Objects::new("bench/", incompressible);
            let name = |number| Name {
                resource,
                number,
                generation: 2,
            };
            let (mut key, mut value) = (Vec::new(), Vec::new());
            objects.write_value(name(7), 3, &mut value);
            let mut is_accepted = |number, version| {
                objects.write_key(name(number), &mut key);
                let (start, end) = objects.keys_of(resource);
                assert!(start < key && key < end);
                let found = KeyValue {
                    key: &key,
                    version,
                    value: &value,
                    ..KeyValue::default()
                };
                objects.check(resource, &found).is_ok()
            };
            assert!(is_accepted(7, 3), "{resource:?}");
            assert!(!is_accepted(8, 3) && !is_accepted(7, 4), "{resource:?}");
        }
    }
}
