//! The task that runs the node, and its links to the other members.

use super::{Member, random};
use crate::config::{Config, REEVE_VERSION};
use crate::log::Shown;
use crate::metrics::TimedDisk;
use crate::peer::{HttpHandler, LinkOptions, Links, PeerPort};
use crate::reactor::{self, Names, StopSignal};
use crate::sequencer::{Pager, Sequencer, Wiring, report_own_removal};
use crate::services::tell_slow_entry;
use crate::start::launch::{STOP_DAMAGED, STOP_FAILED, STOP_REMOVED};
use crate::storage::{FatalError, fence};
use reeve_node::{Node, NodeError};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

/// Bytes of a frame between members, about: far above what is grouped, so that members with different limits of requests
/// understand each other.
const LINK_FRAME_BYTES: usize = 64 << 20;

/// The version of what this build writes to logs and pages.
const STORED_FORMAT: u32 = 1;

impl Member {
    /// Links to the other members, and the peer port. Both run on this reactor.
    fn start_links(&self, http: HttpHandler) -> (Rc<Links>, PeerPort) {
        let local = reeve_peer::Local {
            cluster: self.identity.cluster,
            member: self.identity.member,
            process: random(),
            format: STORED_FORMAT,
            release: REEVE_VERSION.to_owned(),
        };
        let options = LinkOptions {
            frame_bytes: LINK_FRAME_BYTES.saturating_add(self.settings.request_bytes),
            seed: random(),
            credentials: Arc::clone(&self.credentials),
            names: Names::default(),
            local_address: local_address(&self.config),
        };
        let links = Links::new(local, options, self.published.activity.clone());
        let listeners = self.peer_listeners.lock();
        let listeners = std::mem::take(&mut *listeners.unwrap_or_else(PoisonError::into_inner));
        let port = PeerPort::start(listeners, &links, http);
        (links, port)
    }

    /// Starts the sequencer as a task; the future ends when it has sealed the log.
    pub(super) fn run_sequencer(
        self: &Arc<Self>,
        mut node: Node<TimedDisk>,
        pager: Pager,
        http: HttpHandler,
        stop: StopSignal,
    ) -> Result<reactor::Detached<()>, String> {
        if self.config.initial_election_tick_advance && node.members().voters().len() != 1 {
            // The first election comes early: nobody leads when a cluster starts, and where somebody does, the others
            // keep to their leader when they are asked.
            for _ in 1..self.node_options().election_ticks {
                node.tick();
            }
        }
        let (links, port) = self.start_links(http);
        let submissions = self
            .submissions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let submissions = submissions.ok_or("the sequencer runs already")?;
        let tick = Duration::from_millis(self.config.heartbeat_interval);
        let wiring = Wiring {
            submissions,
            reactors: self.to_reactors.clone(),
            published: Arc::clone(&self.published),
            events: Arc::clone(&self.events),
            pager,
            replacements: Arc::clone(&self.replacements),
            links,
            authentication: Arc::clone(&self.authentication),
            tick,
            patience: self.settings.patience,
            election: self.settings.election,
            tell_slow_entry: {
                let limit = self.settings.slow_apply;
                Box::new(move |took, command| tell_slow_entry(limit, took, command))
            },
            known_members: self.bootstrap.peers.clone(),
        };
        let sequencer = Sequencer::new(node, wiring);
        let sequencer = sequencer.map_err(|error| format!("cannot watch the disk: {error}"))?;
        let member = Arc::clone(self);
        let task = async move {
            let leaving = || stop.reason().is_some();
            let ended = || member.serving.load(Ordering::Acquire) == 0;
            let on_removal = || {
                report_own_removal(member.identity.member);
                member.published.stop();
                stop.raise(STOP_REMOVED);
            };
            if let Err(error) = sequencer.run(leaving, ended, on_removal).await {
                member.fence_if_differing(&error);
                let reason = member.record_failure(&FatalError::of_node(&error, &member.pages));
                crate::fatal!("the member cannot go on", "error" => reason.clone());
                let end = if member.needs_repair() {
                    STOP_DAMAGED
                } else {
                    STOP_FAILED
                };
                member.published.fail(reason);
                stop.raise(end);
            }
            drop(port);
        };
        Ok(reactor::spawn(task).detach())
    }

    /// A member that differs from the others must not serve again with its data.
    fn fence_if_differing(&self, error: &NodeError) {
        if !matches!(error, NodeError::Differs { .. }) {
            return;
        }
        if let Err(failure) = fence::mark(self.directory(), &error.to_string()) {
            // It will be found to differ again.
            crate::error!("cannot mark the data directory", "error" => Shown(failure));
        }
    }
}

/// The address from which other members are dialled, if it matters: the first under which they know this one that says something.
fn local_address(config: &Config) -> Option<IpAddr> {
    let urls = config.initial_advertise_peer_urls.iter();
    let mut addresses = urls.filter_map(|url| url.host.parse::<IpAddr>().ok());
    addresses
        .find(|address| !address.is_loopback() && !address.is_unspecified())
        .filter(|_| config.feature_gates.set_member_local_address())
}
