//! The wait between the start of a member's node and its first client.

use super::error::SetupError;
use super::node::StartKind;
use super::{Member, STOP_INTERVAL, revision};
use crate::lifecycle::bootstrap::{
    Rebuilt, force_new_cluster, publish, record_origin, request_promotion,
};
use crate::lifecycle::start::waiting;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor;
use crate::services::{Cluster, require_authentication};
use reeve_engine::auth::AuthState;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

impl Member {
    /// Waits until this reactor may serve clients. Only the first reactor that serves them proposes anything.
    pub(super) async fn until_ready(
        self: &Arc<Self>,
        handle: &Rc<SequencerHandle>,
        cluster: Rc<Cluster>,
        is_first: bool,
        start: StartKind,
    ) -> Result<(), SetupError> {
        if is_first {
            self.enter_cluster_forwarding(handle, cluster, start)
                .await?;
        } else {
            self.until_serving(handle).await?;
        }

        // A root password enables authentication here, so only afterwards is it known whether the cluster stays without it.
        require_authentication(handle, is_first)
            .await
            .map_err(SetupError::RootPassword)?;
        self.check_ignored_password(handle).await
    }

    /// Call this once the member has caught up: only then does it know whether the cluster has authentication.
    async fn check_ignored_password(&self, handle: &SequencerHandle) -> Result<(), SetupError> {
        let Err(ignored) = self.config.check_without_authentication() else {
            return Ok(());
        };
        match handle.read(|reader| AuthState::load(&reader.view())).await {
            Ok(state) if state.enabled => Ok(()),
            Ok(_) => Err(ignored.into()),
            Err(failure) => Err(SetupError::Failed(failure.to_string())),
        }
    }

    /// Enters the cluster. During a migration from etcd, clients are forwarded to other members in the meantime.
    async fn enter_cluster_forwarding(
        self: &Arc<Self>,
        handle: &Rc<SequencerHandle>,
        cluster: Rc<Cluster>,
        start: StartKind,
    ) -> Result<(), SetupError> {
        let entered = self.enter_cluster(handle, cluster, start);
        let Some(joining) = &self.joining else {
            return entered.await;
        };
        joining
            .forward_until(entered, &self.bootstrap, &self.credentials)
            .await
    }

    /// Waits until this member can serve, then publishes its attributes to the cluster. Only one reactor does this.
    async fn enter_cluster(
        self: &Arc<Self>,
        handle: &Rc<SequencerHandle>,
        cluster: Rc<Cluster>,
        start: StartKind,
    ) -> Result<(), SetupError> {
        let report = async { waiting::report(&self.published).await };
        futures_lite::future::or(self.until_serving(handle), report).await?;
        if start.is_unconfirmed {
            self.wait_for_former_peers().await?;
        }
        if start.is_copy {
            self.published.rollback.suspect(Instant::now());
        }
        revision::report(handle, start).await;

        // The flag is spent before any client can add a member, which a second forced start would remove again.
        if start.forces_new_cluster {
            let marked = force_new_cluster::markers::spend_flag(self.directory());
            marked.map_err(|error| SetupError::ForceMarker { error })?;
        }

        let member = Arc::clone(self);
        let own_cluster = Rc::clone(&cluster);
        let publication = async move {
            // A member can apply entries before its own fsync. If it lost them in a power cut after it had published, its peers
            // would take it for one that has lost its disk.
            let published = &member.published;
            while !published.has_durable_entry() && published.check_serving().is_ok() {
                reactor::sleep(STOP_INTERVAL).await;
            }

            publish(own_cluster.handle(), &member.config).await;
            if start.is_copy && member.published.check_serving().is_ok() {
                record_origin(member.directory());
            }
            if let Some(joining) = &member.joining {
                joining.promote(&own_cluster).await;
            }
        };
        if self.published.waits_for_space() {
            // The disk is full, so publish the attributes in the background instead of delaying startup.
            reactor::spawn(publication).detach();
        } else {
            publication.await;
        }

        if self.bootstrap.rebuilt == Some(Rebuilt::Voter) {
            reactor::spawn(request_promotion(Rc::clone(handle), cluster)).detach();
        }
        Ok(())
    }

    /// Waits until a linearizable read succeeds, which means that this member has joined and there is a leader. Also returns if the
    /// disk is too full to apply further entries; the member then serves the data that it has. In both cases, the revision of a
    /// restored cluster must have jumped.
    async fn until_serving(&self, handle: &SequencerHandle) -> Result<(), SetupError> {
        loop {
            let can_serve = handle.linearizable().await.is_ok() || self.published.waits_for_space();
            if let Some(error) = self.published.fatal_error() {
                return Err(error.into());
            }
            if can_serve && !self.published.is_jump_pending() {
                break;
            }
            reactor::sleep(STOP_INTERVAL).await;
        }
        Ok(())
    }
}
