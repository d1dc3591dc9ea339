//! Waiting for file descriptors with level-triggered epoll.
//!
//! A woken task usually reads all available data and then waits again, so its interest stays registered, which saves `epoll_ctl`
//! calls. The interest is removed when a later poll reports an event that no task waits for.

use super::remote::Remote;
use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use std::cell::RefCell;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The maximum number of events per `epoll_wait`.
const MAX_EVENTS: usize = 1024;

/// The epoll token of the eventfd that other threads use to wake the executor.
const WAKE_TOKEN: u64 = u64::MAX;

/// Events that wake both readers and writers, which then get the error from their next read or write.
const ERROR_EVENTS: EpollFlags = EpollFlags::EPOLLERR.union(EpollFlags::EPOLLHUP);

/// The direction that a task waits for.
#[derive(Clone, Copy)]
enum Readiness {
    Readable,
    Writable,
}

pub(super) struct Descriptors {
    epoll: Epoll,
    slots: RefCell<Slots>,
    events: RefCell<Vec<EpollEvent>>,
}

#[derive(Default)]
struct Slots {
    all: Vec<Slot>,
    free: Vec<usize>,
}

/// The state of one watched descriptor, or a vacant slot.
#[derive(Default)]
struct Slot {
    descriptor: Option<Rc<dyn AsFd>>,
    /// Incremented when the slot is freed, so that stale events do not reach its next descriptor.
    generation: u32,
    /// The events registered with epoll; `None` if the descriptor is not registered.
    interest: Option<EpollFlags>,
    readable: Waiters,
    writable: Waiters,
}

#[derive(Default)]
struct Waiters {
    wakers: Vec<Waker>,
    /// The number of times that the descriptor has become ready.
    ready_count: u64,
}

impl Slot {
    fn waiting(&mut self, readiness: Readiness) -> (&mut Waiters, EpollFlags) {
        match readiness {
            Readiness::Readable => (&mut self.readable, EpollFlags::EPOLLIN),
            Readiness::Writable => (&mut self.writable, EpollFlags::EPOLLOUT),
        }
    }

    /// Registers interest in `wanted`, or removes the descriptor from epoll if that is empty.
    fn set_interest(&mut self, epoll: &Epoll, index: usize, wanted: EpollFlags) -> io::Result<()> {
        let Some(descriptor) = &self.descriptor else {
            return Ok(());
        };
        let descriptor = descriptor.as_fd();
        let mut event = EpollEvent::new(wanted, data(index, self.generation));
        match self.interest {
            Some(interest) if interest == wanted => return Ok(()),
            // Remove the descriptor, because epoll reports errors and hangups even with an empty interest set.
            Some(_) if wanted.is_empty() => {
                self.interest = None;
                epoll.delete(descriptor)?;
                return Ok(());
            }
            Some(_) => epoll.modify(descriptor, &mut event)?,
            None if wanted.is_empty() => return Ok(()),
            None => epoll.add(descriptor, event)?,
        }
        self.interest = Some(wanted);
        Ok(())
    }

    /// Handles an epoll event, and moves the wakers of the affected tasks to `woken`.
    fn handle_event(
        &mut self,
        epoll: &Epoll,
        index: usize,
        reported: EpollFlags,
        woken: &mut Vec<Waker>,
    ) {
        let mut wanted = self.interest.unwrap_or(EpollFlags::empty());
        for readiness in [Readiness::Readable, Readiness::Writable] {
            let (waiting, flag) = self.waiting(readiness);
            if !reported.intersects(flag | ERROR_EVENTS) {
                continue;
            }
            if waiting.wakers.is_empty() {
                wanted.remove(flag);
            } else {
                waiting.ready_count += 1;
                woken.append(&mut waiting.wakers);
            }
        }
        // Fails only if the descriptor is not registered, and then it causes no events anyway.
        let _ = self.set_interest(epoll, index, wanted);
    }
}

fn data(index: usize, generation: u32) -> u64 {
    (u64::from(generation) << 32) | index as u64
}

impl Descriptors {
    pub(super) fn new(remote: &Remote) -> io::Result<Self> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let edge_triggered = EpollFlags::EPOLLIN | EpollFlags::EPOLLET;
        epoll.add(
            remote.event_fd(),
            EpollEvent::new(edge_triggered, WAKE_TOKEN),
        )?;
        Ok(Descriptors {
            epoll,
            slots: RefCell::default(),
            events: RefCell::new(vec![EpollEvent::empty(); MAX_EVENTS]),
        })
    }

    /// Wakes the tasks whose descriptors are ready. Blocks for up to `max_wait` if there are none; `None` means no limit.
    pub(super) fn poll_events(&self, max_wait: Option<Duration>) {
        let timeout = match max_wait {
            None => EpollTimeout::NONE,
            // Round up, because an early wakeup would be wasted.
            Some(max_wait) => {
                let milliseconds = max_wait.as_nanos().div_ceil(1_000_000);
                u16::try_from(milliseconds).unwrap_or(u16::MAX).into()
            }
        };
        let mut events = self.events.borrow_mut();
        let count = match self.epoll.wait(&mut events, timeout) {
            Ok(count) => count,
            Err(Errno::EINTR) => 0,
            Err(error) => unreachable!("epoll_wait failed despite valid arguments: {error}"),
        };
        if count == 0 {
            return;
        }
        let mut woken = Vec::new();
        {
            let mut slots = self.slots.borrow_mut();
            for event in events.iter().take(count) {
                let index = (event.data() & u64::from(u32::MAX)) as usize;
                if let Some(slot) = slots.all.get_mut(index)
                    && data(index, slot.generation) == event.data()
                {
                    slot.handle_event(&self.epoll, index, event.events(), &mut woken);
                }
            }
        }
        woken.into_iter().for_each(Waker::wake);
    }

    /// Ready if the descriptor has become ready since the count in `seen` was recorded. Otherwise registers the task's waker.
    fn poll(
        &self,
        index: usize,
        readiness: Readiness,
        seen: &mut Option<u64>,
        context: &Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.all.get_mut(index) else {
            unreachable!("a watched descriptor must have a slot")
        };
        let (waiting, flag) = slot.waiting(readiness);
        if *seen.get_or_insert(waiting.ready_count) != waiting.ready_count {
            return Poll::Ready(Ok(()));
        }
        let waker = context.waker();
        if !waiting.wakers.iter().any(|known| known.will_wake(waker)) {
            waiting.wakers.push(waker.clone());
        }
        let wanted = slot.interest.unwrap_or(EpollFlags::empty()) | flag;
        match slot.set_interest(&self.epoll, index, wanted) {
            Ok(()) => Poll::Pending,
            Err(error) => Poll::Ready(Err(error)),
        }
    }

    fn register(&self, descriptor: Rc<dyn AsFd>) -> usize {
        let mut slots = self.slots.borrow_mut();
        let index = slots.free.pop().unwrap_or_else(|| {
            slots.all.push(Slot::default());
            slots.all.len() - 1
        });
        if let Some(slot) = slots.all.get_mut(index) {
            slot.descriptor = Some(descriptor);
        }
        index
    }

    fn deregister(&self, index: usize) {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.all.get_mut(index) else {
            return;
        };
        // Closing is not enough: epoll keeps reporting events while a duplicate of the descriptor is open.
        let _ = slot.set_interest(&self.epoll, index, EpollFlags::empty());
        let empty = Slot {
            generation: slot.generation.wrapping_add(1),
            ..Slot::default()
        };
        let before = std::mem::replace(slot, empty);
        slots.free.push(index);
        drop(slots);
        // Dropping a waker may drop tasks that deregister their own descriptors, so the borrow must end first.
        drop(before);
    }

    /// The number of descriptors registered with epoll.
    #[cfg(test)]
    pub(super) fn registered_count(&self) -> usize {
        let slots = self.slots.borrow();
        slots
            .all
            .iter()
            .filter(|slot| slot.interest.is_some())
            .count()
    }

    pub(super) fn take_all(&self) -> Vec<Waker> {
        let mut slots = self.slots.borrow_mut();
        let mut all = Vec::new();
        for slot in &mut slots.all {
            all.append(&mut slot.readable.wakers);
            all.append(&mut slot.writable.wakers);
        }
        all
    }
}

/// A descriptor that tasks of this thread can wait for. It must be in non-blocking mode.
pub(crate) struct Watched<T> {
    descriptor: Rc<T>,
    slot: usize,
    descriptors: Rc<Descriptors>,
}

impl<T: AsFd + 'static> Watched<T> {
    pub(crate) fn new(descriptor: T) -> Self {
        let (descriptor, descriptors) = (
            Rc::new(descriptor),
            Rc::clone(&super::current().descriptors),
        );
        Watched {
            slot: descriptors.register(Rc::clone(&descriptor) as Rc<dyn AsFd>),
            descriptor,
            descriptors,
        }
    }
}

impl<T> Watched<T> {
    pub(crate) fn get_ref(&self) -> &T {
        &self.descriptor
    }

    /// Stops watching the descriptor and returns it, unless the executor still refers to it.
    pub(crate) fn into_inner(self) -> Option<T> {
        let descriptor = Rc::clone(&self.descriptor);
        drop(self);
        Rc::into_inner(descriptor)
    }

    /// Waits until the descriptor is readable.
    pub(crate) fn readable(&self) -> impl Future<Output = io::Result<()>> {
        self.ready(Readiness::Readable)
    }

    /// Waits until the descriptor is writable.
    pub(crate) fn writable(&self) -> impl Future<Output = io::Result<()>> {
        self.ready(Readiness::Writable)
    }

    fn ready(&self, readiness: Readiness) -> impl Future<Output = io::Result<()>> {
        let mut seen = None;
        poll_fn(move |context| {
            // Simulated sockets have their own readiness, so a simulated process waits here only for its disk.
            if let Some(host) = crate::runtime::simulation::host() {
                return host.poll_disk(context).map(Ok);
            }
            let descriptors = &self.descriptors;
            descriptors.poll(self.slot, readiness, &mut seen, context)
        })
    }
}

impl<T> Drop for Watched<T> {
    fn drop(&mut self) {
        self.descriptors.deregister(self.slot);
    }
}

impl<T: fmt::Debug> fmt::Debug for Watched<T> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("Watched").field(self.get_ref()).finish()
    }
}
