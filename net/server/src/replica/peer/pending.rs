//! Limits the number of connections on the peer port that are not established peer links.

use crate::runtime::reactor::Signal;
use crate::runtime::transport::Socket;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::Shutdown;
use std::rc::Rc;

/// A bounded set of connections. When the set is full, the oldest connection is evicted, so that idle clients cannot keep members
/// from connecting.
#[derive(Debug)]
pub(super) struct PendingConnections {
    limit: usize,
    next: Cell<u64>,
    admitted: RefCell<BTreeMap<u64, Rc<PendingConnection>>>,
}

#[derive(Debug)]
struct PendingConnection {
    socket: Rc<Socket>,
    evicted: Signal,
}

/// A connection's entry in the set, which is removed on drop.
#[derive(Debug)]
pub(super) struct Admission {
    pending: Rc<PendingConnections>,
    number: u64,
    connection: Rc<PendingConnection>,
}

impl PendingConnections {
    /// Creates an empty set with this capacity.
    pub(super) fn new(limit: usize) -> Rc<Self> {
        Rc::new(PendingConnections {
            limit,
            next: Cell::new(0),
            admitted: RefCell::default(),
        })
    }

    /// Adds a connection, evicting the oldest if the set is full.
    pub(super) fn admit(self: &Rc<Self>, socket: &Rc<Socket>) -> Admission {
        let number = self.next.replace(self.next.get() + 1);
        let connection = Rc::new(PendingConnection {
            socket: Rc::clone(socket),
            evicted: Signal::default(),
        });
        let mut admitted = self.admitted.borrow_mut();
        admitted.insert(number, Rc::clone(&connection));
        if admitted.len() > self.limit
            && let Some((_, oldest)) = admitted.pop_first()
        {
            oldest.socket.shutdown(Shutdown::Both);
            oldest.evicted.raise();
        }
        Admission {
            pending: Rc::clone(self),
            number,
            connection,
        }
    }
}

impl Admission {
    /// Runs `work`, or returns `None` if the connection is evicted first. On eviction `work` is dropped immediately, which frees
    /// its resources for other connections.
    pub(super) async fn unless_evicted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        futures_lite::future::or(async { Some(work.await) }, async {
            self.connection.evicted.wait().await;
            None
        })
        .await
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.pending.admitted.borrow_mut().remove(&self.number);
    }
}
