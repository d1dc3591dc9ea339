//! Hands what the sequencer sends to a reactor to those who wait for it there.

use super::Hub;
use crate::reactor::{self, MailboxReceiver};
use crate::sequencer::{Gate, ToReactor};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Answers and news that a reactor takes before others have their turn.
const MESSAGES_PER_TURN: usize = 1024;

/// How often reactors look for what is abandoned: proposals, and stores that were replaced.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// Begins to, on the executor of this thread; and to look for what is abandoned.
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
