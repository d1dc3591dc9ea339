//! What the connections of one reactor share: a buffer to read into, one write for each of them and turn, and somebody who
//! looks at their deadlines.

use crate::reactor::{self, Signal};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

/// How often deadlines of calls are looked at.
const TICK: Duration = Duration::from_millis(100);

/// Ticks between looks at whole connections.
const TICKS_PER_SWEEP: u32 = 10;

/// Size of the buffer that all reads of a reactor go through.
const READ_BYTES: usize = 64 * 1024;

/// Something with deadlines, looked at on every tick from outside its own tasks: a connection, or its beginning.
pub(crate) trait Supervised {
    /// A tick; `sweep` once a second or so.
    fn tick(&self, now: Instant, sweep: bool);
    /// No further request is taken; it ends when those that run have ended.
    fn drain(&self);
    /// It ends now.
    fn close(&self);
}

/// A connection with output that waits for the end of the turn.
pub(crate) trait Unwritten {
    /// Writes it.
    fn write(&self);
}

pub(crate) struct Connections {
    /// All reads go through this buffer, so an idle connection needs none.
    pub(crate) read_buffer: RefCell<Vec<u8>>,
    /// Whoever makes output puts its connection here; one task writes for all of them at the end of the turn.
    unwritten: RefCell<Vec<Rc<dyn Unwritten>>>,
    to_write: Signal,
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
    /// None yet.
    pub(crate) fn new() -> Rc<Self> {
        Rc::new(Connections {
            read_buffer: RefCell::new(vec![0; READ_BYTES]),
            unwritten: RefCell::default(),
            to_write: Signal::default(),
            supervised: RefCell::default(),
            is_draining: Cell::new(false),
        })
    }

    /// Begins to look at deadlines and to write, on the executor of this thread, for ever.
    pub(crate) fn run(self: &Rc<Self>) {
        reactor::spawn(Rc::clone(self).run_ticks()).detach();
        reactor::spawn(Rc::clone(self).run_writes()).detach();
    }

    async fn run_ticks(self: Rc<Self>) {
        let mut ticks = 0_u32;
        loop {
            reactor::sleep(TICK).await;
            ticks = ticks.wrapping_add(1);
            let sweep = ticks.is_multiple_of(TICKS_PER_SWEEP);
            self.for_all(|connection| connection.tick(Instant::now(), sweep));
        }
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
            // Keeps the memory of the list.
            *queue = batch;
        }
    }

    /// Has a connection write at the end of the turn.
    pub(crate) fn write_later(&self, connection: Rc<dyn Unwritten>) {
        self.unwritten.borrow_mut().push(connection);
        self.to_write.raise();
    }

    /// Takes in something with deadlines; it leaves by being dropped.
    pub(crate) fn supervise(&self, connection: Weak<dyn Supervised>) {
        self.supervised.borrow_mut().push(connection);
    }

    /// Calls `visit` for everything with deadlines that still exists.
    fn for_all(&self, visit: impl Fn(&dyn Supervised)) {
        // Taken out, as a visit may take in or drop others.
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

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        let all = self.supervised.borrow();
        all.iter().filter(|weak| weak.strong_count() > 0).count()
    }

    /// Whether the server is about to stop, so that no new ones are served.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Tells every client to go elsewhere, waits up to `grace` for the requests that run, then ends the rest.
    pub(crate) async fn stop(&self, grace: Duration) {
        self.is_draining.set(true);
        self.for_all(|connection| connection.drain());
        let end = Instant::now() + grace;
        while self.count() > 0 && Instant::now() < end {
            reactor::sleep(Duration::from_millis(10)).await;
        }
        self.for_all(|connection| connection.close());
        // Lets the tasks of the connections see it and close their sockets.
        reactor::sleep(Duration::from_millis(10)).await;
    }
}
