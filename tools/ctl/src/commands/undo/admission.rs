//! Skips the objects that kube-apiserver could not decrypt, and the Services whose addresses it has given to others since.
//!
//! Both checks read the latest revision, also when an undo is resumed.

use super::kubernetes::Root;
use super::object::{Address, addresses, encryption_key};
use super::step::{Skip, Step};
use crate::client::Client;
use crate::commands::pages::Pages;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::key_range::prefix_end;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::collections::{BTreeMap, BTreeSet, HashMap};

const SERVICES: &str = "services/specs/";

/// Encryption keys by name. `None` stands for values that are not encrypted.
type Keys = BTreeSet<Option<String>>;

/// Removes and returns the steps that fail a check. `assumed` has the encryption keys that the user vouches for.
pub(super) async fn remove_inadmissible(
    client: &Client,
    root: &Root,
    assumed: &[String],
    steps: &mut Vec<Step>,
) -> Result<Vec<(Bytes, Skip)>, Failure> {
    // kube-apiserver has a list of keys for each resource.
    let mut unknown: BTreeMap<Option<Vec<u8>>, Keys> = BTreeMap::new();
    let resource_of = |kv: &KeyValue| root.resource_prefix(&kv.key).map(<[u8]>::to_vec);
    for kv in steps.iter().filter_map(restored_object) {
        let key = encryption_key(&kv.value);
        if !assumed.iter().any(|name| name == key_name(key.as_deref())) {
            unknown.entry(resource_of(kv)).or_default().insert(key);
        }
    }
    for (resource, keys) in &mut unknown {
        remove_keys_in_use(client, resource.as_deref(), keys).await?;
    }
    let is_service = |kv: &&KeyValue| root.contains(&kv.key, SERVICES);
    let mut restored = steps.iter().filter_map(restored_object);
    let holders = if restored.any(|kv| is_service(&kv)) {
        address_holders(client, root).await?
    } else {
        HashMap::new()
    };
    let objection = |kv: &KeyValue| {
        let key = encryption_key(&kv.value);
        let keys = unknown.get(&resource_of(kv));
        if keys.is_some_and(|keys| keys.contains(&key)) {
            return Some(Skip::UnknownKey(key_name(key.as_deref()).to_owned()));
        }
        let wanted = addresses(&Some(kv).filter(is_service)?.value);
        wanted.into_iter().find_map(|address| {
            let holder = holders.get(&address).filter(|key| **key != kv.key)?;
            Some(Skip::AddressTaken(address, holder.clone()))
        })
    };
    let mut skipped = Vec::new();
    steps.retain(|step| {
        let Some(reason) = restored_object(step).and_then(objection) else {
            return true;
        };
        skipped.push((step.key.clone(), reason));
        false
    });
    Ok(skipped)
}

fn restored_object(step: &Step) -> Option<&KeyValue> {
    step.restored.as_ref().and(step.earlier.as_deref())
}

/// `identity` is Kubernetes' name for the provider that reads unencrypted values.
fn key_name(key: Option<&str>) -> &str {
    key.unwrap_or("identity")
}

/// A key is in use if a current object of the resource has it. Unencrypted values are readable unless all objects are encrypted.
async fn remove_keys_in_use(
    client: &Client,
    resource: Option<&[u8]>,
    keys: &mut Keys,
) -> Result<(), Failure> {
    let mut has_objects = false;
    if let Some(resource) = resource {
        let mut pages = objects_below(client, resource);
        while !keys.is_empty() {
            let page = next(&mut pages, resource).await?;
            if page.is_empty() {
                break;
            }
            has_objects = true;
            for kv in page {
                keys.remove(&encryption_key(&kv.value));
            }
        }
    }
    if !has_objects {
        keys.remove(&None);
    }
    Ok(())
}

/// The key of the Service that has each address.
async fn address_holders(client: &Client, root: &Root) -> Result<HashMap<Address, Bytes>, Failure> {
    let prefix = format!("{root}{SERVICES}").into_bytes();
    let (mut pages, mut holders) = (objects_below(client, &prefix), HashMap::new());
    loop {
        let page = next(&mut pages, &prefix).await?;
        if page.is_empty() {
            return Ok(holders);
        }
        for kv in page {
            let key = Bytes::copy_from_slice(&kv.key);
            let held = addresses(&kv.value).into_iter();
            holders.extend(held.map(|address| (address, key.clone())));
        }
    }
}

fn objects_below<'a>(client: &'a Client, prefix: &[u8]) -> Pages<'a> {
    let range = (prefix.to_vec().into(), prefix_end(prefix).into());
    Pages::new(client, range, 0)
}

async fn next(pages: &mut Pages<'_>, prefix: &[u8]) -> Result<Vec<KeyValue>, Failure> {
    pages.next().await.map_err(|error| {
        error.with_context(&format!(
            "failed to read {} to check encryption keys and addresses",
            readable(prefix)
        ))
    })
}
