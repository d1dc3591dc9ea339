//! Deletes expired nodes (keys and directories).
//!
//! v3 leases cannot express v2 TTLs: a directory's TTL also applies to descendants that have their own TTLs, a TTL may be shorter
//! than the minimum lease TTL, and a leader election must not extend it. So each record stores its expiration time, and each member
//! tracks those times through a v3 watch. The leader deletes each expired node with a conditional transaction.

use super::locks::PathLocks;
use super::lookup::{Consistency, look_up};
use super::scan::Scan;
use super::wait::Watch;
use super::write::write;
use crate::backend::{RpcError, Session};
use crate::clock;
use crate::error::{Code, Error};
use crate::path::KeyPath;
use crate::record::{Record, Ttl};
use crate::rules::{Operation, Write};
use crate::stats::Counters;
use bytes::Bytes;
use futures_lite::future;
use reeve_api::etcdserverpb as pb;
use reeve_api::mvccpb::event::EventType;
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of concurrent deletions. Each is a separate transaction, so that each event has its own index.
const MAX_CONCURRENT_DELETES: usize = 128;

/// A follower deletes a node this many seconds after it has expired, in case the leader runs without `--enable-v2`.
const FOLLOWER_DELAY_SECONDS: u32 = 2;

/// The nodes that have a TTL.
#[derive(Default)]
struct Schedule {
    expirations: HashMap<KeyPath, i64>,
    /// Maps each `(expiration time, path)` to the later time at which a follower may delete the node.
    queue: BTreeMap<(i64, KeyPath), i64>,
}

impl Schedule {
    fn update(&mut self, path: KeyPath, ttl: Option<Ttl>, now: i64) {
        let old_expiration = self.expirations.get(&path).copied();
        if old_expiration == ttl.map(|ttl| ttl.expiration) {
            return;
        }
        if let Some(old_expiration) = old_expiration {
            self.expirations.remove(&path);
            self.queue.remove(&(old_expiration, path.clone()));
        }
        if let Some(ttl) = ttl {
            // Wait at least the whole TTL from now, so that a follower whose clock is ahead does not delete the node early.
            let local_expiration = clock::after(now, ttl.seconds).max(ttl.expiration);
            let follower_deadline = clock::after(local_expiration, FOLLOWER_DELAY_SECONDS);
            self.expirations.insert(path.clone(), ttl.expiration);
            self.queue.insert((ttl.expiration, path), follower_deadline);
        }
    }

    fn due(&self, now: i64, is_leader: bool) -> Vec<(i64, KeyPath)> {
        let queue = self.queue.iter();
        let expired = queue.take_while(|((expiration, _), _)| *expiration <= now);
        let due = expired.filter(|(_, follower_deadline)| is_leader || **follower_deadline <= now);
        due.take(MAX_CONCURRENT_DELETES)
            .map(|(node, _)| node.clone())
            .collect()
    }
}

pub(crate) async fn expire_forever(session: &Session, locks: &PathLocks, counters: &Counters) {
    let mut expiry = Expiry {
        session,
        locks,
        counters,
        last_error: None,
    };
    loop {
        let Err(error) = expiry.watch_and_expire().await;
        expiry.back_off(error.into()).await;
    }
}

struct Expiry<'a> {
    session: &'a Session,
    locks: &'a PathLocks,
    counters: &'a Counters,
    /// The last error, kept so that a persistent error is logged only once.
    last_error: Option<Error>,
}

impl Expiry<'_> {
    /// Loads all expiration times, then deletes nodes as they expire. Returns only on an error, such as a failed watch.
    async fn watch_and_expire(&mut self) -> Result<Infallible, RpcError> {
        let (session, backend) = (self.session, &self.session.backend);
        let (mut schedule, mut watch) = load(session).await?;
        loop {
            let status = backend.status();
            let mut due = Vec::new();
            if status.leader != 0 {
                due = schedule.due(clock::now(), status.leader == status.member);
            }
            let has_more = due.len() == MAX_CONCURRENT_DELETES;
            self.expire(due, &mut schedule).await;
            let tracking = async { track(session, &mut watch, &mut schedule).await.map(drop) };
            let pause = async {
                let duration = if has_more { Duration::ZERO } else { TICK };
                backend.sleep(duration).await;
                Ok(())
            };
            future::or(tracking, pause).await?;
        }
    }

    async fn expire(&mut self, due: Vec<(i64, KeyPath)>, schedule: &mut Schedule) {
        let (session, locks) = (self.session, self.locks);
        let deletions = due.into_iter().map(async |(expiration, path)| {
            let request = Write {
                path,
                operation: Operation::Expire(expiration),
                value: Bytes::new(),
                directory: false,
                ttl: None,
                refresh: false,
            };
            (write(session, locks, &request).await, request.path)
        });
        let mut failure = None;
        for (result, path) in futures_util::future::join_all(deletions).await {
            match result {
                Ok(_) => {
                    self.counters.count_expiry();
                    session.backend.count_expiry();
                    self.last_error = None;
                }
                // The node has changed, and the watch is about to deliver its new state.
                Err(Error::Refused { code, .. }) if code != Code::Internal => {}
                Err(error) => {
                    failure = Some(error);
                    continue;
                }
            }
            schedule.update(path, None, 0);
        }
        if let Some(error) = failure {
            self.back_off(error).await;
        }
    }

    async fn back_off(&mut self, error: Error) {
        let backend = &self.session.backend;
        if self.last_error.as_ref() != Some(&error) {
            backend.warn("failed to expire v2 keys; retrying", &error.to_string());
            self.last_error = Some(error);
        }
        backend.sleep(RETRY_DELAY).await;
    }
}

/// Builds the schedule from a scan of all nodes, and starts a watch at the next revision.
async fn load(session: &Session) -> Result<(Schedule, Watch), RpcError> {
    let root = KeyPath::default();
    let lookup = look_up(session, &root, false, Consistency::Local).await?;
    let mut schedule = Schedule::default();
    let mut scan = Scan::new(&root, lookup.revision);
    while let Some(page) = scan.next_page(session).await? {
        let now = clock::now();
        for (path, record) in page {
            schedule.update(path, record.ttl, now);
        }
    }
    let create = pb::WatchCreateRequest {
        key: root.descendants_start(),
        range_end: root.subtree_end(),
        start_revision: lookup.revision + 1,
        ..pb::WatchCreateRequest::default()
    };
    Ok((schedule, Watch::create(session, create).await?))
}

/// Applies watch events to the schedule. This is cancel-safe: the future can be dropped at any await point.
async fn track(
    session: &Session,
    watch: &mut Watch,
    schedule: &mut Schedule,
) -> Result<Infallible, RpcError> {
    loop {
        let events = watch.next_events().await?;
        let now = clock::now();
        for event in events {
            let is_put = event.r#type() == EventType::Put;
            if let Some(stored) = &event.kv
                && let Some(path) = KeyPath::from_v3_key(&stored.key)
            {
                schedule.update(path, Record::of(stored).ttl.filter(|_| is_put), now);
            }
        }
        session.backend.yield_if_needed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SECOND;

    #[test]
    fn a_follower_with_a_fast_clock_waits_for_the_whole_ttl() {
        let path = KeyPath::parse("/lock").unwrap();
        let ttl = Ttl {
            expiration: 130 * SECOND,
            seconds: 30,
        };
        let mut schedule = Schedule::default();
        // The key was written at 100 s, when this member's clock showed 1000 s.
        schedule.update(path.clone(), Some(ttl), 1000 * SECOND);
        assert_eq!(schedule.due(1031 * SECOND, false), []);
        assert_eq!(schedule.due(1032 * SECOND, false).len(), 1);
        schedule.update(path, None, 0);
        assert_eq!(schedule.due(i64::MAX, true), []);
    }
}
