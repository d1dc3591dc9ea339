//! Moments in the life of a member, to which a fault can be timed.

use reeve_sim_interpose::outside;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

/// Something that a member has just done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// It has granted a vote.
    Vote,
    /// It has become the leader.
    Election,
    /// It has submitted a write to its WAL.
    WalWrite,
    /// It has submitted a write to a page file.
    PageWrite,
    /// It has asked to rename a received snapshot to its page file.
    Installation,
}

struct Trap {
    moment: Moment,
    only: Option<usize>,
    reached_by: Cell<Option<usize>>,
    waker: Cell<Option<Waker>>,
}

thread_local! {
    static TRAPS: RefCell<Vec<Weak<Trap>>> = const { RefCell::new(Vec::new()) };
}

/// Reports that a machine has reached `moment`. Those who wait for it run as soon as the reactor's turn has ended.
pub(super) fn reach(moment: Moment, machine: usize) {
    let keeps_waiting = |trap: Rc<Trap>| {
        if trap.moment != moment || trap.only.is_some_and(|only| only != machine) {
            return true;
        }
        trap.reached_by.set(Some(machine));
        trap.waker.take().into_iter().for_each(Waker::wake);
        false
    };
    outside(|| {
        TRAPS.with_borrow_mut(|traps| {
            traps.retain(|trap| trap.upgrade().is_some_and(keeps_waiting))
        });
    });
}

/// Waits until any machine, or `only` this one, reaches `moment`. Returns its number.
pub(crate) async fn next(moment: Moment, only: Option<usize>) -> usize {
    let trap = Rc::new(Trap {
        moment,
        only,
        reached_by: Cell::default(),
        waker: Cell::default(),
    });
    TRAPS.with_borrow_mut(|traps| traps.push(Rc::downgrade(&trap)));
    poll_fn(|context| {
        trap.waker.set(Some(context.waker().clone()));
        trap.reached_by.get().map_or(Poll::Pending, Poll::Ready)
    })
    .await
}
