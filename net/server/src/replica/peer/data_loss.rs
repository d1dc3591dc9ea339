//! Evidence that this member or its cluster has lost data. Either way, the member must stop and leave its files as they are.

use super::origin::{OriginMismatch, Side};
use crate::replica::storage::REBUILD;
use reeve_raft::{Body, Entry, LogPoint, MemberId, Message, Raft};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DataLoss {
    #[error(
        "this member has already been bootstrapped or was removed, as member {witness:x} reports, but its data is missing, including \
         its votes and acknowledged entries. {REBUILD}"
    )]
    Own { witness: MemberId },
    #[error(
        "this member has already been bootstrapped, as member {witness:x} reports, but has lost that data and founded an empty \
         cluster from its flags. Its files are kept. To rejoin, move its data directory and any --wal-dir away, list the other \
         members in --initial-cluster, and run `reeve rebuild`; if they have no quorum, start one of them with \
         --force-new-cluster, and add this member again"
    )]
    Refounded { witness: MemberId },
    #[error(
        "member {witness:x} of a running cluster expects a member with data at this peer URL, so this member does not serve the empty \
         cluster that it has founded from its flags. To join that cluster, move the data directory and any --wal-dir away, list its \
         members in --initial-cluster, and run `reeve rebuild`"
    )]
    Expected { witness: MemberId },
    #[error(
        "the leader {leader:x} lacks entry {index}, which this member has committed. Another member has probably lost its data, or \
         was started from an older copy. This member may have the only copy of acknowledged writes, so it does not repair itself. \
         To keep its data, stop the others and start it with --force-new-cluster. To keep theirs, run `reeve rebuild`"
    )]
    Cluster { leader: MemberId, index: u64 },
}

impl DataLoss {
    /// The loss of this member's data, if a refused handshake with `witness` proves it.
    pub(super) fn proven_by(mismatch: &OriginMismatch, witness: MemberId) -> Option<Self> {
        match mismatch {
            OriginMismatch::Emptied(Side::ThisMember) => Some(DataLoss::Own { witness }),
            OriginMismatch::Refounded => Some(DataLoss::Refounded { witness }),
            _ => None,
        }
    }

    /// Detects that the leader that has sent `message` has replaced a committed entry. Raft would acknowledge that entry unseen,
    /// and the corruption check would then blame this member.
    pub(crate) fn shown_by(message: &Message, raft: &Raft) -> Option<Self> {
        // A deposed leader may have entries that were never committed.
        if message.term < raft.term() {
            return None;
        }

        let is_committed = |point: &LogPoint| point.index <= raft.commit_index();
        let point = match &message.body {
            Body::Append {
                previous, entries, ..
            } => {
                let points = std::iter::once(*previous).chain(entries.iter().map(Entry::point));
                points.take_while(is_committed).last()
            }
            // A read index is always an entry of the leader's own term. Every start asks for one, whereas a probe may have no entries.
            Body::ReadIndexResponse { index, .. } => {
                let (index, term) = (*index, message.term);
                Some(LogPoint { index, term }).filter(is_committed)
            }
            _ => None,
        }?;

        (raft.term_at(point.index)? != point.term).then_some(DataLoss::Cluster {
            leader: message.from,
            index: point.index,
        })
    }
}
