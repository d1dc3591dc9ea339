//! Checks the watch streams, and measures how far they lag behind the write responses.

use hdrhistogram::Histogram;

use super::objects::{Objects, Resource};
use crate::clock::Nanos;
use crate::messages::Fields;
use crate::messages::responses::{self, KeyValue};

/// Field `events` of a watch response.
const EVENTS: u32 = 11;

/// The value is verified in one out of this many events.
const VERIFY_EVERY: u64 = 64;

/// One API server's watch of one resource.
#[derive(Clone, Copy, Debug, Default)]
struct Watch {
    events: u64,
    revision: i64,
}

#[derive(Debug, Default)]
pub(super) struct Watches {
    /// By API server, then by resource.
    watches: Vec<Watch>,
    /// Acknowledged writes by resource.
    writes: [u64; 4],
    first_revision: i64,
    has_prev_kv: bool,
    /// The time at which each write was acknowledged, indexed by its revision minus `first_revision`; 0 if not yet acknowledged.
    acknowledged: Vec<Nanos>,
}

impl Watches {
    /// Tracks the watches of `api_servers` API servers, starting at `first_revision`.
    pub(super) fn new(api_servers: usize, first_revision: i64, has_prev_kv: bool) -> Self {
        Self {
            watches: vec![Watch::default(); api_servers * Resource::ALL.len()],
            first_revision,
            has_prev_kv,
            ..Self::default()
        }
    }

    pub(super) fn record_write(&mut self, resource: Resource, revision: i64, now: Nanos) {
        self.writes[resource as usize] += 1;
        if let Ok(index) = usize::try_from(revision - self.first_revision) {
            self.acknowledged
                .resize(self.acknowledged.len().max(index + 1), 0);
            self.acknowledged[index] = now;
        }
    }

    /// Whether each watch has delivered exactly one event for each write.
    pub(super) fn are_complete(&self) -> bool {
        let writes = self.writes.iter().cycle();
        std::iter::zip(&self.watches, writes).all(|(watch, writes)| watch.events == *writes)
    }

    /// Checks one response and records the lag of its events.
    pub(super) fn receive(
        &mut self,
        (watch, response): (usize, &[u8]),
        objects: &Objects,
        (lag, now): (&mut Histogram<u64>, Nanos),
    ) -> Result<(), String> {
        let resource = Resource::ALL[watch % Resource::ALL.len()];
        let head = responses::watch_head(response);
        if head.canceled {
            let (reason, compacted) = (responses::watch_cancel_reason(response), head.compacted);
            return Err(format!(
                "a watch was cancelled (compacted at {compacted}): {reason}"
            ));
        }
        let watch = &mut self.watches[watch];
        for (_, event) in Fields(response).filter(|(field, _)| *field == EVENTS) {
            let event = event.bytes();
            let is_put = responses::number_of(event, 1) == 0;
            let [current, previous] =
                [2, 3].map(|field| KeyValue::read(responses::bytes_of(event, field)));
            let revision = current.mod_revision;
            if revision <= watch.revision {
                return Err(format!("event {revision} came after {}", watch.revision));
            }
            (watch.revision, watch.events) = (revision, watch.events + 1);
            if watch.events % VERIFY_EVERY == 1 {
                if is_put {
                    objects.check(resource, &current)?;
                }
                if self.has_prev_kv && current.create_revision != current.mod_revision {
                    let checked = objects.check(resource, &previous);
                    checked.map_err(|error| format!("prev_kv of event {revision}: {error}"))?;
                }
            }
            let index = usize::try_from(revision - self.first_revision).ok();
            let acknowledged = index.and_then(|index| self.acknowledged.get(index));
            let since = acknowledged.filter(|time| **time > 0).unwrap_or(&now);
            lag.saturating_record(now.saturating_sub(*since));
        }
        Ok(())
    }
}
