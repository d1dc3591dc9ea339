//! Connects the v2 API to a reactor.

use super::Member;
use crate::reactor::client_reactors;
use crate::sequencer::Gate;
use crate::v2::V2Api;
use reeve_v2::MemberStatus;
use std::rc::Rc;

impl Member {
    /// The v2 API of the reactor with this index, with `--enable-v2`.
    pub(super) fn v2_api(&self, index: usize, gate: &Rc<Gate>) -> Option<V2Api> {
        let gate = Rc::clone(gate);
        Some(V2Api {
            service: self.v2.clone()?,
            status: Rc::new(move || status(&gate)),
            expires_keys: index == client_reactors(self.to_reactors.len()).start,
        })
    }
}

fn status(gate: &Gate) -> MemberStatus {
    let published = &gate.published;
    let auth = published.auth();
    MemberStatus {
        cluster: gate.identity.cluster,
        member: gate.identity.member,
        leader: published.leader(),
        leader_since: published.elected_at(),
        term: published.term(),
        commit_index: published.committed(),
        auth_revision: auth.enabled.then_some(auth.revision),
    }
}
