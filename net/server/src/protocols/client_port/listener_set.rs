//! Distributing listeners and connections over the reactors.

use super::server::Server;
use crate::runtime::reactor::{self, Capacity, MailboxReceiver, client_reactors, mailbox};
use crate::runtime::transport::{Acceptor, Arrival, Placement, UrlListener};
use std::rc::Rc;
use std::sync::Mutex;

/// The total capacity of the queues of accepted connections, which is divided among the reactors. Each reactor's queue holds at
/// least [`MIN_ACCEPT_QUEUE_CAPACITY`].
const ACCEPT_QUEUE_CAPACITY: usize = 8192;
const MIN_ACCEPT_QUEUE_CAPACITY: usize = 512;

/// File descriptors reserved for purposes other than client connections, as in etcd.
const RESERVED_DESCRIPTORS: u64 = 150;

/// Each reactor also holds an epoll instance and an eventfd.
const DESCRIPTORS_PER_REACTOR: u64 = 2;

/// One in this many descriptors is reserved for WAL segments, which all stay open. With a limit of 65,536, that allows for 66 GiB.
const WAL_DESCRIPTOR_DIVISOR: u64 = 32;

/// The limit on client connections. They must never take the last descriptor, because a member stops if it cannot open a WAL segment.
fn max_connections(descriptors: u64, reactors: usize) -> usize {
    let reserved = RESERVED_DESCRIPTORS
        + DESCRIPTORS_PER_REACTOR * reactors as u64
        + descriptors / WAL_DESCRIPTOR_DIVISOR;
    usize::try_from(descriptors.saturating_sub(reserved).max(1)).unwrap_or(usize::MAX)
}

/// The client listeners and the reactors' queues of accepted connections. It is created before the reactors start, and each reactor
/// then takes its part.
#[derive(Debug)]
pub(crate) struct ListenerSet {
    parts: Mutex<Vec<Option<ReactorListeners>>>,
}

/// One reactor's part of a [`ListenerSet`].
#[derive(Debug, Default)]
pub(crate) struct ReactorListeners {
    arrivals: Option<MailboxReceiver<Arrival>>,
    listeners: Vec<(UrlListener, Placement)>,
}

impl ListenerSet {
    /// Prepares `listeners` for `reactors` reactors, in a process that may open `descriptors` files. The first reactor that serves
    /// clients accepts connections for all of them.
    pub(crate) fn new(
        listeners: Vec<UrlListener>,
        reactors: usize,
        descriptors: u64,
    ) -> ListenerSet {
        let serving = client_reactors(reactors);
        let mut parts: Vec<ReactorListeners> = Vec::new();
        parts.resize_with(reactors, ReactorListeners::default);
        let mut senders = Vec::new();
        for part in &mut parts[serving.clone()] {
            let (sender, receiver) = mailbox(Capacity {
                system: 1,
                client: (ACCEPT_QUEUE_CAPACITY / serving.len()).max(MIN_ACCEPT_QUEUE_CAPACITY),
            });
            part.arrivals = Some(receiver);
            senders.push(sender);
        }
        let mut placement = Placement::new(senders, max_connections(descriptors, reactors));
        // A lone client's write is fastest on the sequencer's reactor. Further clients would take time from all writes.
        if serving.contains(&reactor::SEQUENCER) && serving.len() > 2 {
            placement.spare_first();
        }
        let first = &mut parts[serving.start];
        first.listeners = listeners
            .into_iter()
            .map(|listener| (listener, placement.clone()))
            .collect();
        ListenerSet {
            parts: Mutex::new(parts.into_iter().map(Some).collect()),
        }
    }

    /// Takes a reactor's part. Later calls for the same reactor return `None`.
    pub(crate) fn take(&self, reactor: usize) -> Option<ReactorListeners> {
        // A panic cannot leave the list inconsistent, so poisoning is ignored.
        let mut parts = self
            .parts
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        parts.get_mut(reactor)?.take()
    }
}

/// The tasks that accept and serve connections on one reactor. Dropping this cancels them.
#[derive(Debug)]
pub(crate) struct ListenerTasks {
    tasks: Vec<reactor::Task<()>>,
}

impl ListenerTasks {
    /// Stops accepting connections and closes this reactor's listeners.
    pub(crate) async fn close(self) {
        for task in self.tasks {
            task.cancel().await;
        }
    }
}

impl ReactorListeners {
    /// Starts accepting and serving connections on the current reactor.
    pub(crate) fn start(self, server: &Rc<Server>) -> ListenerTasks {
        let mut tasks = Vec::new();
        for acceptor in Acceptor::for_listeners(self.listeners) {
            tasks.push(reactor::spawn(acceptor.run()));
        }
        if let Some(arrivals) = self.arrivals {
            tasks.push(reactor::spawn(Rc::clone(server).run(arrivals)));
        }
        ListenerTasks { tasks }
    }
}
