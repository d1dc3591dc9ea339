//! The reactors (one executor thread per core) and the mailboxes between them.
//!
//! Reactor 0 runs the sequencer, the task that drives Raft, writes the WAL and applies entries. With [`DEDICATED_FROM`] or more
//! reactors, reactor 0 does nothing else. With three it also serves one client connection, and with fewer its share of all.

mod cores;
mod executor;
mod interruptible;
mod mailbox;
mod names;
mod panics;
mod signal;
mod signals;
mod stop;

pub(crate) use cores::available_cores;
#[cfg(feature = "simulation")]
pub(crate) use executor::SimulatedExecutor;
pub(crate) use executor::at_end;
pub use executor::sleep;
pub(crate) use executor::sleep_with_slack;
pub(crate) use executor::{
    Background, Watched, is_overdue, spawn_blocking, with_time_slice, yield_to_requests,
};
pub(crate) use executor::{Detached, Task, spawn, yield_if_needed, yield_now};
pub(crate) use interruptible::run_interruptible;
pub(crate) use mailbox::{Capacity, Full, MailboxReceiver, MailboxSender, Priority, mailbox};
pub(crate) use names::{NameResolver, Requester};
pub use panics::end_with_reactors;
pub(crate) use signal::{Signal, Waiters};
pub use signals::end_by_signal;
pub(crate) use signals::stop_signal;
pub use stop::Stop;
pub(crate) use stop::StopSignal;

use executor::Executor;
use panics::REACTOR_THREAD;
use std::future::Future;
use std::io;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};

/// Index of the reactor that runs the sequencer.
pub const SEQUENCER: usize = 0;

/// With this many reactors or more, the sequencer has a dedicated one.
pub(crate) const DEDICATED_FROM: usize = 4;

/// Blocking threads of the sequencer's reactor, mainly for reading certificate files. DNS lookups can block indefinitely, so they
/// use their own threads ([`NameResolver`]).
const SEQUENCER_BLOCKING_THREADS: usize = 4;

/// A reactor failed to start, or panicked.
#[derive(Debug, thiserror::Error)]
#[error("reactor {} of {count}: {reason}", index + 1)]
pub(crate) struct ReactorError {
    /// The index of the reactor.
    pub(crate) index: usize,
    /// The total number of reactors.
    pub(crate) count: usize,
    /// The cause.
    pub(crate) reason: String,
}

/// The running reactors of the process.
#[derive(Debug)]
pub(crate) struct Reactors {
    threads: Vec<JoinHandle<io::Result<()>>>,
}

impl Reactors {
    /// Starts `count` executors. Each runs the future that `body` returns for its index, until that future completes.
    ///
    /// `body` is called on the executor's thread. The threads are not pinned to cores, because other processes may be busy on any
    /// of them.
    pub(crate) fn start<B, F>(count: usize, body: B) -> Result<Reactors, ReactorError>
    where
        B: Fn(usize) -> F + Clone + Send + 'static,
        F: Future<Output = ()> + 'static,
    {
        assert!(count > 0, "there must be at least one reactor");
        let (mut threads, mut begins) = (Vec::new(), Vec::new());
        for index in 0..count {
            let body = body.clone();
            let (begun, begin) = mpsc::sync_channel(1);
            let thread = Builder::new().name(REACTOR_THREAD.to_owned());
            let run = move || {
                let executor = Executor::new(blocking_threads(index))?;
                let _ = begun.send(());
                executor.run(async move { body(index).await });
                Ok(())
            };
            let thread = thread.spawn(crate::runtime::scope::awaited(run));
            threads.push(thread.map_err(|error| failed(index, count, &error))?);
            begins.push(begin);
        }
        // Wait until each executor exists. Otherwise a thread that fails to create one would exit silently, and the other reactors
        // would wait for it forever.
        for (index, begin) in begins.into_iter().enumerate() {
            if begin.recv().is_err() {
                let error = join_thread(threads.swap_remove(index)).err();
                let error = error.unwrap_or_else(|| io::Error::other("the thread exited"));
                return Err(failed(index, count, &error));
            }
        }
        Ok(Reactors { threads })
    }

    /// Waits until all reactors have exited.
    pub(crate) fn join(self) -> Result<(), ReactorError> {
        let (mut outcome, count) = (Ok(()), self.threads.len());
        for (index, thread) in self.threads.into_iter().enumerate() {
            if let Err(error) = join_thread(thread) {
                outcome = outcome.and(Err(failed(index, count, &error)));
            }
        }
        outcome
    }
}

fn blocking_threads(index: usize) -> usize {
    match index {
        SEQUENCER => SEQUENCER_BLOCKING_THREADS,
        _ => 1,
    }
}

/// Joins a thread and converts a panic into an error.
fn join_thread(thread: JoinHandle<io::Result<()>>) -> io::Result<()> {
    thread.join().unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
        let message = message.unwrap_or("no message");
        Err(io::Error::other(format!("the thread panicked: {message}")))
    })
}

fn failed(index: usize, count: usize, error: &io::Error) -> ReactorError {
    ReactorError {
        index,
        count,
        reason: error.to_string(),
    }
}

/// The indexes of the reactors that serve client connections, out of `count` reactors.
pub(crate) fn client_reactors(count: usize) -> std::ops::Range<usize> {
    if count >= DEDICATED_FROM {
        SEQUENCER + 1..count
    } else {
        0..count
    }
}

/// Runs a test future on an executor on the current thread.
#[cfg(test)]
pub(crate) fn run_here<T: 'static>(future: impl Future<Output = T> + 'static) -> T {
    Executor::new(1).unwrap().run(future)
}

/// Like [`run_here`], but on a new thread, where `body` creates the future.
#[cfg(test)]
pub(crate) fn run_on_thread<T: Send + 'static, F: Future<Output = T> + 'static>(
    body: impl FnOnce() -> F + Send + 'static,
) -> T {
    let thread = std::thread::spawn(move || run_here(async move { body().await }));
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod reactor_test;
