//! What the HTTP paths of the peer port answer.

use super::cluster::{Cluster, refusal};
use super::survey::Surveyor;
use super::{downgrade, health, maintenance};
use crate::endpoints::Versions;
use crate::grpc::Status;
use crate::peer::http::{PeerHash, PeerOutcome, PeerRefusal, PeerSource};
use reeve_node::MemberRecord;
use std::rc::Rc;

pub(crate) struct PeerService {
    cluster: Rc<Cluster>,
    surveyor: Rc<Surveyor>,
}

impl PeerService {
    /// On top of the service of the same reactor.
    pub(crate) fn new(cluster: &Rc<Cluster>, surveyor: Rc<Surveyor>) -> Rc<Self> {
        Rc::new(PeerService {
            cluster: Rc::clone(cluster),
            surveyor,
        })
    }
}

impl PeerSource for PeerService {
    fn cluster(&self) -> u64 {
        self.cluster.gate().identity.cluster
    }

    fn versions(&self) -> Versions {
        health::versions(self.cluster.gate().published.is_version_settled())
    }

    fn report(&self) -> PeerOutcome<String> {
        let surveyor = Rc::clone(&self.surveyor);
        Box::pin(async move { surveyor.report().await.map_err(|status| refusal(&status)) })
    }

    fn members(&self) -> PeerOutcome<Vec<MemberRecord>> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            cluster
                .records()
                .await
                .map_err(|failure| refusal(&failure.into()))
        })
    }

    fn promote(&self, id: u64, is_forwarded: bool) -> PeerOutcome<Vec<MemberRecord>> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            // Two members that each believe the other to lead must not send it to and fro.
            let promoted = match is_forwarded {
                true => cluster.promote_here(id).await,
                false => cluster.promote_anywhere(id).await,
            };
            promoted.map_err(|status| refusal(&status))?;
            cluster
                .records()
                .await
                .map_err(|failure| refusal(&failure.into()))
        })
    }

    fn hash(&self, revision: i64) -> PeerOutcome<PeerHash> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            match maintenance::hash_up_to(cluster.gate(), revision).await {
                Ok(hash) => Ok(PeerHash {
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.hash_revision,
                    revision: hash.revision,
                }),
                Err(status) => Err(PeerRefusal {
                    status: 400,
                    text: inner(&status),
                }),
            }
        })
    }

    fn downgrade_enabled(&self) -> PeerOutcome<bool> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            let gate = cluster.gate();
            let target = match gate.linearizable().await {
                Ok(()) => downgrade::target(gate).await,
                Err(failure) => Err(failure),
            };
            target
                .map(|target| target.is_some())
                .map_err(|failure| refusal(&failure.into()))
        })
    }
}

/// The text as etcd knows it inside, without what it puts before it towards clients.
fn inner(status: &Status) -> String {
    let text = status.message.strip_prefix("etcdserver: ");
    text.unwrap_or(&status.message).to_owned()
}
