//! Delivers the sequencer's responses and notifications to the requests and watchers of a reactor.

use super::Hub;
use super::stream_guard::follow_auth_changes;
use crate::replica::sequencer::{SequencerHandle, ToReactor};
use crate::runtime::reactor::{self, MailboxReceiver};
use futures_lite::future::{or, poll_once};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Messages that are handled before yielding to other tasks.
const MESSAGES_PER_TURN: usize = 1024;

/// How often to expire abandoned proposals, and to release replaced stores and free memory.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// The cleanup stops once the reactor has not been used for this many intervals.
const IDLE_INTERVALS: u32 = 4;

/// Spawns the current reactor's tasks that deliver replies, send batches of writes, clean up and follow auth changes.
pub(crate) fn spawn_delivery(
    handle: &Rc<SequencerHandle>,
    receiver: MailboxReceiver<ToReactor>,
    hub: &Rc<Hub>,
) {
    reactor::spawn(receive(Rc::clone(handle), receiver, Rc::clone(hub))).detach();
    let sender = Rc::clone(handle);
    reactor::spawn(async move { sender.send_batches().await }).detach();
    reactor::spawn(clean_up_periodically(Rc::clone(handle))).detach();
    reactor::spawn(follow_auth_changes(Rc::clone(handle))).detach();
    let handle = Rc::clone(handle);
    reactor::at_end(move || handle.drop_pending());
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
            ToReactor::Events => {
                handle.used.raise();
                hub.wakeup().raise();
            }
            ToReactor::StoreReplaced => drop(handle.store()),
            ToReactor::StallChanged => handle.stall_changed(),
            ToReactor::AuthChanged => handle.access.stream_users.outdated.raise(),
        });
        reactor::yield_if_needed().await;
    }
}

async fn clean_up_periodically(handle: Rc<SequencerHandle>) {
    let mut trim_requests = 0;
    loop {
        for _ in 0..IDLE_INTERVALS {
            reactor::sleep_with_slack(EXPIRY_INTERVAL).await;
            handle.housekeep(Instant::now());
            crate::runtime::allocator::trim_heap_if_requested(&mut trim_requests);
        }
        let was_used = poll_once(handle.used.wait()).await.is_some();
        // The sequencer allocates on its reactor without using the handle.
        if !was_used && !handle.has_pending_requests() && handle.reactor() != reactor::SEQUENCER {
            trim_until_used(&handle).await;
        }
    }
}

/// Trims the heap at ever longer intervals. Other threads free an idle reactor's memory later, for example its commands in the log.
async fn trim_until_used(handle: &SequencerHandle) {
    let trim = async {
        let mut delay = EXPIRY_INTERVAL * IDLE_INTERVALS;
        loop {
            crate::runtime::allocator::trim_heap();
            reactor::sleep_with_slack(delay).await;
            delay = delay.saturating_mul(2);
        }
    };
    or(handle.used.wait(), trim).await;
}
