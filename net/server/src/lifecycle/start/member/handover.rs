//! What is passed between threads once during a start: the peer listeners to the sequencer's reactor, and from there each reactor's
//! access to the running node.

use super::node::StartKind;
use crate::replica::events::EventRing;
use crate::replica::pager::Pager;
use crate::replica::published::Published;
use crate::replica::sequencer::{Submission, ToReactor};
use crate::replica::storage::FatalError;
use crate::replica::store_reader::StoreReplacements;
use crate::runtime::reactor::{self, MailboxReceiver, MailboxSender};
use crate::runtime::transport::UrlListener;
use reeve_engine::btree::Reader;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How often a reactor checks whether the node has started.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// One reactor's access to the running node.
pub(super) struct NodeAccess {
    pub(super) reader: Reader,
    pub(super) pager: Pager,
    pub(super) events: Arc<EventRing>,
    pub(super) replacements: Arc<StoreReplacements>,
    pub(super) to_sequencer: MailboxSender<Submission>,
    pub(super) from_sequencer: MailboxReceiver<ToReactor>,
    pub(super) start: StartKind,
}

pub(super) struct Handover {
    peer_listeners: Mutex<Vec<UrlListener>>,
    /// By reactor index. Each reactor removes its own, so that no reader keeps the old store open after a snapshot has replaced it.
    accesses: Mutex<BTreeMap<usize, NodeAccess>>,
}

impl Handover {
    pub(super) fn new(peer_listeners: Vec<UrlListener>) -> Self {
        Handover {
            peer_listeners: Mutex::new(peer_listeners),
            accesses: Mutex::default(),
        }
    }

    pub(super) fn take_peer_listeners(&self) -> Vec<UrlListener> {
        std::mem::take(&mut *lock(&self.peer_listeners))
    }

    /// Lets the reactors continue. `accesses` is in the order of their indexes.
    pub(super) fn node_has_started(&self, accesses: Vec<NodeAccess>) {
        lock(&self.accesses).extend(accesses.into_iter().enumerate());
    }

    /// Waits until the node has started or has failed.
    pub(super) async fn take_access(
        &self,
        index: usize,
        published: &Published,
    ) -> Result<NodeAccess, FatalError> {
        loop {
            if let Some(access) = lock(&self.accesses).remove(&index) {
                return Ok(access);
            }
            if let Some(error) = published.fatal_error() {
                return Err(error);
            }
            reactor::sleep(POLL_INTERVAL).await;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
