//! A single-threaded channel for one value.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

struct State<T> {
    value: Option<T>,
    waker: Option<Waker>,
    abandoned: bool,
}

/// The sending half.
pub(crate) struct OneshotSender<T>(Rc<RefCell<State<T>>>);

/// The receiving half. Resolves to `None` if the sender is dropped without sending.
pub(crate) struct OneshotReceiver<T>(Rc<RefCell<State<T>>>);

/// Creates a channel.
pub(crate) fn oneshot<T>() -> (OneshotSender<T>, OneshotReceiver<T>) {
    let state = Rc::new(RefCell::new(State {
        value: None,
        waker: None,
        abandoned: false,
    }));
    (OneshotSender(Rc::clone(&state)), OneshotReceiver(state))
}

impl<T> OneshotSender<T> {
    /// Sends the value and wakes the receiver.
    pub(crate) fn send(self, value: T) {
        self.0.borrow_mut().value = Some(value);
    }
}

impl<T> Drop for OneshotSender<T> {
    fn drop(&mut self) {
        let mut state = self.0.borrow_mut();
        state.abandoned = true;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Future for OneshotReceiver<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut state = self.0.borrow_mut();
        if let Some(value) = state.value.take() {
            return Poll::Ready(Some(value));
        }
        if state.abandoned {
            return Poll::Ready(None);
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_receiver_gets_the_value_or_none_if_the_sender_is_dropped() {
        let mut context = Context::from_waker(Waker::noop());
        let (sender, mut receiver) = oneshot();
        assert_eq!(Pin::new(&mut receiver).poll(&mut context), Poll::Pending);
        sender.send(7);
        assert_eq!(
            Pin::new(&mut receiver).poll(&mut context),
            Poll::Ready(Some(7))
        );
        let (sender, mut receiver) = oneshot::<i32>();
        drop(sender);
        assert_eq!(
            Pin::new(&mut receiver).poll(&mut context),
            Poll::Ready(None)
        );
    }
}
