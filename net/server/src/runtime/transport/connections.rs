//! The state that the connections of one reactor share: a read buffer, a queue of connections with pending output, and a timer for
//! their deadlines. Each connection's output is written once per turn (one iteration of the reactor's event loop).

use crate::runtime::reactor::{self, Signal};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

/// How often the deadlines of calls are checked.
const TICK: Duration = Duration::from_millis(100);

/// How often connection-level timeouts are checked. These are the only ticks while all connections are idle, and a reactor without
/// connections has none.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Size of the buffer that all reads of a reactor go through.
const READ_BYTES: usize = 64 * 1024;

/// A connection or handshake whose deadlines are checked by the reactor's timer task.
pub(crate) trait Supervised {
    /// Checks the deadlines. `sweep` is true about once a second, when connection-level timeouts should also be checked. Other
    /// ticks come only on request: see [`Connections::request_tick`].
    fn tick(&self, now: Instant, sweep: bool);
    /// The number of calls that keep a draining connection open. It is at least 1.
    fn open_calls(&self) -> usize {
        1
    }
    /// Stops accepting requests, and closes the connection when the requests in flight have finished.
    fn drain(&self);
    /// Closes immediately.
    fn close(&self);
}

/// A connection with output that waits for the end of the turn.
pub(crate) trait PendingOutput {
    /// Writes the output.
    fn write(&self);
}

pub(crate) struct Connections {
    /// All reads go through this buffer, so an idle connection needs none.
    pub(crate) read_buffer: RefCell<Vec<u8>>,
    /// The connections with new output. One task writes all of them at the end of the turn.
    unwritten: RefCell<Vec<Rc<dyn PendingOutput>>>,
    to_write: Signal,
    /// The connections that get the next tick even if it is not a sweep.
    awaiting_tick: RefCell<Vec<Weak<dyn Supervised>>>,
    /// Raised when a connection is registered or requests a tick.
    activity: Signal,
    supervised: RefCell<Vec<Weak<dyn Supervised>>>,
    is_draining: Cell<bool>,
}

impl std::fmt::Debug for Connections {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Connections")
            .field("count", &self.count())
            .finish_non_exhaustive()
    }
}

impl Connections {
    /// Creates the shared state, without connections.
    pub(crate) fn new() -> Rc<Self> {
        Rc::new(Connections {
            read_buffer: RefCell::new(vec![0; READ_BYTES]),
            unwritten: RefCell::default(),
            to_write: Signal::default(),
            awaiting_tick: RefCell::default(),
            activity: Signal::default(),
            supervised: RefCell::default(),
            is_draining: Cell::new(false),
        })
    }

    /// Spawns the timer task and the writer task on the current reactor.
    pub(crate) fn run(self: &Rc<Self>) {
        reactor::spawn(Rc::clone(self).run_ticks()).detach();
        reactor::spawn(Rc::clone(self).run_writes()).detach();
        // A queued connection refers back to this state.
        let this = Rc::clone(self);
        reactor::at_end(move || drop(this.unwritten.take()));
    }

    async fn run_ticks(self: Rc<Self>) {
        let mut next_sweep = Instant::now() + SWEEP_INTERVAL;
        loop {
            while self.supervised.borrow().is_empty() {
                self.activity.wait().await;
                next_sweep = Instant::now() + SWEEP_INTERVAL;
            }
            let until_sweep = next_sweep.saturating_duration_since(Instant::now());
            let next_tick = async {
                while self.awaiting_tick.borrow().is_empty() {
                    self.activity.wait().await;
                }
                reactor::sleep(TICK).await;
            };
            futures_lite::future::or(reactor::sleep_with_slack(until_sweep), next_tick).await;
            let sweep = Instant::now() >= next_sweep;
            if sweep {
                next_sweep = Instant::now() + SWEEP_INTERVAL;
            }
            self.tick(Instant::now(), sweep);
        }
    }

    fn tick(&self, now: Instant, sweep: bool) {
        let awaiting = self.awaiting_tick.take();
        if sweep {
            return self.for_all(|connection| connection.tick(now, true));
        }
        for connection in awaiting.iter().filter_map(Weak::upgrade) {
            connection.tick(now, false);
        }
    }

    /// Gives a registered connection the next tick. Idle connections request none, so they add no cost to the ticks of busy ones.
    pub(crate) fn request_tick(&self, connection: Weak<dyn Supervised>) {
        self.awaiting_tick.borrow_mut().push(connection);
        self.activity.raise();
    }

    async fn run_writes(self: Rc<Self>) {
        loop {
            self.to_write.wait().await;
            self.write_all();
        }
    }

    fn write_all(&self) {
        let mut batch = std::mem::take(&mut *self.unwritten.borrow_mut());
        for connection in batch.drain(..) {
            connection.write();
        }
        let mut queue = self.unwritten.borrow_mut();
        if queue.is_empty() {
            // Reuse the list's allocation.
            *queue = batch;
        }
    }

    /// Schedules a connection's write for the end of the turn.
    pub(crate) fn write_later(&self, connection: Rc<dyn PendingOutput>) {
        self.unwritten.borrow_mut().push(connection);
        self.to_write.raise();
    }

    /// Registers a connection for deadline checks until it is dropped.
    pub(crate) fn supervise(&self, connection: Weak<dyn Supervised>) {
        self.supervised.borrow_mut().push(connection);
        self.activity.raise();
    }

    /// Calls `visit` for each registered connection that still exists.
    fn for_all(&self, visit: impl Fn(&dyn Supervised)) {
        // Move the list out of its `RefCell`, because `visit` may register or drop other connections.
        let mut all = std::mem::take(&mut *self.supervised.borrow_mut());
        all.retain(|weak| {
            let alive = weak.upgrade();
            if let Some(connection) = &alive {
                visit(&**connection);
            }
            alive.is_some()
        });
        let mut list = self.supervised.borrow_mut();
        all.append(&mut list);
        *list = all;
    }

    /// The number of open connections.
    pub(crate) fn count(&self) -> usize {
        let all = self.supervised.borrow();
        all.iter().filter(|weak| weak.strong_count() > 0).count()
    }

    /// Whether the server is shutting down and serves no new connections.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// The total of [`Supervised::open_calls`].
    pub(crate) fn open_calls(&self) -> usize {
        let all = self.supervised.borrow();
        let open = all.iter().filter_map(Weak::upgrade);
        open.map(|connection| connection.open_calls()).sum()
    }

    /// Makes each connection close after its requests in flight.
    pub(crate) fn drain(&self) {
        self.is_draining.set(true);
        self.for_all(|connection| connection.drain());
    }

    /// Closes all connections immediately.
    pub(crate) fn close(&self) {
        self.for_all(|connection| connection.close());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct TickCount(Cell<u32>);

    impl Supervised for TickCount {
        fn tick(&self, _now: Instant, _sweep: bool) {
            self.0.set(self.0.get() + 1);
        }
        fn drain(&self) {}
        fn close(&self) {}
    }

    #[test]
    fn an_idle_connection_is_visited_only_by_sweeps() {
        let connections = Connections::new();
        let [busy, idle]: [Rc<TickCount>; 2] = Default::default();
        let weak = |count: &Rc<TickCount>| Rc::downgrade(count) as Weak<dyn Supervised>;
        connections.supervise(weak(&busy));
        connections.supervise(weak(&idle));

        for tick in 1..=10 {
            connections.request_tick(weak(&busy));
            connections.tick(Instant::now(), tick == 10);
        }
        connections.tick(Instant::now(), false);
        assert_eq!((busy.0.get(), idle.0.get()), (10, 1));
    }
}
