//! Accepts the standby server's connections, and determines whether each one uses TLS.

use crate::runtime::reactor::{
    self, Capacity, MailboxReceiver, MailboxSender, Priority, Task, mailbox,
};
use crate::runtime::transport::{Acceptor, Arrival, Placement, Socket, UrlListener};
use futures_lite::FutureExt as _;
use std::time::Duration;

/// On a port that serves both TLS and plaintext, a client must send its first byte within this time.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(120);

/// The queue of new connections.
pub(super) struct Arrivals {
    receiver: MailboxReceiver<Arrival>,
    /// Queues a connection again once its first byte has arrived.
    sender: MailboxSender<Arrival>,
    /// The tasks that wait for a first byte. Dropping them closes their connections.
    detections: Vec<Task<()>>,
}

impl Arrivals {
    /// Accepts up to `limit` concurrent connections, for as long as the tasks that this adds to `tasks` exist.
    pub(super) fn accept(
        listeners: Vec<UrlListener>,
        limit: usize,
        tasks: &mut Vec<Task<()>>,
    ) -> Self {
        let (sender, receiver) = mailbox(Capacity {
            system: 1,
            client: limit,
        });
        let placement = Placement::new(vec![sender.clone()], limit);
        let listeners = listeners
            .into_iter()
            .map(|listener| (listener, placement.clone()));
        let acceptors = Acceptor::for_listeners(listeners.collect());
        tasks.extend(acceptors.map(|acceptor| reactor::spawn(acceptor.run())));
        Self {
            receiver,
            sender,
            detections: Vec::new(),
        }
    }

    /// Takes up to `limit` connections, and passes on those for which `is_secure` is known.
    pub(super) fn drain(&mut self, limit: usize, mut serve: impl FnMut(Arrival)) {
        self.detections.retain(|task| !task.is_finished());
        self.receiver.drain(limit, |_, arrival| {
            if arrival.detects_tls {
                let detection = detect_tls(arrival, self.sender.clone());
                self.detections.push(reactor::spawn(
                    detection.or(reactor::sleep(FIRST_BYTE_TIMEOUT)),
                ));
            } else {
                serve(arrival);
            }
        });
    }

    /// Waits until a connection is queued.
    pub(super) async fn ready(&mut self) {
        self.receiver.ready().await;
    }
}

async fn detect_tls(arrival: Arrival, queue: MailboxSender<Arrival>) {
    let socket = Socket::new(arrival.stream);
    let is_secure = socket.starts_with_tls().await;
    if let Some(stream) = socket.into_stream() {
        let arrival = Arrival {
            stream,
            is_secure,
            detects_tls: false,
            ..arrival
        };
        // The mailbox's capacity is the connection limit, so this fails only after the server has stopped.
        let _ = queue.send(Priority::Client, arrival);
    }
}
