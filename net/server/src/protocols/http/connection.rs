//! The state of a connection that uses HTTP/1, or whose protocol is not known yet.

use crate::runtime::client_load::Carrier;
use crate::runtime::transport::{Supervised, TransportStream};
use std::cell::Cell;
use std::net::Shutdown;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

pub(crate) struct Connection {
    pub(super) stream: Rc<TransportStream>,
    /// When the connection times out.
    deadline: Cell<Instant>,
    /// The connection is waiting for a request, so it can be closed immediately at shutdown.
    pub(super) is_idle: Cell<bool>,
    pub(super) is_draining: Cell<bool>,
}

impl Connection {
    /// Creates a connection that the reactor's timer task closes after `timeout`, unless the deadline is extended.
    pub(crate) fn new(stream: &Rc<TransportStream>, timeout: Duration) -> Rc<Self> {
        let connection = Connection {
            stream: Rc::clone(stream),
            deadline: Cell::new(Instant::now()),
            is_idle: Cell::new(true),
            is_draining: Cell::new(false),
        };
        connection.set_timeout(timeout);
        Rc::new(connection)
    }

    /// A handle for the reactor's deadline checks.
    pub(crate) fn supervised(this: &Rc<Self>) -> Weak<dyn Supervised> {
        Rc::downgrade(this) as Weak<dyn Supervised>
    }

    /// Sets the deadline to `time` from now.
    pub(super) fn set_timeout(&self, time: Duration) {
        let now = Instant::now();
        self.deadline.set(now.checked_add(time).unwrap_or(now));
    }
}

impl Supervised for Connection {
    fn tick(&self, now: Instant, sweep: bool) {
        if sweep && now >= self.deadline.get() {
            self.close();
        }
    }

    fn drain(&self) {
        self.is_draining.set(true);
        if self.is_idle.get() {
            self.close();
        }
    }

    fn close(&self) {
        self.stream.shutdown(Shutdown::Both);
    }
}

impl Carrier for Connection {
    fn disconnect(&self) {
        self.close();
    }
}
