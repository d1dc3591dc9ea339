//! Consistent GETs from the watch cache, as Kubernetes 1.38 serves them: the API server gets the key that is the resource's prefix,
//! and waits until its watch has reached the revision of the response. While it waits, it requests progress at most every 100 ms.

use hdrhistogram::Histogram;

use crate::clock::{Nanos, SECOND};
use crate::messages::{nested, requests, responses};
use crate::method::Method;
use crate::pool::{ConnectionId, ConnectionPool};

const PROGRESS_INTERVAL: Nanos = SECOND / 10;

/// The pause between the GETs of one cache.
const PAUSE: Nanos = SECOND / 50;

/// The request tags of the watch and of the read.
pub(super) const WATCH_TAG: u32 = u32::MAX;
pub(super) const READ_TAG: u32 = u32::MAX - 2;

#[derive(Clone, Copy, Debug)]
enum State {
    Idle { until: Nanos },
    Reading { since: Nanos },
    Waiting { since: Nanos, revision: i64 },
}

/// One API server's cache of one resource, with a client that sends one GET at a time.
#[derive(Debug)]
pub(super) struct WatchCache {
    /// The resource's prefix, without the trailing slash.
    key: Vec<u8>,
    /// The watch has delivered all events up to this revision.
    revision: i64,
    state: State,
    next_progress_request: Nanos,
}

impl WatchCache {
    /// Opens a watch of `start..end` for the events after `revision`, without `prev_kv` and with progress notifications.
    pub(super) fn open(
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        (start, end): (&[u8], &[u8]),
        revision: i64,
    ) -> Self {
        pool.stream(connection, Method::Watch, WATCH_TAG, |out| {
            requests::watch_create_with_progress(out, start, end, revision + 1);
        });
        WatchCache {
            key: start.strip_suffix(b"/").unwrap_or(start).to_vec(),
            revision,
            state: State::Idle { until: 0 },
            next_progress_request: 0,
        }
    }

    /// Sends the request that is due, and returns the time of the next one.
    pub(super) fn send_due(
        &mut self,
        pool: &mut ConnectionPool,
        connection: ConnectionId,
        now: Nanos,
    ) -> Nanos {
        match self.state {
            State::Idle { until } if now < until => until,
            State::Idle { .. } => {
                let read = requests::Range {
                    key: &self.key,
                    ..Default::default()
                };
                pool.unary(connection, Method::Range, READ_TAG, |out| read.write(out));
                self.state = State::Reading { since: now };
                Nanos::MAX
            }
            State::Reading { .. } => Nanos::MAX,
            State::Waiting { .. } => {
                if now >= self.next_progress_request {
                    // Field 3 of a watch request is the empty progress request.
                    pool.send(connection, WATCH_TAG, |out| nested(out, 3, |_| {}));
                    self.next_progress_request = now + PROGRESS_INTERVAL;
                }
                self.next_progress_request
            }
        }
    }

    /// Handles a response to the read or on the watch, and records the latency of a GET that it completes.
    pub(super) fn receive(
        &mut self,
        tag: u32,
        response: &[u8],
        latency: &mut Histogram<u64>,
        now: Nanos,
    ) {
        let revision = responses::revision(response);
        match self.state {
            State::Reading { since } if tag == READ_TAG => {
                self.state = State::Waiting { since, revision };
            }
            _ if tag == WATCH_TAG && !responses::watch_head(response).created => {
                // The header of a response with events may be ahead of them.
                let last = responses::watch_events(response).last();
                let reached = last.map_or(revision, |(_, changed)| changed.mod_revision);
                self.revision = self.revision.max(reached);
            }
            _ => {}
        }
        if let State::Waiting { since, revision } = self.state
            && self.revision >= revision
        {
            latency.saturating_record(now.saturating_sub(since));
            self.state = State::Idle { until: now + PAUSE };
        }
    }
}
