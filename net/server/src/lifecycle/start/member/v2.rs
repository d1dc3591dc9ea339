//! Connects the v2 API to a reactor.

use super::Member;
use crate::lifecycle::start::launch::ReactorSetup;
use crate::protocols::v2::V2Api;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::client_reactors;
use reeve_v2::MemberStatus;
use std::rc::Rc;
use std::sync::Arc;

impl Member {
    /// The v2 API of a reactor, with `--enable-v2`.
    pub(super) fn v2_api(
        &self,
        setup: &ReactorSetup,
        handle: &Rc<SequencerHandle>,
    ) -> Option<V2Api> {
        let (handle, published) = (Rc::clone(handle), Arc::clone(&handle.published));
        let space = move || {
            let quota = published.quota_bytes();
            (quota != 0).then(|| (published.used_bytes(), quota))
        };
        Some(V2Api {
            service: self.v2.clone()?,
            status: Rc::new(move || status(&handle)),
            space: Rc::new(space),
            expires_keys: setup.index == client_reactors(setup.count).start,
        })
    }
}

fn status(handle: &SequencerHandle) -> MemberStatus {
    let published = &handle.published;
    let auth = published.auth();
    MemberStatus {
        cluster: handle.identity.cluster,
        member: handle.identity.member,
        leader: published.leader(),
        leader_since: published.elected_at(),
        term: published.term(),
        commit_index: published.committed(),
        auth_revision: auth.enabled.then_some(auth.revision),
    }
}
