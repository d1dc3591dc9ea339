//! A connection as long as it speaks HTTP/1, or has not said yet what it speaks.

use crate::transport::{Supervised, TransportStream};
use std::cell::Cell;
use std::net::Shutdown;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

pub(crate) struct Connection {
    pub(super) stream: Rc<TransportStream>,
    /// When it is cut off.
    deadline: Cell<Instant>,
    /// It waits for a request, so it can end at once when the server stops.
    pub(super) is_idle: Cell<bool>,
    pub(super) is_draining: Cell<bool>,
}

impl Connection {
    /// One that is cut off after `timeout`, unless it gets more time; whoever supervises it sees to that.
    pub(crate) fn new(stream: &Rc<TransportStream>, timeout: Duration) -> Rc<Self> {
        let connection = Connection {
            stream: Rc::clone(stream),
            deadline: Cell::new(Instant::now()),
            is_idle: Cell::new(true),
            is_draining: Cell::new(false),
        };
        connection.allow(timeout);
        Rc::new(connection)
    }

    /// For the list of what is supervised.
    pub(crate) fn supervised(this: &Rc<Self>) -> Weak<dyn Supervised> {
        Rc::downgrade(this) as Weak<dyn Supervised>
    }

    /// Sets the time after which the connection is cut off.
    pub(super) fn allow(&self, time: Duration) {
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
