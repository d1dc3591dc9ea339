//! What those who begin a task hold of it.

use super::run_queues::QueueId;
use super::{current, spawn_in};
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A task of this reactor. It ends when this is dropped.
#[must_use = "dropping a task cancels it; call `detach` to let it run"]
#[derive(Debug)]
pub struct Task<T: 'static>(async_task::Task<T>);

/// Begins a task on the reactor of this thread.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    Task(spawn_in(future, QueueId::FOREGROUND))
}

impl<T: 'static> Task<T> {
    /// Lets it go on by itself.
    pub fn detach(self) -> Detached<T> {
        Detached(Some(self.0))
    }

    /// Ends it, and waits until it has ended.
    pub async fn cancel(self) {
        drop(self.0.cancel().await);
    }
}

impl<T: 'static> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(context)
    }
}

/// A task that goes on by itself; who waits for this knows when it has ended.
#[derive(Debug)]
pub struct Detached<T: 'static>(Option<async_task::Task<T>>);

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

/// Where tasks run that get only a part of the reactor's time while others need it too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Background(pub(super) QueueId);

impl Background {
    /// On the reactor of this thread, with so many thousandths of the time that the rest has.
    pub(crate) fn new(thousandths: usize) -> Self {
        Background(current().queues.open(thousandths))
    }

    /// Begins a task there.
    pub(crate) fn spawn<T: 'static>(self, future: impl Future<Output = T> + 'static) -> Task<T> {
        Task(spawn_in(future, self.0))
    }
}
