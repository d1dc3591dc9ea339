//! Waiting for descriptors.
//!
//! The kernel is asked to tell of a descriptor as long as it is ready, and a task that has been woken usually reads all there is
//! and waits again: so what was asked for stays, and costs no further call. If the next look tells of something that nobody
//! waits for, the kernel is asked not to.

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

/// What one look can tell of.
const MAX_EVENTS: usize = 1024;

/// The data of the events of the bell.
const WAKE_TOKEN: u64 = u64::MAX;

/// What ends every wait: the one who waits finds out by reading or writing.
const ERROR_EVENTS: EpollFlags = EpollFlags::EPOLLERR.union(EpollFlags::EPOLLHUP);

/// What is waited for.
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

/// A descriptor that may be waited for, or room for one.
#[derive(Default)]
struct Slot {
    descriptor: Option<Rc<dyn AsFd>>,
    /// Counts the descriptors that were here, so that nobody is told of another one.
    generation: u32,
    /// What the kernel tells of; `None` if it does not know the descriptor.
    interest: Option<EpollFlags>,
    readable: Waiting,
    writable: Waiting,
}

#[derive(Default)]
struct Waiting {
    wakers: Vec<Waker>,
    /// How often it has become ready.
    times: u64,
}

impl Slot {
    fn waiting(&mut self, readiness: Readiness) -> (&mut Waiting, EpollFlags) {
        match readiness {
            Readiness::Readable => (&mut self.readable, EpollFlags::EPOLLIN),
            Readiness::Writable => (&mut self.writable, EpollFlags::EPOLLOUT),
        }
    }

    /// Has the kernel tell of this from now on; of nothing if it is empty.
    fn set_interest(&mut self, epoll: &Epoll, index: usize, wanted: EpollFlags) -> io::Result<()> {
        let Some(descriptor) = &self.descriptor else {
            return Ok(());
        };
        let descriptor = descriptor.as_fd();
        let mut event = EpollEvent::new(wanted, data(index, self.generation));
        match self.interest {
            Some(interest) if interest == wanted => return Ok(()),
            // Even when asked for nothing, the kernel would go on to tell of errors.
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

    /// Takes in what the kernel tells of; who is to be woken goes into `woken`.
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
                waiting.times += 1;
                woken.append(&mut waiting.wakers);
            }
        }
        // Fails only if the descriptor is unknown to it, and then it is silent anyway.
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

    /// Wakes those whose descriptors are ready. Waits for so long if none is; `None` is for ever.
    pub(super) fn poll_events(&self, max_wait: Option<Duration>) {
        let timeout = match max_wait {
            None => EpollTimeout::NONE,
            // Rounded up: to wake too early would be in vain.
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

    /// Whether it has become ready since `seen`, the number of times that it was before; if not, the task is woken when it is.
    fn poll(
        &self,
        index: usize,
        readiness: Readiness,
        seen: &mut Option<u64>,
        context: &Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.all.get_mut(index) else {
            unreachable!("a slot exists while its descriptor is watched")
        };
        let (waiting, flag) = slot.waiting(readiness);
        if *seen.get_or_insert(waiting.times) != waiting.times {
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
        // It may live on as a copy, of which nobody here wants to hear.
        let _ = slot.set_interest(&self.epoll, index, EpollFlags::empty());
        let empty = Slot {
            generation: slot.generation.wrapping_add(1),
            ..Slot::default()
        };
        let before = std::mem::replace(slot, empty);
        slots.free.push(index);
        drop(slots);
        // To free a task may free others, which watch descriptors, too.
        drop(before);
    }

    /// Descriptors of which the kernel tells.
    #[cfg(test)]
    pub(super) fn known(&self) -> usize {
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

/// A descriptor that tasks of this thread can wait for. It has to be in non-blocking mode.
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

    /// Waits until a read has something to say.
    pub(crate) fn readable(&self) -> impl Future<Output = io::Result<()>> {
        self.ready(Readiness::Readable)
    }

    /// Waits until a write has room.
    pub(crate) fn writable(&self) -> impl Future<Output = io::Result<()>> {
        self.ready(Readiness::Writable)
    }

    fn ready(&self, readiness: Readiness) -> impl Future<Output = io::Result<()>> {
        let mut seen = None;
        poll_fn(move |context| {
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
