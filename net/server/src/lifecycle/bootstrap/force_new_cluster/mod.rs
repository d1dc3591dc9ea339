//! Decides whether a starting member serves in its cluster, forces a new one, or does not start.
//!
//! `--force-new-cluster` loses the writes that this member has not received. It is meant for a single start, but a supervisor
//! repeats a start until it succeeds, and the flag is easily left in a unit file. The peers' answers change between attempts, so the
//! member remembers what it has learned (`markers`). [`decide`] combines that with the current answers (`survey`), without I/O.

pub(crate) mod markers;
pub(crate) mod survey;

#[cfg(test)]
mod decision_test;

use crate::replica::storage::FatalError;
use markers::{Flag, Markers};
use reeve_datadir::failure::Failure;
use reeve_datadir::names::{FORCED, REMOVED};
use reeve_engine::pages::PageAccessError;
use reeve_node::NodeError;
use std::path::Path;
use survey::{Answer, Role, Survey};

/// How a member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Serve,
    IgnoreFlag,
    Force,
}

/// Why a member does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "this member was removed from its cluster, and does not start on this data again. To rejoin, run `reeve rebuild`. If this is \
         the last copy of the data, restore it as a snapshot, or delete any member/{FORCED} and start with --force-new-cluster. To \
         undo another member's --force-new-cluster, stop that member for good and delete member/{REMOVED}"
    )]
    Removed,
    #[error(
        "--force-new-cluster: the other members still have a quorum (checked at {peer}), and their acknowledged writes would be \
         lost. Start this member without the flag. Until then the flag stays refused, unless you delete member/{FORCED} or replace \
         the data. To make a separate cluster from a copy of the data, run `reeveutl snapshot restore --skip-hash-check` on \
         member/snap/db"
    )]
    PeersHaveQuorum { peer: String },
    #[error(
        "--force-new-cluster was refused at an earlier start because the other members had a quorum, and the writes that they have \
         acknowledged since would be lost. Start this member without the flag. Until then the flag stays refused, unless you \
         delete member/{FORCED} or replace the data"
    )]
    RefusedEarlier,
    #[error(
        "--force-new-cluster: {peer} has a more recent Raft log, and its writes would be lost. Remove the flag here before you use it \
         on that member. To accept the loss, stop that member"
    )]
    NewerPeer { peer: String },
    #[error(
        "--force-new-cluster: this member's own Raft log does not list it as a member, and a removed ID is never used again. To \
         make a new cluster from its data, run `reeveutl snapshot restore --skip-hash-check` on member/snap/db"
    )]
    NotMember,
}

/// Why the start is refused, or cannot be decided.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForceError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(
        "--force-new-cluster: the other members still have a quorum. Remove the flag before the next start, because this refusal \
         could not be recorded: {0}"
    )]
    Unrecorded(Failure),
    #[error(transparent)]
    Marker(#[from] Failure),
    #[error(transparent)]
    Store(#[from] PageAccessError),
    #[error(transparent)]
    Log(#[from] NodeError),
}

impl From<ForceError> for FatalError {
    fn from(error: ForceError) -> Self {
        match error {
            // The systemd unit does not retry after this exit code.
            ForceError::Unrecorded(_) => FatalError::NeedsRepair(error.to_string()),
            _ => FatalError::Other(error.to_string()),
        }
    }
}

/// Whether this start forces a new cluster. `directory` is `member`. Runs `survey` only if the decision depends on it.
///
/// # Errors
/// [`ForceError`].
pub(crate) fn should_apply(
    flag_is_set: bool,
    directory: &Path,
    survey: impl FnOnce(Flag) -> Result<Survey, ForceError>,
) -> Result<bool, ForceError> {
    let markers = Markers::at_start(flag_is_set, directory)?;
    let decision = decide(markers, || survey(markers.flag));

    match &decision {
        Ok(Start::IgnoreFlag) => crate::warn!(
            "--force-new-cluster is ignored, because it already took effect or was set when this member's data was created: remove \
             it. To force a new cluster, first delete the marker file",
            "marker" => reeve_datadir::files::shown_path(&directory.join(FORCED)).display().to_string(),
        ),
        Ok(Start::Force) => crate::warn!(
            "--force-new-cluster: removing all other members to form a single-member cluster. Remove the flag after this start"
        ),
        Err(ForceError::Refused(Refusal::PeersHaveQuorum { .. })) => {
            markers::record_refusal(directory).map_err(ForceError::Unrecorded)?;
        }
        Ok(Start::Serve) | Err(_) => {}
    }
    Ok(decision? == Start::Force)
}

fn decide(
    markers: Markers,
    survey: impl FnOnce() -> Result<Survey, ForceError>,
) -> Result<Start, ForceError> {
    if markers.stays_removed() {
        return Err(Refusal::Removed.into());
    }
    match markers.flag {
        Flag::Unset => Ok(Start::Serve),
        Flag::Refused => Err(Refusal::RefusedEarlier.into()),
        Flag::Spent => Ok(decide_spent(&survey()?, markers.is_copy)),
        Flag::Unspent => Ok(decide_unspent(&survey()?)?),
    }
}

/// Two-member Pacemaker setups pass the flag at every failover. A voter's only peer cannot have acknowledged anything without it.
/// A single member on a copy was not forced before, whatever marker came with the copy or was left next to it.
fn decide_spent(survey: &Survey, is_copy: bool) -> Start {
    match (survey.role, &survey.peers[..]) {
        (_, []) if is_copy => Start::Force,
        (Role::Voter, [(_, Answer::Silent)]) => Start::Force,
        _ => Start::IgnoreFlag,
    }
}

fn decide_unspent(survey: &Survey) -> Result<Start, Refusal> {
    let mut newest = survey.last_entry;
    let mut newest_peer = None;
    for (peer, answer) in &survey.peers {
        match *answer {
            Answer::Quorum => return Err(Refusal::PeersHaveQuorum { peer: peer.clone() }),
            Answer::LastEntry(entry) if !newest.is_up_to_date_with(entry) => {
                newest = entry;
                newest_peer = Some(peer.clone());
            }
            Answer::LastEntry(_) | Answer::Running | Answer::Silent => {}
        }
    }

    match newest_peer {
        Some(peer) => Err(Refusal::NewerPeer { peer }),
        None if survey.role == Role::Unlisted && !survey.peers.is_empty() => {
            Err(Refusal::NotMember)
        }
        None => Ok(Start::Force),
    }
}
