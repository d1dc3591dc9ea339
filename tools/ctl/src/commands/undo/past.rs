//! Loads the earlier state of the keys, from the cluster's history or from an archive.

use super::kubernetes::{Deletion, Namespace, is_terminating};
use super::scope::Scope;
use super::time::{USE_ARCHIVE, revision_at, warn_if_clock_is_ahead};
use super::{current_header, current_revision};
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::options::{Time, Undo};
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use reeve_backup::archive::{Archive, ArchiveError, History, HistoryId, Target};
use std::collections::BTreeMap;

/// The selected keys and values are held in memory, up to this size.
const MAX_BYTES: usize = 2 << 30;

/// The selected keys at an earlier revision.
#[derive(Default)]
pub(super) struct Past {
    pub(super) revision: i64,
    /// Set if the keys come from an archive.
    pub(super) history: Option<HistoryId>,
    /// The history lacks this cluster's identity, so its revisions may not be comparable with this cluster's.
    pub(super) may_be_foreign: bool,
    pub(super) keys: BTreeMap<Bytes, KeyValue>,
    bytes: usize,
    /// The revision at which that history ended when it was selected.
    archived_revision: i64,
    /// The revision was found by searching for the start of a namespace's deletion.
    precedes_deletion: bool,
}

fn size(kv: &KeyValue) -> usize {
    size_of::<KeyValue>() + kv.key.len() + kv.value.len()
}

impl Past {
    pub(super) async fn load(
        context: &Context,
        client: &Client,
        scope: &Scope,
        options: &Undo,
    ) -> Result<Self, Failure> {
        // An explicit revision is used as it is, which lets an undo be resumed or undone.
        let namespace = match scope {
            Scope::Namespace(namespace) if options.to_revision.is_none() => Some(namespace),
            _ => None,
        };
        if options.to_time.is_some() && options.from.is_some() {
            warn_if_clock_is_ahead(client, current_revision(client, scope).await?).await;
        }
        let past = match &options.from {
            Some(place) => Past::from_archive(place, client, scope, namespace, options).await?,
            None => Past::from_cluster(context, client, scope, namespace, options).await?,
        };
        // After a compaction or a gap, the search may have seen only the final delete of an encrypted object.
        if let Some(namespace) = namespace
            && (options.to_time.is_none() || past.precedes_deletion)
            && let Some(kv) = past.keys.get(&namespace.key)
            && is_terminating(&kv.value).is_none()
        {
            return Err(unknown_start_of_deletion(namespace));
        }
        if let Some(namespace) =
            namespace.filter(|_| options.from.is_some() && options.to_time.is_none())
        {
            // The archive may end before the namespace was created again.
            let refuse_if_live = |kv: KeyValue| {
                if kv.key == namespace.key && is_terminating(&kv.value) != Some(true) {
                    return Err(exists_again(namespace, past.revision, options));
                }
                Ok(())
            };
            let (end, current) = (
                past.archived_revision,
                current_revision(client, scope).await?,
            );
            scope.read(client, current, refuse_if_live).await?;
            // --history may name another cluster, whose revisions cannot be compared with this one's.
            let is_comparable = options.read.history.is_none() || !past.may_be_foreign;
            if is_comparable && namespace.may_be_intact_after(client, end, current).await? {
                return Err(may_be_deleted_again(namespace, &past));
            }
        }
        let is_intact = |namespace: &&Namespace| {
            let object = past.keys.get(&namespace.key);
            object.is_some_and(|kv| is_terminating(&kv.value) != Some(true))
        };
        match namespace.filter(|namespace| !is_intact(namespace)) {
            Some(namespace) => Err(no_intact_version(namespace, options)),
            None => Ok(past),
        }
    }

    /// Puts a key, or deletes it if its version is 0.
    fn set(&mut self, kv: &KeyValue) -> Result<(), Failure> {
        self.bytes -= self.keys.remove(&kv.key).as_ref().map_or(0, size);
        if kv.version == 0 {
            return Ok(());
        }
        self.bytes += size(kv);
        if self.bytes > MAX_BYTES {
            return Err(Failure::error(
                "the selected keys exceed 2 GiB: undo fewer prefixes at a time, or restore the cluster",
            ));
        }
        // Copy the bytes, which would otherwise keep their whole block or response in memory.
        let (key, value) = (
            Bytes::copy_from_slice(&kv.key),
            Bytes::copy_from_slice(&kv.value),
        );
        self.keys
            .insert(key.clone(), KeyValue { key, value, ..*kv });
        Ok(())
    }

    async fn from_cluster(
        context: &Context,
        client: &Client,
        scope: &Scope,
        namespace: Option<&Namespace>,
        options: &Undo,
    ) -> Result<Self, Failure> {
        let mut revision = match (options.to_revision, options.to_time) {
            (Some(revision), _) => revision,
            (None, Some(Time(time_ms))) => revision_at(context, time_ms).await?,
            (None, None) => current_revision(client, scope).await?,
        };
        let mut last_intact = None;
        if let Some(namespace) = namespace {
            let deletion = namespace.deletion(client, revision).await?;
            last_intact = before_deletion(namespace, deletion, options)?;
            revision = last_intact.unwrap_or(revision);
        }
        let mut past = Past {
            revision,
            precedes_deletion: last_intact.is_some(),
            ..Past::default()
        };
        match scope.read(client, revision, |kv| past.set(&kv)).await {
            Err(failure) if failure.text.contains("has been compacted") => Err(Failure::error(
                format!("revision {revision} has been compacted: {USE_ARCHIVE}"),
            )),
            read => read.map(|()| past),
        }
    }

    async fn from_archive(
        place: &str,
        client: &Client,
        scope: &Scope,
        namespace: Option<&Namespace>,
        options: &Undo,
    ) -> Result<Self, Failure> {
        let mut archive = Archive::open(place, &options.read).await?;
        let target = options
            .to_revision
            .map(Target::Revision)
            .or(options.to_time.map(|time| Target::Time(time.0)));
        let mut target = target.unwrap_or(Target::Latest);
        let cluster_id = current_header(client, scope).await?.cluster_id;
        let identity = client.cluster_identity().await.unwrap_or(0);
        let history = archive.select_history_preferring(target, identity).await?;
        if options.read.history.is_none() {
            check_is_own(&history, cluster_id, identity)?;
        }
        let mut last_intact = None;
        if let Some(namespace) = namespace
            && let Some(mut reader) = archive.changes_since(&history, 0, target)
        {
            let mut deletion = Deletion::default();
            while let Some(changes) = reader.next().await? {
                let versions = changes
                    .iter()
                    .flat_map(|change| &change.events)
                    .filter_map(|event| event.kv.as_ref());
                versions
                    .filter(|kv| kv.key == namespace.key)
                    .for_each(|kv| deletion.observe(kv));
            }
            last_intact = before_deletion(namespace, deletion, options)?;
            target = last_intact.map_or(target, Target::Revision);
        }
        let copy = tempfile::tempfile().map_err(|error| {
            Failure::file(format!("failed to create a temporary file: {error}"))
        })?;
        let (snapshot, mut reader) = archive.read(target, &copy).await?;
        let (mut past, mut result) = (Past::default(), Ok(()));
        let visit = |kv: KeyValue| {
            if result.is_ok() && scope.contains(&kv.key) {
                result = past.set(&kv);
            }
        };
        snapshot.each_version(visit).map_err(ArchiveError::from)?;
        result?;
        while let Some(changes) = reader.next().await? {
            let versions = changes
                .iter()
                .flat_map(|change| &change.events)
                .filter_map(|event| event.kv.as_ref());
            versions
                .filter(|kv| scope.contains(&kv.key))
                .try_for_each(|kv| past.set(kv))?;
        }
        (past.revision, past.history) = (reader.position().revision, Some(history.id));
        past.archived_revision = history.end.revision;
        past.precedes_deletion = last_intact.is_some();
        past.may_be_foreign = identity == 0 || history.identity != identity;
        Ok(past)
    }
}

/// Fails unless the history is of the cluster with this ID and identity. An identity of 0 is unknown.
fn check_is_own(history: &History, cluster_id: u64, identity: u64) -> Result<(), Failure> {
    if !history.may_be_of(cluster_id, identity) {
        return Err(Failure::error(format!(
            "the backup is of another cluster, or of this one before it was restored. To use it anyway, for example after a restore, pass --history={}",
            history.id
        )));
    }
    // Cluster IDs repeat, and a namespace proxy shows other keys than the archive has under the same names.
    if identity == 0 || history.identity == 0 {
        let cause = if identity == 0 {
            "the endpoint does not report the cluster's identity. If it is a proxy, connect to a member"
        } else {
            "it does not record the cluster's identity: Reeve 0.2.0 wrote it"
        };
        return Err(Failure::error(format!(
            "cannot check that the backup is of this cluster, because {cause}. To use the backup anyway, pass --history={}",
            history.id
        )));
    }
    Ok(())
}

/// The revision before the namespace's deletion began, or `None` if the namespace was intact at `--to-time`.
fn before_deletion(
    namespace: &Namespace,
    deletion: Deletion,
    options: &Undo,
) -> Result<Option<i64>, Failure> {
    match (deletion.last_intact_revision, options.to_time) {
        (Some(_), _) if deletion.is_in_effect && deletion.is_unreadable => {
            Err(unknown_start_of_deletion(namespace))
        }
        (Some(revision), _) if deletion.is_in_effect => Ok(Some(revision)),
        (_, Some(_)) => Ok(None),
        (Some(revision), None) => Err(exists_again(namespace, revision, options)),
        (None, None) => Err(no_intact_version(namespace, options)),
    }
}

fn unknown_start_of_deletion(namespace: &Namespace) -> Failure {
    let name = &namespace.name;
    Failure::error(format!(
        "namespace {name} is encrypted at rest, so the start of its deletion is unknown: pass a --to-time before it"
    ))
}

fn exists_again(namespace: &Namespace, revision: i64, options: &Undo) -> Failure {
    let name = &namespace.name;
    let (when, deletion) = match options.from {
        Some(_) => (
            ", or did when the archive ended",
            "the last deletion in the archive, which may lack later ones",
        ),
        None => ("", "its last deletion"),
    };
    Failure::error(format!(
        "namespace {name} exists again{when}. To replace its objects with those from before {deletion}, pass --to-revision={revision}"
    ))
}

fn may_be_deleted_again(namespace: &Namespace, past: &Past) -> Failure {
    let (name, end, revision) = (&namespace.name, past.archived_revision, past.revision);
    Failure::error(format!(
        "the archive ends at revision {end}, and namespace {name} may have been created and deleted again since. To restore its objects from before the last deletion in the archive, pass --to-revision={revision}"
    ))
}

fn no_intact_version(namespace: &Namespace, options: &Undo) -> Failure {
    let name = &namespace.name;
    let what = match options.to_time {
        Some(_) => format!("no intact version of namespace {name} at or before --to-time"),
        None => format!("no deletion of namespace {name}"),
    };
    Failure::error(match options.from {
        Some(_) => format!("found {what} in this history of the archive"),
        None => {
            format!("found {what} in the uncompacted history: if it was compacted, {USE_ARCHIVE}")
        }
    })
}
