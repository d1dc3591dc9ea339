//! Starts a member on a simulated host.

use super::Member;
use super::node::{Recovered, StartKind};
use crate::config::Config;
use crate::lifecycle::bootstrap::Bootstrap;
use crate::lifecycle::start::launch::{SimulatedProcess, reactor_count};
use crate::metrics::TimedDisk;
use crate::replica::sequencer::Pager;
use crate::replica::storage::{DataDirectory, FatalError};
use crate::runtime::simulation::{AnyDisk, Host};
use crate::runtime::tls::Credentials;
use reeve_engine::wal::Identity;
use reeve_node::Node;
use std::rc::Rc;
use std::sync::Arc;

impl Member {
    /// Creates a process on `host` that runs the member of `bootstrap`.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn simulate(
        host: Rc<dyn Host>,
        config: &Config,
        bootstrap: Bootstrap,
    ) -> Result<SimulatedProcess, String> {
        SimulatedProcess::launch(host, config, |peer_listeners| {
            let member = Member::new(
                config.clone(),
                &DataDirectory::simulated(),
                bootstrap,
                reactor_count(config),
                peer_listeners,
                Credentials::for_peers(config)?,
            )?;
            Ok(move |setup| Arc::clone(&member).set_up(setup))
        })
    }

    /// Like [`Member::start_node`], without the steps that use the real file system, threads or blocking requests to peers.
    pub(super) fn start_simulated_node(&self, host: &dyn Host) -> Result<Recovered, FatalError> {
        let identity = Identity {
            cluster_id: self.identity.cluster,
            member_id: self.identity.member,
        };
        let mut options = self.node_options();
        let storage = host.open_storage(identity, &mut options)?;
        let store = &storage.store.store;
        let pager = Pager::start(store.space(), 0).map_err(|error| error.to_string())?;
        let disk = TimedDisk::new(AnyDisk::Simulated(storage.disk));
        let started = Node::start(
            options,
            disk,
            storage.log,
            storage.store,
            storage.page_files,
        );
        let mut started =
            started.map_err(|error| FatalError::of_node(&error, &self.files.pages()))?;
        let response_limit = crate::runtime::budget::budget().write_response_limit();
        started.node.limit_responses(response_limit);
        started.node.follow_load(self.config.log_retention());
        if self.config.feature_gates.lease_checkpoint() {
            // The simulated leases last only seconds.
            started.node.set_lease_checkpoint_precision(1000);
        }
        host.store_opened(started.node.reader());
        Ok(Recovered {
            started,
            pager,
            kind: StartKind::default(),
        })
    }
}
