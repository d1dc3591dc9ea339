//! One reactor's report on its connections. All of them are counted, but only those that the list keeps are described.

use super::Clients;
use super::keys::key_range;
use crate::runtime::client_load::{ClientLoad, ListQuery, OpenCall, Tally, Totals, truncated};
use crate::runtime::reactor::{self, yield_if_needed};
use crate::services::watch::WatcherState;
use bytes::Bytes;
use reeve_api::clientspb as pb;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The calls, watchers and leases that are listed for one connection.
const MAX_DETAILS: usize = 100;

/// The leases that are visited between two yield points.
const LEASES_PER_SLICE: usize = 512;

/// How often an observation checks that its caller still waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The number of a connection's current renewals, and the first few.
type Leases = (u64, Vec<pb::Renewal>);

pub(super) fn add_usage(sum: &mut Option<pb::Usage>, usage: Option<pb::Usage>) {
    let (sum, usage) = (sum.get_or_insert_default(), usage.unwrap_or_default());
    sum.requests += usage.requests;
    sum.writes += usage.writes;
    sum.received_bytes += usage.received_bytes;
    sum.sent_bytes += usage.sent_bytes;
    sum.queue_microseconds += usage.queue_microseconds;
}

/// Sorts the rows, and removes and returns those beyond the query's limit.
pub(super) fn keep_first<T>(
    rows: &mut Vec<T>,
    query: &ListQuery,
    connection: fn(&T) -> &pb::Connection,
) -> Vec<T> {
    rows.sort_by_cached_key(|row| Reverse(connection(row).rank(query.order, query.interval)));
    rows.split_off(query.limit.min(rows.len()))
}

/// Keeps the `limit` items with the highest scores, in descending order. `item` runs only for one that is kept.
fn keep_highest<T>(kept: &mut Vec<(u64, T)>, limit: usize, score: u64, item: impl FnOnce() -> T) {
    let place = kept.partition_point(|(other, _)| *other >= score);
    if place < limit {
        kept.truncate(limit - 1);
        kept.insert(place, (score, item()));
    }
}

fn usage(totals: Totals) -> pb::Usage {
    pb::Usage {
        requests: totals.requests,
        writes: totals.writes,
        received_bytes: totals.received_bytes,
        sent_bytes: totals.sent_bytes,
        queue_microseconds: totals.queue_microseconds,
    }
}

fn milliseconds_since(time: Instant) -> u64 {
    time.elapsed().as_millis() as u64
}

fn copy(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(truncated(key))
}

fn describe_call(call: &OpenCall<'_>) -> pb::Call {
    let method = String::from_utf8_lossy(call.path).into_owned();
    let (key, range_end) = key_range(&method, call.request).unwrap_or_default();
    pb::Call {
        method,
        age_milliseconds: milliseconds_since(call.started_at),
        key: copy(key),
        range_end: copy(range_end),
        unsent_bytes: call.unsent_bytes as u64,
    }
}

/// The oldest calls of a connection.
fn oldest_calls(client: &ClientLoad) -> Vec<pb::Call> {
    let (now, mut oldest) = (Instant::now(), Vec::new());
    for carrier in client.carriers() {
        carrier.visit_calls(&mut |call| {
            let age = now.saturating_duration_since(call.started_at).as_micros() as u64;
            keep_highest(&mut oldest, MAX_DETAILS, age, || describe_call(&call));
        });
    }
    oldest.into_iter().map(|(_, call)| call).collect()
}

fn is_selected(query: &ListQuery, watcher: &WatcherState<'_>) -> bool {
    query.watched_key.is_empty() || watcher.keys.contains(&query.watched_key)
}

impl Clients {
    /// Observes this reactor's connections for the query's interval, or while the report `is_wanted`.
    pub(super) async fn report(
        &self,
        query: &ListQuery,
        is_wanted: impl Fn() -> bool,
    ) -> pb::ListResponse {
        let (started_at, observation) = (Instant::now(), self.directory.observe());
        while let Some(remaining) = query.interval.checked_sub(started_at.elapsed()) {
            if !is_wanted() {
                return pb::ListResponse::default();
            }
            reactor::sleep(remaining.clamp(Duration::from_millis(1), CHECK_INTERVAL)).await;
        }
        let (mut tallies, overflow) = observation.finish();
        let is_filtered =
            query.client.is_some() || query.lease != 0 || !query.watched_key.is_empty();
        let mut report = pb::ListResponse {
            microseconds: started_at.elapsed().as_micros() as u64,
            others: (!is_filtered).then(|| usage(overflow)),
            ..pb::ListResponse::default()
        };

        let mut leases = self.leases(query, &mut tallies).await;
        let mut rows = Vec::new();
        for (number, tally) in tallies {
            let leases = leases.remove(&number).unwrap_or_default();
            if let Some(connection) = self.count(query, &tally, leases).await {
                rows.push((connection, tally));
            }
            yield_if_needed().await;
        }

        for (connection, _) in keep_first(&mut rows, query, |row| &row.0) {
            report.unlisted += 1;
            add_usage(&mut report.others, connection.usage);
        }
        for (mut connection, tally) in rows {
            self.describe(query, &tally, &mut connection).await;
            report.connections.push(connection);
            yield_if_needed().await;
        }
        report
    }

    /// The renewals by connection. A query for one lease adds its renewers to `tallies`, even if they have closed long ago.
    async fn leases(
        &self,
        query: &ListQuery,
        tallies: &mut BTreeMap<u64, Tally>,
    ) -> BTreeMap<u64, Leases> {
        let mut found = BTreeMap::<u64, Leases>::new();
        let (first, count) = match query.lease {
            0 => (i64::MIN, LEASES_PER_SLICE),
            lease => (lease, 1),
        };

        let mut next = (!query.is_usage_only).then_some(first);
        while let Some(first) = next {
            let (renewals, rest) = self.directory.renewals(first, count);
            next = rest.filter(|_| query.lease == 0);
            for renewal in renewals {
                let number = renewal.client.number();
                if renewal.lease == query.lease {
                    let idle = || Tally::new(&renewal.client, Totals::default());
                    tallies.entry(number).or_insert_with(idle);
                } else if query.lease != 0 {
                    continue;
                }

                let (count, listed) = found.entry(number).or_default();
                *count += 1;
                if query.details && listed.len() < MAX_DETAILS {
                    listed.push(pb::Renewal {
                        lease: renewal.lease,
                        ttl: renewal.ttl,
                        age_milliseconds: milliseconds_since(renewal.at),
                    });
                }
            }
            yield_if_needed().await;
        }
        found
    }

    /// The numbers that rank a connection; `None` if the query does not select it.
    async fn count(
        &self,
        query: &ListQuery,
        tally: &Tally,
        (lease_count, leases): Leases,
    ) -> Option<pb::Connection> {
        let client = &tally.client;
        let is_active = tally.totals != Totals::default();
        let mut connection = pb::Connection {
            closed: !self.directory.is_open(client),
            usage: Some(usage(tally.totals)),
            lease_count,
            leases,
            ..pb::Connection::default()
        };
        if query.is_usage_only {
            return (is_active && client.usage.totals().requests > 0).then_some(connection);
        }

        let is_caller = |caller| Arc::ptr_eq(caller, &client.usage);
        let is_relevant = match query.lease {
            0 => is_active || !connection.closed,
            _ => lease_count > 0,
        };
        if !is_relevant
            || query.caller.as_ref().is_some_and(is_caller)
            || !query.client.iter().all(|named| client.belongs_to(named))
        {
            return None;
        }

        for carrier in client.carriers() {
            connection.unsent_bytes += carrier.unwritten_bytes() as u64;
            carrier.visit_calls(&mut |call| {
                connection.call_count += 1;
                connection.unsent_bytes += call.unsent_bytes as u64;
            });
        }
        let count_watcher = |watcher: WatcherState<'_>| {
            if is_selected(query, &watcher) {
                connection.watcher_count += 1;
                connection.lag = connection.lag.max(watcher.lag);
            }
        };
        self.hub.visit_watchers(client, count_watcher).await;
        (query.watched_key.is_empty() || connection.watcher_count > 0).then_some(connection)
    }

    /// Adds the names, the prefix and the details.
    async fn describe(&self, query: &ListQuery, tally: &Tally, connection: &mut pb::Connection) {
        let client = &tally.client;
        connection.users = client.users();
        if let Some(origin) = client.origin() {
            connection.address.clone_from(&origin.address);
            connection.common_name.clone_from(&origin.common_name);
            connection.age_milliseconds = milliseconds_since(origin.opened_at);
        }
        if query.is_usage_only {
            return;
        }
        connection.user_agent = client.user_agent();
        connection.backup = client.is_backup.get();

        let (limit, mut watchers) = (if query.details { MAX_DETAILS } else { 1 }, Vec::new());
        let keep_watcher = |watcher: WatcherState<'_>| {
            let describe = || pb::Watcher {
                watch_id: watcher.id,
                key: copy(watcher.keys.start()),
                range_end: copy(watcher.range_end()),
                lag: watcher.lag,
            };
            if is_selected(query, &watcher) {
                keep_highest(&mut watchers, limit, watcher.lag.unsigned_abs(), describe);
            }
        };
        self.hub.visit_watchers(client, keep_watcher).await;
        let watchers = Vec::from_iter(watchers.into_iter().map(|(_, watcher)| watcher));
        let calls = oldest_calls(client);

        // A connection that has started no request in the interval still has the load of its open calls and watchers.
        let requested = copy(tally.prefixes.heaviest());
        let open = calls.iter().map(|call| &call.key);
        let watched = watchers.iter().map(|watcher| &watcher.key);
        let mut prefixes = std::iter::once(&requested).chain(open).chain(watched);
        let prefix = prefixes.find(|key| !key.is_empty());
        connection.prefix = prefix.cloned().unwrap_or_default();

        if query.details {
            (connection.calls, connection.watchers) = (calls, watchers);
        }
    }
}
