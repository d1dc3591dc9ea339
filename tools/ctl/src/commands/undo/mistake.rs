//! Finds the keys that a set of revisions changed, and their states before it.

use super::backup::{Backup, Reach};
use super::lookup::read_keys;
use super::memory::{self, AUTHOR_BYTES, TRACE_BYTES, VERSION_BYTES};
use super::replay::Kinds;
use super::scope::Scope;
use super::state::State;
use super::time::USE_ARCHIVE;
use super::trace::Traces;
use crate::client::Client;
use crate::commands::authors::{Author, Authors};
use crate::failure::Failure;
use crate::revisions::Revisions;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::ops::RangeInclusive;

#[derive(Default)]
pub(super) struct Mistake {
    /// Those of the selected revisions that changed a key of the scope.
    pub(super) revisions: Revisions,
    pub(super) traces: Traces,
    /// The state to which each traced key goes back.
    pub(super) earlier: State,
    /// The keys whose earlier state is in the gap.
    pub(super) unknown: Vec<Bytes>,
    /// The revisions whose changes neither the backup nor the cluster has.
    pub(super) gap: Option<RangeInclusive<i64>>,
    /// The authors that the backup names.
    pub(super) authors: Authors,
}

fn compacted(revision: i64) -> Failure {
    Failure::error(format!(
        "the state before revision {revision} has been compacted: {USE_ARCHIVE}"
    ))
}

impl Mistake {
    /// Reads only the keys that the revisions changed, and of the later events only deletes.
    pub(super) async fn from_cluster(
        client: &Client,
        scope: &Scope,
        selected: &Revisions,
        current_revision: i64,
    ) -> Result<Self, Failure> {
        let (first, last) = (selected.first(), selected.last());
        if !is_readable(client, scope, first - 1).await? {
            return Err(compacted(first));
        }

        let mut mistake = Mistake::default();
        let observe = |kv: &KeyValue| {
            mistake.observe(kv, selected.contains(kv.mod_revision))?;
            Ok(())
        };
        let read = scope.versions(client, first..=last, Kinds::PutsAndDeletes, observe);
        if read.await?.is_some() {
            return Err(compacted(first));
        }

        let traces = &mut mistake.traces;
        if traces.0.values().any(|trace| trace.ended_with_delete) {
            let observe = |kv: &KeyValue| {
                traces.add_other(kv);
                Ok(())
            };
            let read = scope.versions(client, last + 1..=current_revision, Kinds::Deletes, observe);
            if read.await?.is_some() {
                return Err(compacted(first));
            }
        }

        let existed = traces
            .0
            .iter()
            .filter(|(_, trace)| !trace.began_with_create);
        let keys = existed.map(|(key, trace)| (key.clone(), trace.first_revision - 1));
        read_keys(client, &Vec::from_iter(keys), |kv| mistake.earlier.set(&kv)).await?;
        Ok(mistake)
    }

    /// Reads the backup to its end, and the cluster's history from there.
    pub(super) async fn from_backup(
        client: &Client,
        scope: &Scope,
        backup: &Backup,
        selected: &Revisions,
        current_revision: i64,
    ) -> Result<Self, Failure> {
        let mut replay = Replay::default();
        let observe = |kv: &KeyValue, author: Option<&Author>| {
            let is_reverted = selected.contains(kv.mod_revision);
            if let Some(author) = author.filter(|_| is_reverted) {
                let authors = &mut replay.mistake.authors;
                authors.insert(kv.mod_revision, author.clone());
            }
            replay.apply(kv, is_reverted)
        };
        let end = backup.read(scope, Reach::End, observe).await?;

        let junction = first_readable(client, scope, end.min(current_revision)).await?;
        replay
            .bridge(client, scope, selected, (end, junction))
            .await?;
        replay.mistake.gap = Some(end + 1..=junction).filter(|gap| !gap.is_empty());

        let observe = |kv: &KeyValue| replay.apply(kv, selected.contains(kv.mod_revision));
        let later = junction + 1..=current_revision;
        match scope
            .versions(client, later, Kinds::PutsAndDeletes, observe)
            .await?
        {
            Some(_) => Err(Failure::error(
                "the cluster's history was compacted while it was read. Nothing was changed: run the command again",
            )),
            None => Ok(replay.mistake),
        }
    }

    /// Returns whether the version begins a run of reverted changes.
    fn observe(&mut self, kv: &KeyValue, is_reverted: bool) -> Result<bool, Failure> {
        if !is_reverted {
            self.traces.add_other(kv);
            return Ok(false);
        }

        if !self.revisions.contains(kv.mod_revision) {
            memory::reserve(AUTHOR_BYTES)?;
            self.revisions.insert(kv.mod_revision);
        }
        if !self.traces.0.contains_key(&kv.key) {
            memory::reserve(TRACE_BYTES + kv.key.len())?;
        }
        Ok(self.traces.add_reverted(kv))
    }
}

/// A pass through all versions of the scope's keys.
#[derive(Default)]
struct Replay {
    mistake: Mistake,
    /// The state after the versions so far.
    state: State,
}

impl Replay {
    fn apply(&mut self, kv: &KeyValue, is_reverted: bool) -> Result<(), Failure> {
        if self.mistake.observe(kv, is_reverted)? {
            match self.state.keys.get(&kv.key) {
                Some(earlier) => self.mistake.earlier.set(earlier)?,
                None => self.mistake.earlier.remove(&kv.key),
            }
        }
        self.state.set(kv)
    }

    /// Turns the differences between the backup's `end` and the cluster's state at `junction` into versions. They are the changes in
    /// the gap between both, or else the backup is of another cluster.
    async fn bridge(
        &mut self,
        client: &Client,
        scope: &Scope,
        selected: &Revisions,
        (end, junction): (i64, i64),
    ) -> Result<(), Failure> {
        let is_reverted = |revision| revision > end && selected.contains(revision);
        // A state does not show which revision deleted a key. If that may be a selected one, the key comes back.
        let delete = |replay: &mut Replay, key: Bytes, before: i64| {
            let suspect = selected.last_up_to(before);
            let mod_revision = if suspect > end { suspect } else { before };
            let kv = KeyValue {
                key,
                mod_revision,
                ..KeyValue::default()
            };
            replay.apply(&kv, suspect > end)
        };

        // The copy shares the keys and the values.
        let copy_bytes = self.state.keys.len() * VERSION_BYTES;
        memory::reserve(copy_bytes)?;
        let mut backed_up = self.state.keys.clone();
        let compare = |kv: KeyValue| {
            let known = backed_up.remove(&kv.key);
            if known.as_deref() == Some(&kv) {
                return Ok(());
            }

            let is_new = kv.create_revision > end;
            if known.is_some() && is_new {
                delete(self, kv.key.clone(), kv.create_revision - 1)?;
            }
            if is_reverted(kv.mod_revision) && is_new && !is_reverted(kv.create_revision) {
                self.mistake.unknown.push(Bytes::copy_from_slice(&kv.key));
                self.mistake.traces.0.remove(&kv.key);
                return self.state.set(&kv);
            }
            self.apply(&kv, is_reverted(kv.mod_revision))
        };
        scope.read(client, junction, compare).await?;

        let mut deleted = backed_up.into_keys();
        deleted.try_for_each(|key| delete(self, key, junction))?;
        memory::release(copy_bytes);
        Ok(())
    }
}

async fn is_readable(client: &Client, scope: &Scope, revision: i64) -> Result<bool, Failure> {
    match read_keys(client, &[(scope.first_key(), revision)], |_| Ok(())).await {
        Err(failure) if failure.text.contains("has been compacted") => Ok(false),
        read => read.map(|()| true),
    }
}

/// `revision`, or the compact revision if that is later.
async fn first_readable(client: &Client, scope: &Scope, revision: i64) -> Result<i64, Failure> {
    if is_readable(client, scope, revision).await? {
        return Ok(revision);
    }
    let probe = scope.versions(client, revision..=revision, Kinds::Deletes, |_| Ok(()));
    Ok(probe.await?.unwrap_or(revision))
}
