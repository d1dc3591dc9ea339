//! The state that all threads of one member share, and that other members in the same process must not see.
//!
//! Each thread belongs to one scope. An [embedded](crate::lifecycle::embed) member has its own, and all other threads belong to the scope of
//! the process. Declare a [`MemberLocal`] where a plain `static` would otherwise hold a member's state, and wrap the body of each
//! new thread in [`inherit`] or [`awaited`].

use reeve_platform::log::Sink;
use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The values of [`MemberLocal`]s, by the address of their `static`.
type Values = Mutex<BTreeMap<usize, Box<dyn Any + Send>>>;

static PROCESS_VALUES: Values = Mutex::new(BTreeMap::new());

thread_local! {
    /// `None` stands for the scope of the process.
    static CURRENT: RefCell<Option<Arc<Scope>>> = const { RefCell::new(None) };
}

/// The scope of an embedded member.
pub(crate) struct Scope {
    values: Values,
    log: Sink,
    /// The number of [`awaited`] threads that are running.
    threads: Mutex<usize>,
    thread_ended: Condvar,
}

impl Scope {
    pub(crate) fn new(log: Sink) -> Arc<Self> {
        Arc::new(Scope {
            values: Values::default(),
            log,
            threads: Mutex::new(0),
            thread_ended: Condvar::new(),
        })
    }

    /// Moves this thread into the scope, for the rest of its life.
    pub(crate) fn enter(self: &Arc<Self>) {
        self.log.attach();
        CURRENT.set(Some(Arc::clone(self)));
    }

    /// Drops all values and waits for the [`awaited`] threads. Returns how many still run after `timeout`.
    pub(crate) fn close(&self, timeout: Duration) -> usize {
        let values = std::mem::take(&mut *lock(&self.values));
        drop(values);
        let threads = lock(&self.threads);
        let ended = (self.thread_ended).wait_timeout_while(threads, timeout, |count| *count > 0);
        *ended.unwrap_or_else(PoisonError::into_inner).0
    }
}

fn current() -> Option<Arc<Scope>> {
    CURRENT.try_with(|scope| scope.borrow().clone()).ok()?
}

/// Whether this thread belongs to an embedded member, which must leave the state of the process alone.
pub(crate) fn is_embedded() -> bool {
    current().is_some()
}

/// Makes the body of a new thread run in the scope of the calling thread.
pub(crate) fn inherit<T>(body: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let scope = current();
    move || {
        scope.inspect(Scope::enter);
        body()
    }
}

/// Like [`inherit`], and the member counts as stopped only once the body has returned. This is for a thread that holds the member's
/// files or sockets, and that ends promptly when its owner is dropped.
pub(crate) fn awaited<T>(body: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let running = current().map(RunningThread::new);
    inherit(move || {
        let _running = running;
        body()
    })
}

/// Counts a thread in [`Scope::threads`] until it is dropped.
struct RunningThread(Arc<Scope>);

impl RunningThread {
    fn new(scope: Arc<Scope>) -> Self {
        *lock(&scope.threads) += 1;
        RunningThread(scope)
    }
}

impl Drop for RunningThread {
    fn drop(&mut self) {
        *lock(&self.0.threads) -= 1;
        self.0.thread_ended.notify_all();
    }
}

/// A `static` that has a separate value in each scope. An access takes a lock, so it does not belong on the path of a request.
pub(crate) struct MemberLocal<T> {
    /// Gives each `static` an address of its own.
    _byte: u8,
    _value: PhantomData<fn() -> T>,
}

impl<T: Default + Send + 'static> MemberLocal<T> {
    pub(crate) const fn new() -> Self {
        MemberLocal {
            _byte: 0,
            _value: PhantomData,
        }
    }

    /// Calls `access` with the value in this thread's scope. `access` must not use another `MemberLocal`, because all share a lock.
    pub(crate) fn with<R>(&'static self, access: impl FnOnce(&mut T) -> R) -> R {
        let scope = current();
        let values = scope.as_ref().map(|scope| &scope.values);
        let mut values = lock(values.unwrap_or(&PROCESS_VALUES));
        let entry = values.entry(std::ptr::from_ref(self).addr());
        match entry.or_insert_with(|| Box::<T>::default()).downcast_mut() {
            Some(value) => access(value),
            None => unreachable!("two statics have the same address"),
        }
    }

    /// A copy of the value in this thread's scope.
    pub(crate) fn get(&'static self) -> T
    where
        T: Clone,
    {
        self.with(|value| value.clone())
    }
}

/// Locks a mutex and ignores poisoning, since a panic cannot leave the data inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
