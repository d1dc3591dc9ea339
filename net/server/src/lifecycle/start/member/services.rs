//! Creates the services of one reactor.

use super::handover::NodeAccess;
use super::{Member, random};
use crate::lifecycle::start::launch::{ReactorSetup, Service};
use crate::protocols::console::Console;
use crate::protocols::endpoints::HttpOptions;
use crate::replica::peer::http::PeerSource;
use crate::replica::sequencer::SequencerHandle;
use crate::replica::store_reader::StoreReader;
use crate::runtime::reactor;
use crate::services::{
    Clients, Cluster, ClusterOptions, Hub, LeaseIds, PeerService, RelayTarget, Surveyor,
    run_watches, serve, spawn_delivery,
};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Counts a reactor in [`Member::serving`] until it is dropped, which also happens if the rest of its setup fails.
struct ServingReactor(Arc<Member>);

impl Drop for ServingReactor {
    fn drop(&mut self) {
        self.0.serving.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The parts of a reactor that is ready to serve.
pub(super) struct ReactorServices {
    pub(super) service: Service,
    pub(super) handle: Rc<SequencerHandle>,
    /// Handles HTTP requests on the peer port.
    pub(super) peer: Rc<dyn PeerSource>,
    pub(super) cluster: Rc<Cluster>,
}

impl Member {
    /// Creates one reactor's services. `sequencer` is the sequencer's task, if this reactor runs it.
    pub(super) fn serve(
        self: &Arc<Self>,
        setup: &ReactorSetup,
        access: NodeAccess,
        sequencer: Option<reactor::Detached<()>>,
    ) -> ReactorServices {
        let handle = Rc::new(SequencerHandle::new(
            setup.index,
            self.identity,
            self.settings,
            Arc::clone(&self.published),
            access.events,
            StoreReader::new(access.reader, access.pager),
            access.replacements,
            access.to_sequencer,
            Arc::clone(&self.authentication),
        ));

        let on_read = self.config.api.watch_progress_on_read;
        let hub = Hub::new(Rc::clone(&handle), self.progress_interval(), on_read);
        spawn_delivery(&handle, access.from_sequencer, &hub);
        reactor::spawn(run_watches(Rc::clone(&hub))).detach();

        let cluster = Cluster::new(
            &handle,
            ClusterOptions::new(&self.config, &self.credentials),
        );
        let clients = Clients::start(&handle, &hub, self.config.logging.log_level);
        let relay = RelayTarget::new(&clients, &self.config, &self.credentials);
        let lease_ids = LeaseIds::new(random());
        let (router, mut endpoints) = serve(&handle, &hub, &cluster, &clients, lease_ids);
        endpoints.options = HttpOptions::new(&self.config);
        endpoints.v2 = self.v2_api(setup, &handle);
        let surveyor = Surveyor::new(&cluster, &self.config, &self.credentials);
        endpoints.console = Console::new(&self.config, Rc::clone(&surveyor));

        crate::metrics::record_features(&self.config.member.feature_gates);
        if self.config.monitoring.metrics == "extensive" {
            crate::metrics::enable_latency_histograms();
        }

        // The sequencer runs until no reactor is counted as serving, so this one must leave the count before it waits.
        let serving = ServingReactor(Arc::clone(self));
        let finish = async move {
            drop(serving);
            if let Some(sequencer) = sequencer {
                sequencer.await;
            }
        };
        let service = Service {
            router,
            endpoints,
            ready: true,
            finish: Box::pin(finish),
        };
        ReactorServices {
            service,
            handle,
            peer: PeerService::new(&cluster, surveyor, relay),
            cluster,
        }
    }

    fn progress_interval(&self) -> Duration {
        let interval = self.config.api.watch_progress_notify_interval;
        if interval.is_zero() {
            Duration::from_secs(600)
        } else {
            interval.max(Duration::from_millis(100))
        }
    }
}
