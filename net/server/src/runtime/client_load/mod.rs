//! The load that each client connection causes, and the operator's limits on it.
//!
//! A request only updates counters of its own connection. Everything else that `reevectl client` shows is gathered on demand, by
//! the reactor that owns the connection.

mod bucket;
mod controls;
mod directory;
mod limit;
mod prefixes;
mod renewals;
mod selector;
mod shares;
mod usage;

#[cfg(test)]
mod shares_test;

pub(crate) use bucket::Rates;
pub(crate) use controls::{CloseQuery, Controls, Inquiry, ListQuery, MAX_SAMPLES, Rules};
pub(crate) use directory::{Directory, Tally};
pub(crate) use limit::{Limit, Pass};
pub(crate) use selector::{Origin, Selector};
pub(crate) use shares::{Demand, Flow};
pub(crate) use usage::{Totals, Usage};

use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Names and keys are truncated to this many bytes.
pub(crate) const MAX_NAME_BYTES: usize = 256;

/// The number of users that a connection remembers. A proxy's connection has many.
const MAX_USERS: usize = 64;

/// A request up to this size is shared with its handler. Of a larger one, only this many bytes are kept.
const KEPT_REQUEST_BYTES: usize = 1024;

thread_local! {
    static CONNECTIONS: Cell<u32> = const { Cell::new(0) };
}

/// The load of one connection. The calls that the JSON gateway and the v2 API make for a connection share it.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    /// Identifies the connection to the write scheduler. It repeats after 2^24 connections of a reactor.
    pub(crate) id: u32,
    pub(crate) pending_writes: Cell<u32>,
    pub(crate) pending_cost: Cell<u64>,
    /// The connection must not start further requests until some of its writes have completed.
    pub(crate) is_paused: Cell<bool>,
    pub(crate) usage: Arc<Usage>,
    /// The calls that wait for a limit.
    pub(crate) limited_calls: Cell<u32>,
    /// The size of its last response under a limit, which is the estimate for the next.
    pub(crate) last_response: Cell<Option<u64>>,
    /// One of those responses was a list.
    pub(crate) has_listed: Cell<bool>,
    /// The end of the current second, and its probes in that second.
    pub(crate) probes: Cell<Option<(Instant, u32)>>,
    /// The numbers of its watch streams in the reactor's hub.
    pub(crate) watch_streams: RefCell<BTreeSet<u64>>,
    /// It has read the journal, as only the archiver of a continuous backup does.
    pub(crate) is_backup: Cell<bool>,
    /// It has read the key `health`, as `endpoint health` does before it lists the alarms.
    pub(crate) checks_health: Cell<bool>,
    /// The latest user comes first.
    users: RefCell<Vec<Box<[u8]>>>,
    user_agent: OnceCell<String>,
    carriers: RefCell<Vec<Weak<dyn Carrier>>>,
    /// Not set for the member's own calls.
    entry: OnceCell<directory::Entry>,
}

/// A transport that carries calls of a connection.
pub(crate) trait Carrier {
    /// Calls `visit` for each open call.
    fn visit_calls(&self, _visit: &mut dyn FnMut(OpenCall<'_>)) {}
    /// Output that waits for the socket, and is not part of any open call.
    fn unwritten_bytes(&self) -> usize {
        0
    }
    /// Ends all calls, and closes the socket if there is one.
    fn disconnect(&self);
}

/// A call whose response is not completely sent.
pub(crate) struct OpenCall<'a> {
    pub(crate) path: &'a [u8],
    pub(crate) started_at: Instant,
    /// The start of its first message.
    pub(crate) request: &'a [u8],
    pub(crate) unsent_bytes: usize,
}

/// The start of a request, which holds its key. It does not keep a large request in memory.
#[inline]
pub(crate) fn start_of_request(request: &Bytes) -> Bytes {
    if request.len() <= KEPT_REQUEST_BYTES {
        request.clone()
    } else {
        Bytes::copy_from_slice(&request[..2 * MAX_NAME_BYTES])
    }
}

/// The first [`MAX_NAME_BYTES`] of a name or key.
pub(crate) fn truncated(name: &[u8]) -> &[u8] {
    &name[..name.len().min(MAX_NAME_BYTES)]
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(truncated(name)).into_owned()
}

impl ClientLoad {
    /// The load of a new connection of the reactor with index `reactor`.
    pub(crate) fn new(reactor: usize) -> Rc<Self> {
        let number = CONNECTIONS.replace(CONNECTIONS.get().wrapping_add(1));
        Rc::new(ClientLoad {
            id: number << 8 | reactor as u32,
            ..ClientLoad::default()
        })
    }

    /// Where the connection comes from; `None` for the member's own calls.
    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.entry.get().map(|entry| &entry.origin)
    }

    /// Records the user agent of the connection's first request.
    #[inline]
    pub(crate) fn record_user_agent<'a>(&self, agent: impl FnOnce() -> Option<&'a [u8]>) {
        self.user_agent
            .get_or_init(|| text(agent().unwrap_or_default()));
    }

    pub(crate) fn user_agent(&self) -> String {
        self.user_agent.get().cloned().unwrap_or_default()
    }

    /// Counts a completed write that waited for `queue_time` before it entered the Raft log.
    pub(crate) fn record_write(&self, queue_time: Duration) {
        self.usage.add_write(queue_time);
    }

    /// Records the authenticated user of a request.
    pub(crate) fn record_user(&self, user: &[u8]) {
        let (user, mut users) = (truncated(user), self.users.borrow_mut());
        match users.iter().position(|known| **known == *user) {
            Some(0) => {}
            Some(index) => users[..=index].rotate_right(1),
            None if user.is_empty() => {}
            None => {
                users.truncate(MAX_USERS - 1);
                users.insert(0, user.into());
            }
        }
    }

    /// The users of its requests, the latest first.
    pub(crate) fn users(&self) -> Vec<String> {
        self.users.borrow().iter().map(|user| text(user)).collect()
    }

    /// Whether the connection belongs to `client`. It belongs to each of its users.
    pub(crate) fn belongs_to(&self, client: &Selector) -> bool {
        let has_user = |user: &[u8]| self.users.borrow().iter().any(|known| **known == *user);
        self.origin()
            .is_some_and(|origin| client.matches(origin, has_user))
    }

    /// Adds a transport of this connection, until that is dropped.
    pub(crate) fn add_carrier(&self, carrier: Weak<dyn Carrier>) {
        let mut carriers = self.carriers.borrow_mut();
        if carriers.len() == carriers.capacity() {
            carriers.retain(|carrier| carrier.strong_count() > 0);
        }
        carriers.push(carrier);
    }

    pub(crate) fn carriers(&self) -> Vec<Rc<dyn Carrier>> {
        let carriers = self.carriers.borrow();
        carriers.iter().filter_map(Weak::upgrade).collect()
    }
}
