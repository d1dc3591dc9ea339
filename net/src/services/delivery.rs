//! Delivers the sequencer's responses and notifications to the requests and watchers of a reactor.

use super::Hub;
use crate::reactor::{self, MailboxReceiver};
use crate::sequencer::{Gate, ToReactor};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Messages that are handled before yielding to other tasks.
const MESSAGES_PER_TURN: usize = 1024;

/// How often to expire abandoned proposals and release replaced stores.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// Spawns the delivery task and the periodic cleanup task on the current reactor.
pub(crate) fn spawn_delivery(gate: &Rc<Gate>, receiver: MailboxReceiver<ToReactor>, hub: &Rc<Hub>) {
    reactor::spawn(receive(Rc::clone(gate), receiver, Rc::clone(hub))).detach();
    reactor::spawn(look_after(Rc::clone(gate))).detach();
}

async fn receive(gate: Rc<Gate>, mut receiver: MailboxReceiver<ToReactor>, hub: Rc<Hub>) {
    loop {
        receiver.ready().await;
        receiver.drain(MESSAGES_PER_TURN, |_, message| match message {
            ToReactor::Answers(answers) => {
                answers.into_iter().for_each(|answer| gate.deliver(answer))
            }
            ToReactor::Readable(ids) => gate.readable(&ids),
            ToReactor::News => hub.wakeup().raise(),
        });
        reactor::yield_if_needed().await;
    }
}

async fn look_after(gate: Rc<Gate>) {
    loop {
        reactor::sleep(EXPIRY_INTERVAL).await;
        gate.look_after(Instant::now());
    }
}
