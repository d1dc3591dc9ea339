//! Compares the earlier state with the current one.

use super::kubernetes::is_terminating;
use super::past::Past;
use super::scope::Scope;
use crate::client::Client;
use crate::failure::Failure;
use crate::options::ExpiredLeases;
use crate::output::print_stderr;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_api::mvccpb::KeyValue;
use reeve_cli::join_all;
use std::collections::BTreeSet;

/// The number of leases that are looked up at once.
const CONCURRENT_LOOKUPS: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Change,
    Delete,
}

impl Action {
    pub(super) fn name(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::Change => "change",
            Action::Delete => "delete",
        }
    }
}

/// The write that puts one key back.
pub(super) struct Step {
    pub(super) key: Bytes,
    /// The key's mod revision in the preview; 0 if it did not exist.
    pub(super) previewed_revision: i64,
    /// `None` deletes the key.
    pub(super) earlier: Option<KeyValue>,
}

impl Step {
    pub(super) fn action(&self) -> Action {
        match (&self.earlier, self.previewed_revision) {
            (None, _) => Action::Delete,
            (Some(_), 0) => Action::Create,
            (Some(_), _) => Action::Change,
        }
    }

    /// Whether a key in this state needs no write.
    pub(super) fn is_done(&self, current: Option<&KeyValue>) -> bool {
        self.earlier.as_ref().map(|kv| (&kv.value, kv.lease))
            == current.map(|kv| (&kv.value, kv.lease))
    }
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// Kubernetes expects every write of an object to have its own revision.
    pub(super) is_one_key_per_revision: bool,
    pub(super) unchanged: u64,
    /// Keys whose lease has ended, and that are therefore not restored.
    pub(super) skipped: Vec<Bytes>,
    /// The number of keys that are restored without their lease.
    pub(super) detached: u64,
}

impl Plan {
    pub(super) async fn new(
        client: &Client,
        scope: &Scope,
        past: Past,
        revision: i64,
        expired: ExpiredLeases,
    ) -> Result<Self, Failure> {
        let ended = ended_leases(client, past.keys.values()).await?;
        let (mut plan, mut earlier) = (Plan::default(), past.keys);
        let compare = |current: KeyValue| {
            if matches!(scope, Scope::Namespace(namespace) if namespace.key == current.key)
                && is_terminating(&current.value) == Some(true)
            {
                print_stderr(
                    "Warning: the namespace is still terminating. Its controller may delete restored objects again; if it does, repeat the undo with the same --to-revision",
                );
            }
            let step = Step {
                key: Bytes::copy_from_slice(&current.key),
                previewed_revision: current.mod_revision,
                earlier: earlier.remove(&current.key),
            };
            plan.add(step, Some(&current), &ended, expired);
            Ok(())
        };
        scope.read(client, revision, compare).await?;
        for (key, kv) in earlier {
            plan.add(
                Step {
                    key,
                    previewed_revision: 0,
                    earlier: Some(kv),
                },
                None,
                &ended,
                expired,
            );
        }
        plan.steps.sort_by(|a, b| a.key.cmp(&b.key));
        if let Scope::Namespace(namespace) = scope {
            plan.is_one_key_per_revision = true;
            // Owners come before their dependents, which the garbage collector would otherwise delete. A missing namespace comes
            // last, because until it exists no controller can create competing objects in it. A terminating one comes first.
            plan.steps
                .sort_by_key(|step| match (&step.earlier, step.action()) {
                    (_, Action::Change) if step.key == namespace.key => i64::MIN,
                    _ if step.key == namespace.key => i64::MAX,
                    (earlier, _) => earlier.as_ref().map_or(0, |kv| kv.create_revision),
                });
        }
        Ok(plan)
    }

    fn add(
        &mut self,
        mut step: Step,
        current: Option<&KeyValue>,
        ended: &BTreeSet<i64>,
        expired: ExpiredLeases,
    ) {
        let orphan = step.earlier.as_mut().filter(|kv| ended.contains(&kv.lease));
        let is_detached = orphan.is_some();
        match (orphan, expired) {
            (Some(_), ExpiredLeases::Skip) => return self.skipped.push(step.key),
            (Some(kv), ExpiredLeases::Detach) => kv.lease = 0,
            (None, _) => {}
        }
        if step.is_done(current) {
            self.unchanged += 1;
        } else {
            self.detached += u64::from(is_detached);
            self.steps.push(step);
        }
    }
}

/// The leases of these keys that no longer exist.
pub(super) async fn ended_leases(
    client: &Client,
    keys: impl Iterator<Item = &KeyValue>,
) -> Result<BTreeSet<i64>, Failure> {
    let leases: BTreeSet<i64> = keys
        .map(|kv| kv.lease)
        .filter(|lease| *lease != 0)
        .collect();
    let mut ended = BTreeSet::new();
    for ids in Vec::from_iter(leases).chunks(CONCURRENT_LOOKUPS) {
        let lookups = ids.iter().map(async |id| {
            let request = pb::LeaseTimeToLiveRequest {
                id: *id,
                keys: false,
            };
            client
                .call_with_retry(lease_methods::LEASE_TIME_TO_LIVE, &request, usize::MAX)
                .await
        });
        for (id, response) in ids.iter().zip(join_all(lookups).await) {
            if response?.read::<pb::LeaseTimeToLiveResponse>()?.ttl < 0 {
                ended.insert(*id);
            }
        }
    }
    Ok(ended)
}
