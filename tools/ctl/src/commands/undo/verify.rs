//! Checks that the restored keys still exist.

use super::lookup::read_keys;
use super::object::Object;
use super::step::Step;
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::output::print;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::collections::BTreeMap;
use std::time::Duration;

/// Waits if Kubernetes objects were restored.
pub(super) async fn wait_for_controllers(restored: &[Step], delay: Duration) {
    if !delay.is_zero() && restored.iter().any(|step| step.restored.is_some()) {
        print(format!(
            "Checking in {delay:?} that Kubernetes has kept the restored objects"
        ));
        tokio::time::sleep(delay).await;
    }
}

/// Prints and counts the restored keys that are deleted, terminating or replaced by another object.
pub(super) async fn count_lost(client: &Client, restored: &[Step]) -> Result<usize, Failure> {
    let should_stay = |step: &&Step| {
        step.earlier.as_ref().is_some_and(|kv| kv.lease == 0)
            && !step
                .restored
                .as_deref()
                .is_some_and(|object| object.is_terminating)
    };
    let expected = restored.iter().filter(should_stay);
    let mut lost: BTreeMap<&Bytes, Option<&Object>> = expected
        .map(|step| (&step.key, step.restored.as_deref()))
        .collect();
    let keys = Vec::from_iter(lost.keys().map(|key| (Bytes::clone(key), 0)));
    let visit = |kv: KeyValue| {
        let is_kept = |written: &Object| {
            // kube-apiserver may have encrypted or decrypted the object with its next write.
            let is_other =
                |found: &Object| found.is_readable && written.is_readable && found.id != written.id;
            Object::parse(&kv.key, &kv.value)
                .is_none_or(|found| !found.is_terminating && !is_other(&found))
        };
        if lost
            .get(&kv.key)
            .is_some_and(|written| written.is_none_or(is_kept))
        {
            lost.remove(&kv.key);
        }
        Ok(())
    };
    read_keys(client, &keys, visit).await?;
    for key in lost.keys() {
        print(format!("  deleted again: {}", readable(key)));
    }
    Ok(lost.len())
}
