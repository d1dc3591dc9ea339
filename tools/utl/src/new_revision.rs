//! The revision at which a restored cluster starts.

use crate::options::Restore;
use reeve_datadir::failure::Failure;

/// What a restore does to the backup's revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewRevision {
    /// The cluster's first leader makes it [jump](reeve_engine::jump). The members are restored at different times, so they could
    /// not agree on the target here.
    Jumped,
    /// It rises by this amount, and earlier revisions count as compacted.
    Bumped(i64),
    /// It stays, and so does the history.
    Kept,
}

impl NewRevision {
    pub(crate) fn from_flags(options: &Restore) -> Result<Self, Failure> {
        let refused = |what: &str| Failure::Arguments(what.to_owned());
        if (options.bump_revision > Some(0)) != options.mark_compacted {
            return Err(refused(
                "--mark-compacted required if --bump-revision > 0; the two flags must be used together",
            ));
        }

        match options.bump_revision {
            // The clients of the original never use a drill.
            None if options.backup.drill => Ok(NewRevision::Kept),
            None => Ok(NewRevision::Jumped),
            Some(0) => Ok(NewRevision::Kept),
            Some(amount) => i64::try_from(amount)
                .map(NewRevision::Bumped)
                .map_err(|_| refused("--bump-revision is too large")),
        }
    }

    /// The amount that the import adds.
    pub(crate) fn bump(self) -> i64 {
        match self {
            NewRevision::Bumped(amount) => amount,
            NewRevision::Jumped | NewRevision::Kept => 0,
        }
    }

    /// The line of the command's output.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            NewRevision::Jumped => {
                "the revision jumps when the cluster starts, and earlier ones then count as compacted; to open the backup with its \
                 history, use --bump-revision=0\n"
            }
            NewRevision::Bumped(_) => "",
            NewRevision::Kept => {
                "the revision does not jump: the history is kept, and later revisions of the original cluster are issued again\n"
            }
        }
    }
}
