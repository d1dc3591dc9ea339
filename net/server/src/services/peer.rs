//! The member state behind the HTTP endpoints of the peer port.

use super::clients::RelayTarget;
use super::cluster::{Cluster, refusal};
use super::survey::Surveyor;
use super::{downgrade, health, maintenance};
use crate::protocols::endpoints::Versions;
use crate::protocols::grpc::Status;
use crate::protocols::survey::RelayedCall;
use crate::replica::peer::http::{PeerHash, PeerOutcome, PeerRefusal, PeerSource};
use crate::replica::sequencer::SequencerHandle;
use bytes::Bytes;
use reeve_engine::mvcc::State;
use reeve_import::origin::Origin;
use reeve_node::MemberRecord;
use reeve_raft::LogPoint;
use std::rc::Rc;

pub(crate) struct PeerService {
    cluster: Rc<Cluster>,
    surveyor: Rc<Surveyor>,
    relay: Rc<RelayTarget>,
}

impl PeerService {
    /// Uses the Cluster service of the same reactor.
    pub(crate) fn new(
        cluster: &Rc<Cluster>,
        surveyor: Rc<Surveyor>,
        relay: RelayTarget,
    ) -> Rc<Self> {
        Rc::new(PeerService {
            cluster: Rc::clone(cluster),
            surveyor,
            relay: Rc::new(relay),
        })
    }
}

impl PeerSource for PeerService {
    fn cluster(&self) -> u64 {
        self.cluster.handle().identity.cluster
    }

    fn versions(&self) -> Versions {
        health::versions(self.cluster.handle().published.is_version_settled())
    }

    fn report(&self) -> PeerOutcome<String> {
        let surveyor = Rc::clone(&self.surveyor);
        Box::pin(async move { surveyor.report().await.map_err(|status| refusal(&status)) })
    }

    fn call_clients(&self, member: u64, call: RelayedCall) -> PeerOutcome<Bytes> {
        let relay = Rc::clone(&self.relay);
        Box::pin(async move {
            relay
                .serve(member, call)
                .await
                .map_err(|status| PeerRefusal {
                    status: 412,
                    text: status.message.into_owned(),
                })
        })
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

    fn origin(&self) -> PeerOutcome<Option<Origin>> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            let origin = cluster.handle().read(|reader| Origin::load(&reader.view()));
            origin.await.map_err(|failure| refusal(&failure.into()))
        })
    }

    fn is_restored(&self) -> PeerOutcome<bool> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            let state = cluster.handle().read(|reader| State::load(&reader.view()));
            let state = state.await.map_err(|failure| refusal(&failure.into()))?;
            Ok(state.digest.since != 0)
        })
    }

    fn check_promotion(&self, id: u64) -> PeerOutcome<()> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            let checked = cluster.check_promotion(id).await;
            checked.map_err(|status| refusal(&status))
        })
    }

    fn promote(
        &self,
        id: u64,
        is_forwarded: bool,
        token: Option<String>,
    ) -> PeerOutcome<Vec<MemberRecord>> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            require_root(cluster.handle(), token.as_deref(), is_forwarded).await?;
            // Never forward twice: two members that each think the other is the leader would loop.
            let promoted = if is_forwarded {
                cluster.promote_as_leader(id).await
            } else {
                cluster.promote_anywhere(id).await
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
            match maintenance::hash_up_to(cluster.handle(), revision).await {
                Ok(hash) => Ok(PeerHash {
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.hash_revision,
                    revision: hash.revision,
                }),
                Err(status) => Err(PeerRefusal {
                    status: 400,
                    text: unprefixed_message(&status),
                }),
            }
        })
    }

    fn last_entry(&self) -> PeerOutcome<LogPoint> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            let entry = cluster.handle().last_entry().await;
            entry.map_err(|failure| refusal(&failure.into()))
        })
    }

    fn downgrade_enabled(&self) -> PeerOutcome<bool> {
        let cluster = Rc::clone(&self.cluster);
        Box::pin(async move {
            let handle = cluster.handle();
            let target = match handle.linearizable().await {
                Ok(()) => downgrade::target(handle).await,
                Err(failure) => Err(failure),
            };
            target
                .map(|target| target.is_some())
                .map_err(|failure| refusal(&failure.into()))
        })
    }
}

/// Fails unless auth is disabled or `token` is an administrator's, according to the cluster's current state.
async fn require_root(
    handle: &SequencerHandle,
    token: Option<&str>,
    is_forwarded: bool,
) -> Result<(), PeerRefusal> {
    let token = token.map(str::as_bytes);
    let check = async {
        // Use a linearizable read, because another member may have just issued the simple token.
        handle.linearizable().await?;
        handle
            .read(|reader| handle.access.root_refusal(&reader.view(), token))
            .await
    };
    let Some(denied) = check.await.map_err(|failure| refusal(&failure.into()))? else {
        return Ok(());
    };
    Err(PeerRefusal {
        // etcd responds with 500. A forwarding member would retry a 500 until it times out, so it gets a 412, which it passes on to
        // its client.
        status: if is_forwarded { 412 } else { 500 },
        text: Status::from(denied).message.into_owned(),
    })
}

/// etcd's internal error text, without the `etcdserver: ` prefix that clients see.
fn unprefixed_message(status: &Status) -> String {
    let text = status.message.strip_prefix("etcdserver: ");
    text.unwrap_or(&status.message).to_owned()
}
