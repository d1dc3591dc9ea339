//! Spawning tasks, and their handles.

use super::run_queues::QueueId;
use super::{current, spawn_in};
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A handle to a task on this reactor. Dropping it cancels the task.
#[must_use = "dropping a task cancels it; call `detach` to let it run"]
#[derive(Debug)]
pub(crate) struct Task<T: 'static>(async_task::Task<T>);

/// Spawns a task on the current reactor.
pub(crate) fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    Task(spawn_in(future, QueueId::FOREGROUND))
}

impl<T: 'static> Task<T> {
    /// Lets the task run to completion even if its handle is dropped.
    pub(crate) fn detach(self) -> Detached<T> {
        Detached(Some(self.0))
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// Cancels the task and waits until it has stopped.
    pub(crate) async fn cancel(self) {
        drop(self.0.cancel().await);
    }
}

impl<T: 'static> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(context)
    }
}

/// A handle to a detached task. Awaiting it waits for the task to finish.
#[derive(Debug)]
pub(crate) struct Detached<T: 'static>(Option<async_task::Task<T>>);

impl<T: 'static> Future for Detached<T> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            Some(task) => Pin::new(task).poll(context).map(drop),
            None => Poll::Ready(()),
        }
    }
}

impl<T: 'static> Drop for Detached<T> {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            task.detach();
        }
    }
}

/// A run queue whose tasks get only a share of the CPU time while the reactor is busy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Background(pub(super) QueueId);

impl Background {
    /// Creates a queue on the current reactor. Its share is given in thousandths of the foreground tasks' time.
    pub(crate) fn new(share_per_mille: usize) -> Self {
        Background(current().queues.open(share_per_mille))
    }

    /// Spawns a task in this queue.
    pub(crate) fn spawn<T: 'static>(self, future: impl Future<Output = T> + 'static) -> Task<T> {
        Task(spawn_in(future, self.0))
    }
}
