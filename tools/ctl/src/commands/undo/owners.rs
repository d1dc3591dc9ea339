//! Makes a plan safe from Kubernetes' garbage collector, which deletes every object whose owners are all missing.

use super::collector::{Precondition, StopReason};
use super::kubernetes::Root;
use super::object::Object;
use super::step::{Action, Skip, Step};
use crate::client::Client;
use crate::commands::pages::Pages;
use crate::failure::Failure;
use crate::go_text::readable;
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

const NAMESPACES: &str = "namespaces/";
const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions/";

/// The resources that are usually encrypted at rest. No built-in controller makes them own each other.
const USUALLY_ENCRYPTED: [&str; 2] = ["secrets/", "configmaps/"];

/// Objects that the undo leaves as they are.
#[derive(Default)]
pub(super) struct Untouched {
    ids: HashSet<String>,
    /// Those that a step's object may own.
    dependents: Vec<(Bytes, Object)>,
    /// The keys, by ID, of those that may have been created after the earlier state. If that state names one as an owner, another
    /// undo may have brought it back.
    newer: HashMap<String, Bytes>,
}

/// Reads the objects that have no step, unless the steps delete nothing and include all their owners.
pub(super) async fn read_untouched(
    client: &Client,
    root: &Root,
    earlier_revision: i64,
    revision: i64,
    steps: &[Step],
) -> Result<Untouched, Failure> {
    let restored = || steps.iter().filter_map(|step| step.restored.as_deref());
    let has_owners = |step: &&Step| {
        let mut objects = step.restored.iter().chain(&step.current);
        objects.any(|object| !object.owners.is_empty())
    };
    let mut dependents = steps.iter().filter(has_owners);
    if let Some(step) = dependents.find(|step| !root.contains(&step.key, "")) {
        return Err(Failure::error(format!(
            "{} is a Kubernetes object outside {root}: set --kubernetes-prefix to the --etcd-prefix of kube-apiserver, or pass \
             --ignore-garbage-collector if no cluster uses the key",
            readable(&step.key)
        )));
    }
    let in_root = || steps.iter().filter(|step| root.contains(&step.key, ""));
    let written: HashSet<&str> = restored().map(|object| object.id.as_str()).collect();
    let removed: HashSet<&str> = in_root().filter_map(Step::removed_id).collect();
    if removed.is_empty() && !restored().any(|object| is_orphan(object, &written)) {
        return Ok(Untouched::default());
    }
    // The key of an owner does not follow from its kind, and no index leads to dependents, so this reads every object.
    let keys: HashSet<&Bytes> = steps.iter().map(|step| &step.key).collect();
    let is_changed = |id: &str| removed.contains(id) || written.contains(id);
    let mut untouched = Untouched::default();
    let mut pages = Pages::new(client, root.range(), revision);
    loop {
        let page = pages.next().await;
        let page = page.map_err(|error| {
            error.with_context(
                "failed to read all objects to find owners and dependents (--ignore-garbage-collector skips this)",
            )
        })?;
        if page.is_empty() {
            return Ok(untouched);
        }
        for kv in page.iter().filter(|kv| !keys.contains(&kv.key)) {
            let Some(object) = Object::parse(&kv.key, &kv.value) else {
                continue;
            };
            untouched.ids.insert(object.id.clone());
            if kv.create_revision > earlier_revision {
                let key = Bytes::copy_from_slice(&kv.key);
                untouched.newer.insert(object.id.clone(), key);
            }
            if object.owner_ids().any(is_changed) {
                untouched
                    .dependents
                    .push((Bytes::copy_from_slice(&kv.key), object));
            }
        }
    }
}

fn is_orphan(object: &Object, present: &HashSet<&str>) -> bool {
    !object.owners.is_empty() && !object.owner_ids().any(|id| present.contains(id))
}

/// Removes and returns the steps that would leave an object without any of its owners.
pub(super) fn remove_harmful(
    steps: &mut Vec<Step>,
    untouched: &mut Untouched,
) -> Vec<(Bytes, Skip)> {
    let mut skipped = Vec::new();
    loop {
        let restored = steps.iter().filter_map(|step| step.restored.as_deref());
        let ids = restored.map(|object| &object.id).chain(&untouched.ids);
        let present: HashSet<&str> = ids.map(String::as_str).collect();
        let orphans = untouched
            .dependents
            .iter()
            .filter(|(_, object)| is_orphan(object, &present));
        let orphan_of: HashMap<&str, &Bytes> = orphans
            .flat_map(|(key, object)| object.owner_ids().map(move |id| (id, key)))
            .collect();
        let harm = |step: &Step| match &step.restored {
            Some(object) if is_orphan(object, &present) => Some(Skip::MissingOwner(
                object.owners.first()?.description.clone(),
            )),
            _ => Some(Skip::HasDependent(
                (*orphan_of.get(step.removed_id()?)?).clone(),
            )),
        };
        let harms: Vec<Option<Skip>> = steps.iter().map(harm).collect();
        if harms.iter().all(Option::is_none) {
            return skipped;
        }
        for (step, harm) in std::mem::take(steps).into_iter().zip(harms) {
            let Some(harm) = harm else {
                steps.push(step);
                continue;
            };
            if let Some(object) = step.current {
                untouched.ids.insert(object.id.clone());
                untouched.dependents.push((step.key.clone(), *object));
            }
            skipped.push((step.key, harm));
        }
    }
}

/// Which steps own which. Both fields are indexed like the steps.
struct Graph {
    owners: Vec<Vec<usize>>,
    dependents: Vec<Vec<usize>>,
}

impl Graph {
    fn new(
        steps: &[Step],
        id: fn(&Step) -> Option<&str>,
        object: fn(&Step) -> Option<&Object>,
    ) -> Graph {
        let ids = steps.iter().enumerate();
        let index: HashMap<&str, usize> =
            ids.filter_map(|(at, step)| Some((id(step)?, at))).collect();
        let mut graph = Graph {
            owners: vec![Vec::new(); steps.len()],
            dependents: vec![Vec::new(); steps.len()],
        };
        for (dependent, step) in steps.iter().enumerate() {
            let owners = object(step).into_iter().flat_map(Object::owner_ids);
            for &owner in owners.filter_map(|id| index.get(id)) {
                if owner != dependent {
                    graph.owners[dependent].push(owner);
                    graph.dependents[owner].push(dependent);
                }
            }
        }
        graph
    }

    /// Links the restored objects to the owners that come back into existence.
    fn of_added(steps: &[Step]) -> Graph {
        Graph::new(steps, Step::added_id, |step| step.restored.as_deref())
    }

    /// The length of each step's longest chain of owners; `None` if a chain has a cycle.
    fn depths(&self) -> Vec<Option<usize>> {
        let mut waiting: Vec<usize> = self.owners.iter().map(Vec::len).collect();
        let mut depths = vec![None; waiting.len()];
        let mut level: Vec<usize> = (0..waiting.len()).filter(|at| waiting[*at] == 0).collect();
        let mut depth = 0;
        while !level.is_empty() {
            for owner in std::mem::take(&mut level) {
                depths[owner] = Some(depth);
                for &dependent in &self.dependents[owner] {
                    waiting[dependent] -= 1;
                    level.extend((waiting[dependent] == 0).then_some(dependent));
                }
            }
            depth += 1;
        }
        depths
    }
}

/// The order of the steps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    OtherKeys,
    /// Existing namespaces, which may be terminating, and the definitions of custom resources.
    Prerequisites,
    /// Owners before their dependents.
    Writes(usize),
    /// Any readable object may own these.
    UnreadableWrites,
    /// Dependents before their owners, and after the writes, which may take dependents away from an owner.
    Deletes(Reverse<usize>),
    /// Until a namespace exists, no controller can create competing objects in it.
    NewNamespaces,
}

/// Sorts the steps, and fills in their `needs`.
pub(super) fn order(steps: &mut Vec<Step>, root: &Root) {
    // Sorting takes several times the memory of the steps, and only Kubernetes' keys need it.
    if !steps.iter().any(|step| step.needs_own_revision) {
        return;
    }

    let added = Graph::of_added(steps);
    let removed = Graph::new(steps, Step::removed_id, |step| step.current.as_deref());
    let (added_depths, removed_depths) = (added.depths(), removed.depths());
    let keys: Vec<Bytes> = steps.iter().map(|step| step.key.clone()).collect();
    let mut sorted = Vec::new();
    for (at, mut step) in std::mem::take(steps).into_iter().enumerate() {
        let is_in = |resource| root.contains(&step.key, resource);
        let (is_owner, has_owner) = (
            !added.dependents[at].is_empty(),
            !added.owners[at].is_empty(),
        );
        let phase = match step.action() {
            _ if !step.needs_own_revision => Phase::OtherKeys,
            Action::Change if is_in(NAMESPACES) && !has_owner => Phase::Prerequisites,
            Action::Create if is_in(NAMESPACES) && !is_owner => Phase::NewNamespaces,
            Action::Delete => Phase::Deletes(Reverse(removed_depths[at].unwrap_or(usize::MAX))),
            _ if is_in(DEFINITIONS) && !has_owner => Phase::Prerequisites,
            _ if is_unreadable(&step) && !is_owner => Phase::UnreadableWrites,
            _ => Phase::Writes(added_depths[at].unwrap_or(usize::MAX)),
        };
        let needs = match step.action() {
            Action::Delete => &removed.dependents[at],
            Action::Create | Action::Change => &added.owners[at],
        };
        step.needs = needs.iter().map(|other| keys[*other].clone()).collect();
        // Among unreadable objects, the older one is more likely to be the owner.
        let earlier = step.earlier.as_ref().filter(|_| step.needs_own_revision);
        sorted.push(((phase, earlier.map(|kv| kv.create_revision)), step));
    }
    sorted.sort_by_key(|(rank, _)| *rank);
    steps.extend(sorted.into_iter().map(|(_, step)| step));
}

/// What the controller manager must have done before the steps are written.
pub(super) fn precondition(steps: &[Step], untouched: &Untouched, root: &Root) -> Precondition {
    let added = Graph::of_added(steps);
    let depths = added.depths();
    let has_owners = added.owners.iter().any(|owners| !owners.is_empty());
    let has_unreadable = steps.iter().any(is_unreadable);
    let existing = steps.iter().filter_map(|step| step.current.as_deref());
    let existing = existing.chain(untouched.dependents.iter().map(|(_, object)| object));
    let referenced: HashSet<&str> = existing.flat_map(Object::owner_ids).collect();
    let is_referenced = |id: Option<&str>| id.is_some_and(|id| referenced.contains(id));
    let is_new_namespace =
        |step: &&Step| step.action() == Action::Create && root.contains(&step.key, NAMESPACES);
    let new_namespaces = steps.iter().filter(is_new_namespace);
    let new_namespaces: HashSet<_> = new_namespaces
        .map(|step| segment_from_end(&step.key, 0))
        .collect();
    let is_in_new_namespace =
        |step: &Step| new_namespaces.contains(&segment_from_end(&step.key, 1));
    let mut precondition = Precondition::default();
    let in_root = |(_, step): &(usize, &Step)| root.contains(&step.key, "");
    for (at, step) in steps.iter().enumerate().filter(in_root) {
        let is_in = |resource| root.contains(&step.key, resource);
        let is_owner = !added.dependents[at].is_empty();
        let is_change = step.action() == Action::Change;
        let is_terminating = step
            .current
            .as_deref()
            .is_some_and(|object| object.is_terminating);
        let reason = if depths[at].is_none() {
            Some(StopReason::Cycle)
        } else if is_unreadable(step) && (is_owner || !USUALLY_ENCRYPTED.into_iter().any(is_in)) {
            Some(StopReason::Unreadable)
        } else if is_in(NAMESPACES) && is_change && is_terminating {
            Some(StopReason::Terminating)
        } else if is_in(DEFINITIONS) && step.added_id().is_some() && has_owners {
            Some(StopReason::Definition)
        } else if is_referenced(step.added_id()) || (is_change && is_referenced(step.removed_id()))
        {
            Some(StopReason::LiveDependents)
        } else if is_owner && !is_in_new_namespace(step) {
            Some(StopReason::Competition)
        } else {
            None
        };
        let stop = reason.map(|reason| (reason, step.key.clone()));
        precondition.stop = precondition.stop.into_iter().chain(stop).min();
        let may_be_owner = is_owner || (has_unreadable && !is_unreadable(step));
        let owner = step.added_id().filter(|_| may_be_owner);
        if owner.is_some() || !added.owners[at].is_empty() || is_unreadable(step) {
            precondition.keys.insert(step.key.clone());
            precondition.owners.extend(owner.map(str::to_owned));
        }
        for (id, key) in gained_owners(step).filter_map(|id| untouched.newer.get_key_value(id)) {
            precondition.keys.extend([key.clone(), step.key.clone()]);
            precondition.owners.insert(id.clone());
        }
    }
    precondition
}

/// The owners that the step's object does not have now.
fn gained_owners(step: &Step) -> impl Iterator<Item = &str> {
    let current = || {
        step.current
            .as_deref()
            .into_iter()
            .flat_map(Object::owner_ids)
    };
    let restored = step
        .restored
        .as_deref()
        .into_iter()
        .flat_map(Object::owner_ids);
    restored.filter(move |id| !current().any(|owner| owner == *id))
}

fn is_unreadable(step: &Step) -> bool {
    step.restored
        .as_deref()
        .is_some_and(|object| !object.is_readable)
}

fn segment_from_end(key: &[u8], index: usize) -> Option<&[u8]> {
    key.rsplit(|byte| *byte == b'/').nth(index)
}
