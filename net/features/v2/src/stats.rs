//! `/v2/stats/store`, `/v2/stats/self` and `/v2/stats/leader`.

use crate::backend::{RpcError, Session};
use crate::members::{self, http_error};
use crate::message::Response;
use crate::rules::Operation;
use crate::{Member, MemberStatus, clock};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const MAX_WAITERS: u64 = 10_000;

/// The kinds of requests that are counted.
#[derive(Clone, Copy)]
pub(crate) enum RequestKind {
    Get,
    Set,
    Delete,
    Update,
    Create,
    CompareAndSwap,
    CompareAndDelete,
}

/// The names of [`RequestKind`], in the same order.
const NAMES: [&str; 7] = [
    "gets",
    "sets",
    "delete",
    "update",
    "create",
    "compareAndSwap",
    "compareAndDelete",
];

impl From<&Operation> for RequestKind {
    fn from(operation: &Operation) -> Self {
        match operation {
            Operation::Set => RequestKind::Set,
            Operation::Create | Operation::CreateInOrder => RequestKind::Create,
            Operation::Update => RequestKind::Update,
            Operation::CompareAndSwap(_) => RequestKind::CompareAndSwap,
            Operation::Delete { .. } | Operation::Expire(_) => RequestKind::Delete,
            Operation::CompareAndDelete(_) => RequestKind::CompareAndDelete,
        }
    }
}

/// Counts of the v2 operations that this member has served since it started.
#[derive(Default)]
pub(crate) struct Counters {
    successes: [AtomicU64; NAMES.len()],
    failures: [AtomicU64; NAMES.len()],
    expiries: AtomicU64,
    waiters: Arc<AtomicU64>,
}

/// Counts one watch (`wait=true` request) against the limit until this is dropped.
pub(crate) struct WaiterPermit(Arc<AtomicU64>);

impl Drop for WaiterPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Counters {
    pub(crate) fn count(&self, kind: RequestKind, succeeded: bool) {
        let counters = if succeeded {
            &self.successes
        } else {
            &self.failures
        };
        counters[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_expiry(&self) {
        self.expiries.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn admit_waiter(&self) -> Result<WaiterPermit, RpcError> {
        let other_waiters = self.waiters.fetch_add(1, Ordering::Relaxed);
        let permit = WaiterPermit(Arc::clone(&self.waiters));
        if other_waiters >= MAX_WAITERS {
            let message = format!("too many waiters: the limit is {MAX_WAITERS} per member");
            return Err(RpcError::Other(message));
        }
        Ok(permit)
    }

    fn to_json(&self) -> Value {
        let load = |counter: &AtomicU64| Value::from(counter.load(Ordering::Relaxed));
        let mut fields = Map::new();
        for (position, name) in NAMES.iter().enumerate() {
            fields.insert(format!("{name}Success"), load(&self.successes[position]));
            fields.insert(format!("{name}Fail"), load(&self.failures[position]));
        }
        fields.insert("expireCount".to_owned(), load(&self.expiries));
        fields.insert("watchers".to_owned(), load(&self.waiters));
        fields.into()
    }
}

/// Serves `/v2/stats/<name>`, where `name` is `store`, `self` or `leader`. `start_time` is when this member started.
pub(crate) async fn respond(
    session: &Session,
    name: &[u8],
    counters: &Counters,
    start_time: i64,
) -> Result<Response, RpcError> {
    // Listing the members also serves as the authorization check for all statistics.
    let members = members::list(session).await?;
    let status = session.backend.status();
    Ok(match name {
        b"store" => Response::json(200, &counters.to_json()),
        b"self" => Response::json(200, &self_stats(&status, &members, start_time)),
        _ if status.leader != status.member => http_error(403, "not current leader"),
        _ => Response::json(200, &leader_stats(&status, &members)),
    })
}

/// The response of `/v2/stats/self`. Reeve does not track etcd's counts and latencies of append requests, but reports those fields
/// as 0 because monitoring tools expect them.
fn self_stats(status: &MemberStatus, members: &[Member], start_time: i64) -> Value {
    let id = format!("{:x}", status.member);
    let this_member = members.iter().find(|member| member.id == id);
    let since = status.leader_since;
    let uptime = since.map(|since| since.elapsed()).unwrap_or_default();
    let uptime_nanoseconds = i64::try_from(uptime.as_nanos()).unwrap_or(0);
    json!({
        "name": this_member.map_or("", |member| &member.name),
        "id": id,
        "state": if status.leader == status.member { "StateLeader" } else { "StateFollower" },
        "startTime": clock::format(start_time),
        "leaderInfo": {
            "leader": format!("{:x}", status.leader),
            "uptime": format!("{}s", uptime.as_secs_f64()),
            "startTime": clock::format(clock::now() - uptime_nanoseconds),
        },
        "recvAppendRequestCnt": 0,
        "sendAppendRequestCnt": 0,
    })
}

fn leader_stats(status: &MemberStatus, members: &[Member]) -> Value {
    let leader = format!("{:x}", status.leader);
    let zero_stats = json!({
        "latency": {"current": 0, "average": 0, "standardDeviation": 0, "minimum": 0, "maximum": 0},
        "counts": {"fail": 0, "success": 0},
    });
    let followers = members.iter().filter(|member| member.id != leader);
    let followers = followers.map(|member| (member.id.clone(), zero_stats.clone()));
    let followers: Map<String, Value> = followers.collect();
    json!({"leader": leader, "followers": followers})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_over_the_limit_is_rejected_until_a_permit_is_dropped() {
        let counters = Counters::default();
        let admit = |_| counters.admit_waiter().unwrap();
        let mut permits: Vec<_> = (0..MAX_WAITERS).map(admit).collect();
        assert!(counters.admit_waiter().is_err());
        permits.pop();
        assert!(counters.admit_waiter().is_ok());
    }
}
