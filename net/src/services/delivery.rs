//! Delivers the sequencer's responses and notifications to the requests and watchers of a reactor.

use super::Hub;
use crate::reactor::{self, MailboxReceiver};
use crate::sequencer::{SequencerHandle, ToReactor};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Messages that are handled before yielding to other tasks.
const MESSAGES_PER_TURN: usize = 1024;

/// How often to expire abandoned proposals, and to release replaced stores and free memory.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// Spawns the delivery task and the periodic cleanup task on the current reactor.
pub(crate) fn spawn_delivery(
    handle: &Rc<SequencerHandle>,
    receiver: MailboxReceiver<ToReactor>,
    hub: &Rc<Hub>,
) {
    reactor::spawn(receive(Rc::clone(handle), receiver, Rc::clone(hub))).detach();
    reactor::spawn(clean_up_periodically(Rc::clone(handle))).detach();
}

async fn receive(
    handle: Rc<SequencerHandle>,
    mut receiver: MailboxReceiver<ToReactor>,
    hub: Rc<Hub>,
) {
    loop {
        receiver.ready().await;
        receiver.drain(MESSAGES_PER_TURN, |_, message| match message {
            ToReactor::Replies(replies) => {
                replies.into_iter().for_each(|reply| handle.deliver(reply))
            }
            ToReactor::ReadIndexReady(ids) => handle.readable(&ids),
            ToReactor::Events => hub.wakeup().raise(),
        });
        reactor::yield_if_needed().await;
    }
}

async fn clean_up_periodically(handle: Rc<SequencerHandle>) {
    let mut trim_requests = 0;
    loop {
        reactor::sleep_with_slack(EXPIRY_INTERVAL).await;
        handle.housekeep(Instant::now());
        crate::allocator::trim_heap_if_requested(&mut trim_requests);
    }
}
