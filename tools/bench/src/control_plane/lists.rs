//! Lists all pods, as an API server does at startup and to check its cache.

use super::objects::{Objects, Resource};
use super::options::ListMethod;
use crate::error::{BenchError, BenchResult};
use crate::messages::{requests, responses};
use crate::method::Method;
use crate::servers::Servers;

/// The API server's page size.
pub(super) const PAGE_KEYS: i64 = 10_000;

/// The totals of the lists so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ListStats {
    pub(super) lists: u64,
    /// Lists that were abandoned because their revision was compacted.
    pub(super) compacted: u64,
    pub(super) keys: u64,
    /// The total size of the returned keys and values.
    pub(super) bytes: u64,
}

impl ListStats {
    pub(super) fn add(&mut self, other: &ListStats) {
        self.lists += other.lists;
        self.keys += other.keys;
        self.bytes += other.bytes;
    }
}

pub(super) struct Lister<'a> {
    servers: &'a Servers,
    objects: &'a Objects,
    method: ListMethod,
    lists: u64,
}

/// The state of a list in progress.
struct ListInProgress<'a> {
    objects: &'a Objects,
    verify_every: u64,
    listed: ListStats,
    last_key: Vec<u8>,
    /// The `more` field of the last response.
    more: bool,
    count: i64,
    revision: i64,
    violation: Option<String>,
}

impl ListInProgress<'_> {
    fn receive(&mut self, response: &[u8]) {
        for found in responses::range_keys(response) {
            if found.key <= self.last_key.as_slice() {
                self.violation = Some(format!("{} is out of order", found.key.escape_ascii()));
            } else if self.listed.keys.is_multiple_of(self.verify_every)
                && let Err(error) = self.objects.check(Resource::Pods, &found)
            {
                self.violation = Some(error);
            }
            found.key.clone_into(&mut self.last_key);
            self.listed.keys += 1;
            self.listed.bytes += (found.key.len() + found.value.len()) as u64;
        }
        self.more = responses::range_more(response);
        self.count = responses::range_count(response);
        self.revision = responses::revision(response);
    }
}

impl<'a> Lister<'a> {
    pub(super) fn new(servers: &'a Servers, objects: &'a Objects, method: ListMethod) -> Self {
        Self {
            servers,
            objects,
            method,
            lists: 0,
        }
    }

    /// Lists all pods. Checks their order and their count, and verifies one out of every `verify_every` values.
    pub(super) fn list(&mut self, verify_every: u64) -> BenchResult<ListStats> {
        let streams = match self.method {
            ListMethod::Both => self.lists % 2 == 1,
            method => method == ListMethod::Stream,
        };
        self.lists += 1;
        // Connect only now, because servers close a connection that stays idle before its first request.
        let mut client = self.servers.client()?;
        let (mut start, end) = self.objects.keys_of(Resource::Pods);
        let mut list_state = ListInProgress {
            objects: self.objects,
            verify_every,
            listed: ListStats {
                lists: 1,
                ..ListStats::default()
            },
            last_key: Vec::new(),
            more: true,
            count: 0,
            revision: 0,
            violation: None,
        };
        // The `count` of each page covers the keys from the start of that page to the end of the range.
        let (mut totals, mut revision) = (Vec::new(), 0);
        while list_state.more {
            let before = list_state.listed.keys.cast_signed();
            let range = requests::Range {
                key: &start,
                end: &end,
                limit: if streams { 0 } else { PAGE_KEYS },
                revision,
                ..requests::Range::default()
            };
            let method = if streams {
                Method::RangeStream
            } else {
                Method::Range
            };
            client.call_stream(
                method,
                |out| range.write(out),
                |message| {
                    list_state.receive(if streams {
                        responses::bytes_of(message, 1)
                    } else {
                        message
                    });
                },
            )?;
            totals.push(before + list_state.count);
            if revision == 0 {
                revision = list_state.revision;
            }
            start = [&list_state.last_key[..], &[0]].concat();
        }
        let keys = list_state.listed.keys.cast_signed();
        let miscounted = totals.iter().find(|total| **total != keys);
        let miscounted =
            miscounted.map(|total| format!("a list returned {keys} pods, but count is {total}"));
        match list_state.violation.or(miscounted) {
            Some(violation) => Err(BenchError::Violation(violation)),
            None => Ok(list_state.listed),
        }
    }
}
