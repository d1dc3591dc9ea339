//! The unfinished tasks of an executor, so that it can drop all of them when it stops.
//!
//! A task that waits for another task usually owns its own waker, so nothing else would ever free it. That matters only to an
//! embedded member, whose process goes on.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::Waker;

#[derive(Default)]
pub(super) struct LiveTasks {
    wakers: RefCell<Vec<Option<Waker>>>,
    free_slots: RefCell<Vec<usize>>,
    cleanups: RefCell<Vec<Box<dyn FnOnce()>>>,
}

/// Keeps a task in [`LiveTasks`]. The task's future owns it.
pub(super) struct Registration {
    tasks: Rc<LiveTasks>,
    pub(super) slot: usize,
}

impl LiveTasks {
    /// Allocates the slot of a task that is about to be created.
    pub(super) fn register(self: &Rc<Self>) -> Registration {
        let free = self.free_slots.borrow_mut().pop();
        let slot = free.unwrap_or_else(|| {
            let mut wakers = self.wakers.borrow_mut();
            wakers.push(None);
            wakers.len() - 1
        });
        let tasks = Rc::clone(self);
        Registration { tasks, slot }
    }

    pub(super) fn set_waker(&self, slot: usize, waker: Waker) {
        self.wakers.borrow_mut()[slot] = Some(waker);
    }

    /// Schedules every task. Returns whether there are any.
    pub(super) fn wake_all(&self) -> bool {
        let wakers = self.wakers.borrow();
        wakers.iter().flatten().for_each(Waker::wake_by_ref);
        wakers.iter().any(Option::is_some)
    }

    /// Runs the functions that were passed to [`at_end`], in order. Returns whether there were any.
    pub(super) fn run_cleanups(&self) -> bool {
        let cleanups = self.cleanups.take();
        let has_any = !cleanups.is_empty();
        cleanups.into_iter().for_each(|cleanup| cleanup());
        has_any
    }
}

/// Runs `cleanup` after this reactor has dropped its tasks, to break a reference cycle that only a task would have broken. Does
/// nothing unless the member is embedded.
pub(crate) fn at_end(cleanup: impl FnOnce() + 'static) {
    if let Some(tasks) = &super::current().live_tasks {
        tasks.cleanups.borrow_mut().push(Box::new(cleanup));
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let waker = self.tasks.wakers.borrow_mut()[self.slot].take();
        self.tasks.free_slots.borrow_mut().push(self.slot);
        drop(waker);
    }
}
