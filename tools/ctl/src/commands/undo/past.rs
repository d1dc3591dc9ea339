//! Loads the earlier state of the keys, from the cluster's history or from a backup.

use super::backup::{Backup, Reach};
use super::current_revision;
use super::kubernetes::{Deletion, Namespace, is_terminating};
use super::scope::Scope;
use super::state::State;
use super::time::{USE_ARCHIVE, revision_at, warn_if_clock_is_ahead};
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::options::{Time, Undo};
use reeve_api::mvccpb::KeyValue;
use reeve_backup::archive::Target;

/// The selected keys at an earlier revision.
#[derive(Default)]
pub(super) struct Past {
    pub(super) revision: i64,
    /// The value of `--history` that selects the same backup again.
    pub(super) history: Option<String>,
    /// The backup lacks this cluster's identity, so its revisions may not be comparable with this cluster's.
    pub(super) may_be_foreign: bool,
    pub(super) state: State,
    /// The revision at which the backup ended when it was selected.
    archived_revision: i64,
    /// The revision was found by searching for the start of a namespace's deletion.
    precedes_deletion: bool,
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
            Some(place) => {
                let time = options.to_time.map(|time| Target::Time(time.0));
                let target = options.to_revision.map(Target::Revision).or(time);
                let source = (place.as_str(), target.unwrap_or(Target::Latest));
                let backup = Backup::open(context, client, scope, source, options).await?;
                Past::from_backup(backup, scope, namespace, options).await?
            }
            None => Past::from_cluster(context, client, scope, namespace, options).await?,
        };
        // After a compaction or a gap, the search may have seen only the final delete of an encrypted object.
        if let Some(namespace) = namespace
            && (options.to_time.is_none() || past.precedes_deletion)
            && let Some(kv) = past.state.keys.get(&namespace.key)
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
            let object = past.state.keys.get(&namespace.key);
            object.is_some_and(|kv| is_terminating(&kv.value) != Some(true))
        };
        match namespace.filter(|namespace| !is_intact(namespace)) {
            Some(namespace) => Err(no_intact_version(namespace, options)),
            None => Ok(past),
        }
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
        match scope.read(client, revision, |kv| past.state.set(&kv)).await {
            Err(failure) if failure.text.contains("has been compacted") => Err(Failure::error(
                format!("revision {revision} has been compacted: {USE_ARCHIVE}"),
            )),
            read => read.map(|()| past),
        }
    }

    async fn from_backup(
        mut backup: Backup,
        scope: &Scope,
        namespace: Option<&Namespace>,
        options: &Undo,
    ) -> Result<Self, Failure> {
        let mut last_intact = None;
        if let Some(namespace) = namespace {
            let mut deletion = Deletion::default();
            let observe = |kv: &KeyValue| deletion.observe(kv);
            backup.read_key(&namespace.key, observe).await?;
            last_intact = before_deletion(namespace, deletion, options)?;
        }
        if let Some(revision) = last_intact {
            backup.go_back_to(revision, options)?;
        }

        let mut state = State::default();
        let revision = backup.read(scope, Reach::Target, |kv, _| state.set(kv));
        let revision = revision.await?;
        Ok(Past {
            revision,
            state,
            may_be_foreign: backup.may_be_foreign,
            archived_revision: backup.end(),
            precedes_deletion: last_intact.is_some(),
            history: backup.history,
        })
    }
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
        Some(_) => format!(
            "found {what} in this history of the archive. A snapshot backup from before the deletion needs --to-revision with its last revision"
        ),
        None => {
            format!("found {what} in the uncompacted history: if it was compacted, {USE_ARCHIVE}")
        }
    })
}
