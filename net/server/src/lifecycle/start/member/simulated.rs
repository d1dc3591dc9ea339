//! Starts a member on a simulated host.

use super::Member;
use super::node::{Recovered, StartKind};
use crate::config::Config;
use crate::lifecycle::bootstrap::Bootstrap;
use crate::lifecycle::start::launch::{SimulatedProcess, reactor_count};
use crate::metrics::TimedDisk;
use crate::replica::pager::Pager;
use crate::replica::storage::{DataDirectory, FatalError};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::simulation::{AnyDisk, Host};
use crate::runtime::tls::Credentials;
use reeve_engine::jump::Jump;
use reeve_engine::wal::Identity;
use reeve_node::{Node, force_with_jump};
use std::rc::Rc;
use std::sync::Arc;

impl SimulatedProcess {
    /// Creates a process on `host` that runs the member of `bootstrap`.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn start(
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
            Ok(move |setup| Arc::clone(&member).set_up_reactor(setup))
        })
    }
}

impl Member {
    /// Like [`Member::start_node`], without the steps that use the real file system, threads or blocking requests to peers.
    pub(super) fn start_simulated_node(&self, host: &dyn Host) -> Result<Recovered, FatalError> {
        let identity = Identity {
            cluster_id: self.identity.cluster,
            member_id: self.identity.member,
        };
        let mut options = self.node_options();
        let mut storage = host.open_storage(identity, &mut options)?;
        let store = &storage.store.store;
        let pager = Pager::start(store.space(), 0).map_err(|error| error.to_string())?;
        let mut disk = TimedDisk::new(AnyDisk::Simulated(storage.disk));
        let failure = |error| FatalError::of_node(&error, &self.files.pages());

        if options.force_new_cluster {
            let wal = &mut storage.log.wal;
            if is_planted(Bug::JumpByFixedAmount) && self.config.recovery.bump_amount.is_none() {
                force_with_jump(Jump::By(1_000_000_000), wal, store, &mut disk).map_err(failure)?;
            }
            self.record_jump(false, wal, store, &mut disk)
                .map_err(failure)?;
        }

        if let Some(precision_ms) = host.lease_checkpoint_precision_ms() {
            options.lease_checkpoints.precision_ms = precision_ms;
        }
        let started = Node::start(
            options,
            disk,
            storage.log,
            storage.store,
            storage.page_files,
        );
        let mut started = started.map_err(failure)?;
        let response_limit = crate::runtime::budget::budget().write_response_limit();
        started.node.limit_responses(response_limit);
        host.store_opened(started.node.reader());
        Ok(Recovered {
            started,
            pager,
            kind: StartKind::default(),
        })
    }
}
