//! The revision at which a restored cluster starts.

use crate::options::Restore;
use reeve_datadir::failure::Failure;
use reeve_engine::jump::{Jump, floor_at, lead_over_clock};
use std::time::UNIX_EPOCH;

/// What a restore does to the backup's revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewRevision {
    /// The cluster's first leader makes it [jump](reeve_engine::jump). The members are restored at different times, so they could
    /// not agree on the target here.
    Jumped,
    /// It jumps, although the flags name an amount. etcd's runbooks pass one billion, far less than an earlier jump has added.
    JumpedInsteadOfBump,
    /// It rises by this amount, and earlier revisions count as compacted.
    Bumped(i64),
    /// It stays, and so does the history.
    Kept,
}

impl NewRevision {
    pub(crate) fn from_flags(options: &Restore) -> Result<Self, Failure> {
        let refused = |what: &str| Failure::Arguments(what.to_owned());
        if let Some(amount) = options.bump_revision_exactly {
            let amount = i64::try_from(amount).map(NewRevision::Bumped);
            return amount.map_err(|_| refused("--bump-revision-exactly is too large"));
        }
        if (options.bump_revision > Some(0)) != options.mark_compacted {
            return Err(refused(
                "--mark-compacted required if --bump-revision > 0; the two flags must be used together",
            ));
        }

        Ok(match options.bump_revision {
            // The clients of the original never use a drill.
            None if options.backup.drill => NewRevision::Kept,
            None => NewRevision::Jumped,
            Some(0) => NewRevision::Kept,
            Some(_) => NewRevision::JumpedInsteadOfBump,
        })
    }

    pub(crate) fn jumps(self) -> bool {
        matches!(self, NewRevision::Jumped | NewRevision::JumpedInsteadOfBump)
    }

    /// The lines of the command's output, for a store that is at the revision `restored`.
    pub(crate) fn describe(self, restored: i64) -> String {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let now = i64::try_from(now).unwrap_or(0);
        let target = Jump::ToFloor(floor_at(now)).target(restored);
        let mut jump = format!(
            "the revision jumps to about {target} when the cluster starts, and earlier ones then count as compacted; to keep the \
             revision and the history, use --bump-revision=0\n"
        );
        if lead_over_clock(restored, now).is_some() {
            jump += "the revision is ahead of the clock, so every restore of this backup jumps to the same one; correct the clock, or \
                     pass a larger amount to --bump-revision-exactly at each restore\n";
        }

        match self {
            NewRevision::Jumped => jump,
            NewRevision::JumpedInsteadOfBump => format!(
                "{jump}the jump replaces the amount of --bump-revision; to add an exact amount, use --bump-revision-exactly\n"
            ),
            NewRevision::Bumped(_) => String::new(),
            NewRevision::Kept => {
                "the revision does not jump: the history is kept, and later revisions of the original cluster are issued again\n"
                    .to_owned()
            }
        }
    }
}
