//! Runs several reactors on one thread for as long as one thread is enough.
//!
//! A write passes from its connection's reactor to the sequencer's and back, and each step would wake a thread. So a reactor with
//! little to do (a guest) lends its whole executor to the first reactor (the host), and its own thread waits. The host runs each
//! turn of the guest as one of its tasks. Connections, streams and timers stay with their reactor, and clients notice nothing.
//! [`load`](super::load) decides when a loan begins and ends.
//!
//! # No lost wakeups
//! Three things can give a guest work, and each wakes the host's task: an event in its epoll instance, which is registered in the
//! host's; its next timer, for which the task has a timer of its own; and a wakeup from another thread, which [`Remote`] passes on.
//! All three are states, not edges. A thread that gets the executor begins with a turn, which finds whatever has happened before.
//!
//! [`Remote`]: super::remote::Remote
#![allow(unsafe_code)]

use super::descriptors::Watched;
use super::load::{Backoff, HandoverRate, LoadMeter, SpareTime, TERM};
use super::timers::Alarm;
use super::{CURRENT, EXECUTOR_ID, Local, TIME_SLICE, Task, current, spawn};
use crate::runtime::allocator;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

/// The part that a reactor has in sharing a thread.
pub(in crate::runtime::reactor) enum Role {
    Host(Host),
    Guest(Guest),
}

impl Role {
    /// The roles of `count` reactors. The first one is the host.
    pub(in crate::runtime::reactor) fn for_reactors(count: usize) -> Vec<Role> {
        let spare = Arc::<SpareTime>::default();
        let seats: Vec<Arc<Seat>> = (1..count).map(|_| Arc::default()).collect();
        let guest = |seat: &Arc<Seat>| {
            Role::Guest(Guest {
                seat: Arc::clone(seat),
                spare: Arc::clone(&spare),
                meter: LoadMeter::new(Instant::now()),
                handovers: HandoverRate::new(Instant::now()),
                backoff: Backoff::new(Instant::now()),
                trim_requests: 0,
            })
        };

        let mut roles: Vec<Role> = seats.iter().map(guest).collect();
        roles.insert(0, Role::Host(Host::new(seats, spare)));
        roles
    }

    /// The role of an executor that shares no thread.
    pub(super) fn alone() -> Role {
        Role::Host(Host::new(Vec::new(), Arc::default()))
    }

    /// Spawns the tasks that run the guests, if this is the host.
    pub(super) fn start(&self) -> Vec<Task<()>> {
        match self {
            Role::Host(host) => host.seats.iter().cloned().map(serve).map(spawn).collect(),
            Role::Guest(_) => Vec::new(),
        }
    }

    /// Accounts for a turn on the reactor's own thread. If that begins a loan, this returns when the loan has ended.
    pub(super) fn end_turn(&mut self, local: &Rc<Local>, began: Instant) {
        match self {
            Role::Host(host) => host.end_turn(began),
            Role::Guest(guest) => guest.end_turn(local, began),
        }
    }
}

/// The reactor whose thread runs the guests.
pub(in crate::runtime::reactor) struct Host {
    seats: Vec<Arc<Seat>>,
    spare: Arc<SpareTime>,
    meter: LoadMeter,
}

impl Host {
    fn new(seats: Vec<Arc<Seat>>, spare: Arc<SpareTime>) -> Self {
        Host {
            seats,
            spare,
            meter: LoadMeter::new(Instant::now()),
        }
    }

    fn end_turn(&mut self, began: Instant) {
        let Some(load) = self.meter.record(began..Instant::now()) else {
            return;
        };
        self.spare.publish(load);
        if load.is_too_high() {
            self.end_loans();
        }
    }

    fn end_loans(&self) {
        for seat in &self.seats {
            seat.end_loan(seat.lock());
        }
    }
}

impl Drop for Host {
    /// A loan that begins after this gets no turn, so it ends with its first term.
    fn drop(&mut self) {
        self.end_loans();
    }
}

/// A reactor that can lend its executor to the host.
pub(in crate::runtime::reactor) struct Guest {
    seat: Arc<Seat>,
    spare: Arc<SpareTime>,
    meter: LoadMeter,
    handovers: HandoverRate,
    backoff: Backoff,
    /// The requests to trim the heap that this thread has seen.
    trim_requests: u64,
}

impl Guest {
    fn end_turn(&mut self, local: &Rc<Local>, began: Instant) {
        let now = Instant::now();
        let Some(load) = self.meter.record(began..now) else {
            return;
        };

        let is_worthwhile = self.handovers.record(local.handovers.take(), now);
        if is_worthwhile && local.may_sleep() && self.backoff.is_over(now) && self.spare.take(load)
        {
            self.lend(local);
            let ended = Instant::now();
            self.backoff.record_loan(now..ended);
            self.meter = LoadMeter::new(ended);
        }
    }

    /// Lends the executor, and blocks until the loan has ended.
    fn lend(&mut self, local: &Rc<Local>) {
        let seat = &*self.seat;
        let Some(task) = seat.task.get() else {
            return;
        };
        local.remote.set_host_task(Some(task.clone()));
        *seat.lock() = Some(Loan(Rc::clone(local)));
        task.wake_by_ref();

        // From here on, `local` may be used only under the seat's lock.
        for terms in 1_u64.. {
            let is_lent = |loan: &mut Option<Loan>| loan.is_some();
            let waited = seat.ended.wait_timeout_while(seat.lock(), TERM, is_lent);
            let loan = waited.unwrap_or_else(PoisonError::into_inner).0;
            // If the handovers have become rare, either the writes have stopped or the host's thread is blocked.
            if loan.is_none() || !(self.handovers).record(local.handovers.take(), Instant::now()) {
                seat.end_loan(loan);
                break;
            }
            drop(loan);

            // Only this thread can trim its heap, and the tasks that would do so run on another one.
            allocator::trim_heap_if_requested(&mut self.trim_requests);
            if terms.is_power_of_two() {
                allocator::trim_heap();
            }
        }

        local.remote.set_host_task(None);
    }
}

/// Where a guest leaves its executor for the host.
#[derive(Default)]
struct Seat {
    /// The host holds this lock for each turn of the guest, so a loan can end only between turns.
    loan: Mutex<Option<Loan>>,
    ended: Condvar,
    /// Wakes the host's task for this guest.
    task: OnceLock<Waker>,
}

/// An executor that is lent, with all its tasks.
struct Loan(Rc<Local>);

// SAFETY: the executor and its tasks are not `Send`, because they share `Rc`s and cells with each other. They move together here:
// - One thread at a time uses them. While the seat holds a loan, both threads do so only under its lock, and the guest's thread
//   stays in `Guest::lend`. The lock orders all accesses. A waker on any other thread only queues its task in `Remote`.
// - They share nothing of that kind with the thread or with another reactor. A reactor starts from a `Send` closure, so only a
//   thread-local variable could give it such a value. `CURRENT` is exchanged for each turn, and no other one hands out an `Rc` or
//   a borrow that outlives a poll. `sharing_test` has the list of those that were checked.
// - No task depends on the identity of its thread, as one would that held a lock guard across an `await`.
unsafe impl Send for Loan {}

impl Seat {
    /// Ignores poisoning: after a panic in a turn, the guest's thread must get its executor back in order to stop.
    fn lock(&self) -> MutexGuard<'_, Option<Loan>> {
        self.loan.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the executor to its own thread, if it is lent.
    fn end_loan(&self, mut loan: MutexGuard<'_, Option<Loan>>) {
        if loan.take().is_none() {
            return;
        }
        drop(loan);
        self.ended.notify_one();
        // The host's task must stop waiting for the guest's events.
        self.task.get().into_iter().for_each(Waker::wake_by_ref);
    }
}

/// The host's task for one guest. Each poll runs one turn of the guest, if it is lent.
async fn serve(seat: Arc<Seat>) {
    let mut waits = None;
    poll_fn(|context| {
        seat.task.get_or_init(|| context.waker().clone());
        let loan = seat.lock();
        let Some(Loan(guest)) = &*loan else {
            waits = None;
            return Poll::Pending;
        };

        let waits = waits.get_or_insert_with(|| Waits::new(guest));
        // The registration fails if the kernel is short of memory or of epoll watches. The guest needs neither on its own thread.
        if !waits.run_turn(guest, context).unwrap_or(false) {
            seat.end_loan(loan);
        }
        Poll::Pending
    })
    .await
}

/// What the host waits for on behalf of a guest.
struct Waits {
    epoll: Watched<GuestEpoll>,
    seen_events: Option<u64>,
    alarm: Alarm,
}

struct GuestEpoll(Arc<nix::sys::epoll::Epoll>);

impl AsFd for GuestEpoll {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.0.as_fd()
    }
}

impl Waits {
    fn new(guest: &Local) -> Self {
        Waits {
            epoll: Watched::new(GuestEpoll(guest.descriptors.epoll())),
            seen_events: None,
            alarm: Alarm::default(),
        }
    }

    /// Runs a turn of the guest within the host's time slice. Returns false if the guest needs its own thread: the slice was too
    /// short, or it has bulk or background work, such as a large list or a TLS handshake.
    fn run_turn(&mut self, guest: &Rc<Local>, context: &mut Context<'_>) -> io::Result<bool> {
        let host = current();
        let (slice_start, now) = (host.slice_start.get(), Instant::now());
        if now.saturating_duration_since(slice_start) >= TIME_SLICE {
            return Ok(false);
        }

        let has_events = self.epoll.take_readable(&mut self.seen_events, context)?;
        let visit = Visit::begin(guest);
        guest.run_as_guest(has_events, now);
        drop(visit);
        // The tasks that the guest has woken, above all the sequencer, then run without another poll for events.
        host.take_woken();

        self.alarm.set(guest.timers.wake_at(), context);
        Ok(guest.may_sleep() && now.elapsed() < TIME_SLICE)
    }
}

/// Makes a guest the current executor of the host's thread, until it is dropped.
struct Visit {
    host: Option<Rc<Local>>,
    host_id: u64,
}

impl Visit {
    fn begin(guest: &Rc<Local>) -> Self {
        Visit {
            host: CURRENT.replace(Some(Rc::clone(guest))),
            host_id: EXECUTOR_ID.replace(guest.remote.number()),
        }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        CURRENT.set(self.host.take());
        EXECUTOR_ID.set(self.host_id);
    }
}
