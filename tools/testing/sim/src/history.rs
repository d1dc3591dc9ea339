//! Checks the clients' requests and responses for linearizability against the cluster's history.
//!
//! Every write has a revision, revisions are totally ordered, and every read reports its revision. No search for an order is
//! therefore needed (unlike in Wing and Gong, "Testing and Verifying Concurrent Objects", 1993). The history is linearizable if
//! each response is correct at its own revision, and no response has an older revision than a response that was returned before its
//! request was sent.

use super::log::{Change, History};
use super::member::Found;
use super::{SimResult, finding};
use reeve_raft::MemberId;
use reeve_random::SplitMix64;
use std::collections::BTreeMap;

/// The kind of a request. Written values contain the request's number, so they are unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read {
        key: Vec<u8>,
    },
    /// A serializable read.
    SerializableRead(Vec<u8>),
    /// Puts two keys in one transaction.
    PutTwo {
        first: Vec<u8>,
        second: Vec<u8>,
    },
    Put {
        key: Vec<u8>,
        lease: i64,
    },
    Delete {
        key: Vec<u8>,
    },
    /// Puts the key if its mod revision is `expected`, and otherwise reads it.
    Swap {
        key: Vec<u8>,
        expected: i64,
        lease: i64,
    },
    /// Writes the guarded key if the lock is still the one acquired at revision `lock`, and otherwise reads the lock.
    Fenced {
        lock: i64,
    },
    /// Grants a lease whose ID is the request's number.
    Grant {
        seconds: i64,
    },
    KeepAlive {
        lease: i64,
    },
    TimeToLive {
        lease: i64,
    },
    Compact {
        revision: i64,
    },
    /// The administrator changes users or roles.
    Administer,
    /// The guest logs in.
    LogIn,
}

impl Kind {
    /// Whether the request adds data, and is therefore rejected while the disk is full.
    pub(crate) fn adds_data(&self) -> bool {
        matches!(
            self,
            Kind::Put { .. }
                | Kind::PutTwo { .. }
                | Kind::Swap { .. }
                | Kind::Fenced { .. }
                | Kind::Grant { .. }
        )
    }
}

/// The two values that a request may write. One request in eight has large values, and half of those are compressible.
pub(crate) fn values_of(number: u64) -> [Vec<u8>; 2] {
    let mut random = SplitMix64::new(number);
    [number.to_string(), format!("{number} too")].map(|text| {
        let mut value = text.into_bytes();
        if number.is_multiple_of(8) {
            let words = 100 + random.draw() % 1200;
            let mask = if number.is_multiple_of(16) {
                u64::MAX
            } else {
                0xffff
            };
            value.push(b' ');
            value.extend((0..words).flat_map(|_| (random.draw() & mask).to_le_bytes()));
        }
        value
    })
}

/// The outcome of a request as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    /// No response. The request may have taken effect, or may still do so.
    Unknown,
    /// Written at this revision.
    Wrote { revision: i64 },
    /// The request changed nothing and read this state at this revision.
    Saw { revision: i64, found: Option<Found> },
    /// The request succeeded at this revision without creating a new one.
    Done { revision: i64 },
    /// The lease was renewed with this TTL in seconds; 0 if it has expired.
    KeptAlive { ttl: i64 },
    /// The lease's granted and remaining TTL in seconds; `None` if it has expired.
    TimeToLive { ttls: Option<(i64, i64)> },
    /// The request was well-formed but was rejected.
    Refused,
}

/// One request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) number: u64,
    /// The member that received the request.
    pub(crate) recipient: MemberId,
    /// Whether that member was still catching up, so that a timely response could not be expected.
    pub(crate) was_behind: bool,
    pub(crate) kind: Kind,
    /// Whether the request was sent as the guest user, who has limited permissions.
    pub(crate) is_from_guest: bool,
    pub(crate) sent_at: u64,
    pub(crate) ended: Option<u64>,
    pub(crate) response: Response,
}

impl Request {
    fn revision(&self) -> Option<i64> {
        match self.response {
            Response::Wrote { revision }
            | Response::Saw { revision, .. }
            | Response::Done { revision } => Some(revision),
            Response::Unknown
            | Response::Refused
            | Response::KeptAlive { .. }
            | Response::TimeToLive { .. } => None,
        }
    }

    pub(crate) fn value(&self) -> Vec<u8> {
        let [value, _] = values_of(self.number);
        value
    }
}

/// Checks all requests against the cluster's history.
pub(crate) fn check(requests: &[Request], log: &History) -> SimResult {
    check_order(requests, log)?;
    for request in requests {
        check_response(request, log)?;
    }
    Ok(())
}

/// Checks real-time order: if request A completed before request B was sent, B's revision must not be lower than A's.
fn check_order(requests: &[Request], log: &History) -> SimResult {
    let written = written_values(log)?;
    let mut timeline: Vec<(u64, u8, usize)> = Vec::new();
    for (position, request) in requests.iter().enumerate() {
        // A request that ends at the same instant as another starts is concurrent with it.
        timeline.push((request.sent_at, 0, position));
        if let (Some(ended), Some(_)) = (request.ended, request.revision()) {
            timeline.push((ended, 1, position));
        }
    }
    timeline.sort_unstable();
    let (mut floor, mut witness) = (0, 0);
    for (_, is_end, position) in timeline {
        let request = &requests[position];
        if is_end == 1 {
            let revision = request.revision().unwrap_or(0);
            if revision > floor {
                (floor, witness) = (revision, request.number);
            }
            continue;
        }
        let effect = written.get(&request.value()).copied();
        let is_write = effect.is_some() || matches!(request.response, Response::Wrote { .. });
        let min_revision = match request.kind {
            // A serializable read may be arbitrarily stale.
            Kind::SerializableRead(_) => 0,
            _ if is_write => floor + 1,
            _ => floor,
        };
        if let Some(revision) = effect.or(request.revision())
            && revision < min_revision
        {
            return Err(finding!(
                "not linearizable: member {} gives {request:?} revision {revision}, but request {witness} was answered \
                 with {floor} before it began",
                request.recipient
            ));
        }
    }
    Ok(())
}

/// The revision at which each value was written. Fails if a value was written twice.
fn written_values(log: &History) -> SimResult<BTreeMap<Vec<u8>, i64>> {
    let mut written = BTreeMap::new();
    for (revision, record) in log.iter() {
        for value in record
            .changes
            .iter()
            .filter_map(|change| change.value.clone())
        {
            if let Some(first) = written.insert(value.clone(), revision) {
                let number = value.split(|byte| *byte == b' ').next().unwrap_or_default();
                let value = String::from_utf8_lossy(number);
                return Err(finding!(
                    "request {value} was applied twice, at {first} and {revision}"
                ));
            }
        }
    }
    Ok(written)
}

fn check_response(request: &Request, log: &History) -> SimResult {
    match (&request.kind, &request.response) {
        (
            Kind::Put { key, .. }
            | Kind::Delete { key }
            | Kind::Swap { key, .. }
            | Kind::PutTwo { first: key, .. },
            Response::Wrote { revision },
        ) => {
            let value = (!matches!(request.kind, Kind::Delete { .. })).then(|| request.value());
            let matches_write = |change: &Change| change.key == *key && change.value == value;
            let record = log.at(*revision);
            if !record.is_some_and(|record| record.changes.iter().any(matches_write)) {
                return Err(finding!(
                    "lost write: {request:?}, but the log has {record:?}"
                ));
            }
            if let Kind::PutTwo { second, .. } = &request.kind {
                let [_, value] = values_of(request.number);
                let matches_write = |change: &Change| {
                    change.key == *second && change.value.as_ref() == Some(&value)
                };
                if !record.is_some_and(|record| record.changes.iter().any(matches_write)) {
                    return Err(finding!(
                        "partially applied: {request:?}, but the log has {record:?}"
                    ));
                }
            }
            if let Kind::Swap { expected, .. } = &request.kind {
                let before = value_at(log, key, revision - 1).map_or(0, |(at, _)| at);
                if before != *expected {
                    return Err(finding!(
                        "{request:?} succeeded although the mod revision was {before}"
                    ));
                }
            }
        }
        (
            Kind::Read { key }
            | Kind::SerializableRead(key)
            | Kind::Delete { key }
            | Kind::Swap { key, .. },
            Response::Saw { revision, found },
        ) => {
            let stored = value_at(log, key, *revision).map(|(mod_revision, value)| Found {
                value: value.to_vec(),
                mod_revision,
            });
            if stored != *found {
                return Err(finding!(
                    "wrong response: {request:?}, but the store had {stored:?}"
                ));
            }
            if let Kind::Swap { expected, .. } = &request.kind
                && stored.is_none_or(|stored| stored.mod_revision == *expected)
                && (*expected == 0) == found.is_none()
            {
                return Err(finding!("{request:?} should have succeeded"));
            }
        }
        _ => {}
    }
    Ok(())
}

/// The mod revision and value of a key at a revision.
fn value_at<'a>(log: &'a History, key: &[u8], revision: i64) -> Option<(i64, &'a [u8])> {
    let (at, change) = log.last_change(key, revision)?;
    Some((at, change.value.as_deref()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(number: u64, kind: Kind, times: (u64, u64), response: Response) -> Request {
        Request {
            number,
            recipient: 1,
            was_behind: false,
            kind,
            is_from_guest: false,
            sent_at: times.0,
            ended: Some(times.1),
            response,
        }
    }

    fn read(number: u64, times: (u64, u64), revision: i64) -> Request {
        let found = None;
        let kind = Kind::Read { key: b"k".to_vec() };
        request(number, kind, times, Response::Saw { revision, found })
    }

    #[test]
    fn a_stale_read_is_detected() {
        let log = History::default();
        let stale = [read(1, (0, 10), 5), read(2, (11, 12), 4)];
        assert!(check(&stale, &log).is_err());
        let overlapping = [read(1, (0, 10), 5), read(2, (10, 12), 4)];
        assert_eq!(check(&overlapping, &log), Ok(()));
    }

    #[test]
    fn a_lost_write_is_detected() {
        let kind = Kind::Put {
            key: b"k".to_vec(),
            lease: 0,
        };
        let lost = request(1, kind, (0, 1), Response::Wrote { revision: 2 });
        assert!(check(&[lost], &History::default()).is_err());
    }
}
