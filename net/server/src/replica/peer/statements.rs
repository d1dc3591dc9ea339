//! Derives this member's standing and stated origin from its node, and checks the statements of its peers against them.

use super::data_loss::DataLoss;
use super::links::Links;
use super::origin::{
    JUMP_PENDING, MAY_HAVE_MISSED_JOINS, OriginMismatch, SENDER_NEVER_RAN, StatedOrigin,
};
use super::standing::{Encounter, Standing, judge};
use reeve_engine::disk::Disk;
use reeve_node::Node;
use reeve_raft::MemberId;

impl Links {
    /// States the origin of the node's log. Call it before sending the messages of a turn.
    pub(crate) fn state_origin_of(&self, node: &Node<impl Disk>) {
        let restored_index = node.state().digest.since;
        let (table, founders) = (node.member_records(), &self.options.founders);
        let is_as_founded = restored_index == 0
            && !founders.is_empty()
            && table.removed.is_empty()
            && table.members.keys().eq(founders);
        let standing = self.standing.get().with_log(node.origin(), is_as_founded);
        self.standing.set(standing);

        // A restore makes every member a voter, whereas the seed of a migration lists its peers as learners.
        let never_ran = restored_index != 0
            && node.consensus().last_point().index == restored_index
            && table.members.values().all(|member| !member.learner);
        let members = table.members.values();
        let started = members.filter(|member| !member.client_urls.is_empty());
        // Otherwise this member would make a restored one exit as removed.
        let removed = table.removed.iter().copied();
        // Two quorums of an even number of voters share two members, and one of them still has its disk. A member that grows its
        // cluster from one voter to two depends on that.
        let voters = node.consensus().configuration().voters().len();
        let may_have_missed_joins = self.is_returning.get() && voters > 1 && voters % 2 == 1;

        let flag = |flag, is_set| if is_set { flag } else { 0 };
        self.set_origin(
            node.origin(),
            flag(SENDER_NEVER_RAN, never_ran)
                | flag(JUMP_PENDING, node.is_jump_pending())
                | flag(MAY_HAVE_MISSED_JOINS, may_have_missed_joins),
            started.map(|member| member.id).chain(removed),
        );
    }

    /// Refuses restored peers until this member has received the data that was migrated from etcd.
    pub(crate) fn expect_migrated_data(&self) {
        self.standing.set(Standing::AwaitingMigration);
    }

    /// Refuses empty peers until [`Links::note_caught_up`], because they may have joined while this member was down.
    pub(crate) fn note_return(&self) {
        self.is_returning.set(true);
    }

    /// Records that this member has applied everything that was committed before it started.
    pub(crate) fn note_caught_up(&self) {
        self.is_returning.set(false);
    }

    pub(super) fn encounter(&self, peer: MemberId, stated: Option<StatedOrigin>) -> Encounter {
        Encounter {
            standing: self.standing.get(),
            own: self.origin.stated_to(peer),
            peer: stated,
            is_recipient: true,
        }
    }

    /// Checks the origin that `peer` has stated to `recipient`, and reports a loss of this member's data that it proves.
    pub(super) fn check_handshake(
        &self,
        peer: MemberId,
        recipient: MemberId,
        stated: Option<StatedOrigin>,
    ) -> Result<(), OriginMismatch> {
        // A rebuild gives a founder another ID. But a cluster with the ID of a sole founder can only have come from that founder.
        let is_recipient = recipient == self.local.member || self.options.founders.len() == 1;
        let encounter = Encounter {
            is_recipient,
            ..self.encounter(peer, stated)
        };
        judge(encounter).inspect_err(|mismatch| {
            if let Some(loss) = DataLoss::proven_by(mismatch, peer) {
                self.report_data_loss(loss);
            }
        })
    }
}
