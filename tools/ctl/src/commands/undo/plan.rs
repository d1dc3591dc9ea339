//! Compares the earlier state with the current one.

use super::admission::remove_inadmissible;
use super::collector::Precondition;
use super::kubernetes::Root;
use super::lookup::read_keys;
use super::memory::{self, AUTHOR_BYTES, OBJECT_BYTES, STEP_BYTES};
use super::mistake::Mistake;
use super::object::Object;
use super::owners;
use super::past::Past;
use super::scope::Scope;
use super::state::State;
use super::step::{Skip, Step};
use super::trace::{Later, Trace};
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::quoted;
use crate::options::{ExpiredLeases, LiveLeases, Undo};
use bytes::Bytes;
use futures_util::future::join_all;
use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_api::mvccpb::KeyValue;
use reeve_cli::counted;
use std::collections::BTreeSet;

/// The number of leases that are looked up at once.
const CONCURRENT_LOOKUPS: usize = 64;

/// How much of a value the preview shows.
const EXCERPT_BYTES: usize = 40;

/// Kubernetes' Lease objects are its locks and leader elections.
const LEASE_OBJECTS: &str = "leases/";

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) unchanged: u64,
    /// The keys that a later write has changed again.
    pub(super) kept: Vec<(Bytes, Later)>,
    pub(super) skipped: Vec<(Bytes, Skip)>,
    pub(super) precondition: Precondition,
}

/// What decides the step for a key.
struct Rules<'a> {
    options: &'a Undo,
    root: Root,
    ended_leases: BTreeSet<i64>,
}

impl<'a> Rules<'a> {
    async fn new(client: &Client, earlier: &State, options: &'a Undo) -> Result<Self, Failure> {
        Ok(Rules {
            options,
            root: Root::new(&options.kubernetes_prefix),
            ended_leases: ended_leases(client, earlier.keys.values().map(Box::as_ref)).await?,
        })
    }
}

impl Plan {
    /// Puts every key of the scope back to the earlier state, from its state at `revision`.
    pub(super) async fn rewind(
        client: &Client,
        scope: &Scope,
        past: Past,
        revision: i64,
        options: &Undo,
    ) -> Result<Self, Failure> {
        let rules = Rules::new(client, &past.state, options).await?;
        let (mut plan, mut earlier) = (Plan::default(), past.state.keys);
        let compare = |current: KeyValue| {
            let key = Bytes::copy_from_slice(&current.key);
            plan.add(
                key,
                earlier.remove(&current.key),
                Some(&current),
                None,
                &rules,
            )
        };
        scope.read(client, revision, compare).await?;
        for (key, kv) in earlier {
            plan.add(key, Some(kv), None, None, &rules)?;
        }

        let earlier_revision = (!past.may_be_foreign).then_some(past.revision);
        plan.check_objects(client, earlier_revision, revision, &rules)
            .await
    }

    /// Puts back the keys of a mistake that no other write has changed up to `revision`.
    pub(super) async fn revert(
        client: &Client,
        mistake: &mut Mistake,
        earlier_revision: Option<i64>,
        revision: i64,
        options: &Undo,
    ) -> Result<Self, Failure> {
        let rules = Rules::new(client, &mistake.earlier, options).await?;
        let mut plan = Plan::default();
        let unknown = mistake.unknown.drain(..);
        plan.skipped
            .extend(unknown.map(|key| (key, Skip::UnknownValue)));

        let mut traces = std::mem::take(&mut mistake.traces.0);
        let earlier = &mut mistake.earlier.keys;
        let keys = Vec::from_iter(traces.keys().map(|key| (key.clone(), revision)));
        let compare = |current: KeyValue| {
            if let Some((key, trace)) = traces.remove_entry(&current.key) {
                plan.add(
                    key,
                    earlier.remove(&current.key),
                    Some(&current),
                    Some(trace),
                    &rules,
                )?;
            }
            Ok(())
        };
        read_keys(client, &keys, compare).await?;
        for (key, trace) in traces {
            let earlier = earlier.remove(&key);
            plan.add(key, earlier, None, Some(trace), &rules)?;
        }

        plan.kept.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        plan.check_objects(client, earlier_revision, revision, &rules)
            .await
    }

    /// Applies the rules for Kubernetes objects, and orders the steps. A state of another cluster has no `earlier_revision`.
    async fn check_objects(
        mut self,
        client: &Client,
        earlier_revision: Option<i64>,
        revision: i64,
        rules: &Rules<'_>,
    ) -> Result<Self, Failure> {
        let (plan, options) = (&mut self, rules.options);
        let (steps, root) = (&mut plan.steps, &rules.root);
        steps.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        let assumed = &options.assume_encryption_key;
        plan.skipped
            .extend(remove_inadmissible(client, root, assumed, steps).await?);
        if !options.ignore_garbage_collector {
            // Any object may be newer than a state of another cluster.
            let earlier_revision = earlier_revision.unwrap_or(0);
            let mut untouched =
                owners::read_untouched(client, root, earlier_revision, revision, steps).await?;
            plan.skipped
                .extend(owners::remove_harmful(steps, &mut untouched));
            plan.precondition = owners::precondition(steps, &untouched, root);
        }
        owners::order(steps, root);
        Ok(self)
    }

    fn add(
        &mut self,
        key: Bytes,
        earlier: Option<Box<KeyValue>>,
        current: Option<&KeyValue>,
        trace: Option<Trace>,
        rules: &Rules<'_>,
    ) -> Result<(), Failure> {
        let later = trace.and_then(|trace| trace.later(current));
        let mut step = Step {
            key,
            reverted_revision: trace.map_or(0, |trace| trace.first_revision),
            previewed_revision: current.map_or(0, |kv| kv.mod_revision),
            earlier,
            ..Step::default()
        };
        let has_ended = |kv: &KeyValue| rules.ended_leases.contains(&kv.lease);
        let mut skip = None;
        if let Some(kv) = step.earlier.as_mut().filter(|kv| has_ended(kv)) {
            if rules.options.expired_leases == ExpiredLeases::Skip && later.is_none() {
                skip = Some(Skip::EndedLease);
            }
            (kv.lease, step.is_detached) = (0, true);
        }

        // The later write may be that of an interrupted undo, which needs no mention.
        if skip.is_none() && step.is_done(current) {
            self.unchanged += 1;
            return Ok(());
        }
        memory::reserve(STEP_BYTES + step.key.len() + current.map_or(0, |_| AUTHOR_BYTES))?;
        if let Some(later) = later {
            self.kept.push((step.key, later));
            return Ok(());
        }

        // Deleting a held lock lets a second client take it, and putting back a released one blocks all other clients.
        let mut versions = step.earlier.as_deref().into_iter().chain(current);
        let has_live_lease = versions.any(|kv| kv.lease != 0)
            || (current.is_some() && rules.root.contains(&step.key, LEASE_OBJECTS));
        let is_held = has_live_lease && rules.options.live_leases == LiveLeases::Skip;
        if let Some(reason) = skip.or(is_held.then_some(Skip::LiveLease)) {
            self.skipped.push((step.key, reason));
            return Ok(());
        }

        let length = |kv: &KeyValue| kv.value.len();
        step.frees_space = step.earlier.as_deref().map(length) < current.map(length);
        let object = |kv: &KeyValue| Object::parse(&kv.key, &kv.value).map(Box::new);
        step.restored = step.earlier.as_deref().and_then(object);
        step.current = current.and_then(object);
        step.needs_own_revision =
            rules.root.contains(&step.key, "") || step.restored.is_some() || step.current.is_some();
        let describe = |kv: &KeyValue| describe_value(&kv.value, step.needs_own_revision);
        step.replaced = current.map(describe).unwrap_or_default();

        memory::reserve(step.replaced.len() + usize::from(step.needs_own_revision) * OBJECT_BYTES)?;
        self.steps.push(step);
        Ok(())
    }
}

/// The start of a value. A Kubernetes object is binary and may be a Secret, so only its size is shown.
fn describe_value(value: &[u8], is_object: bool) -> String {
    let size = counted(value.len(), "byte");
    match value.get(..EXCERPT_BYTES) {
        _ if is_object => size,
        Some(start) if start.len() < value.len() => format!("{}... ({size})", quoted(start)),
        _ => quoted(value),
    }
}

/// The leases of these keys that no longer exist.
async fn ended_leases(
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
