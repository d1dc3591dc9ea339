//! The clients' requests and their outcomes.

use reeve_api::mvccpb::KeyValue;
use reeve_raft::MemberId;
use reeve_random::SplitMix64;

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
            Kind::Put { .. } | Kind::PutTwo { .. } | Kind::Swap { .. } | Kind::Grant { .. }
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
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Response {
    /// No response. The request may have taken effect, or may still do so.
    Unknown,
    /// Written at this revision.
    Wrote { revision: i64 },
    /// The request changed nothing and read this state at this revision.
    Saw {
        revision: i64,
        found: Option<KeyValue>,
    },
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
    /// The highest revision that any member had applied at that time.
    pub(crate) applied_before: i64,
    pub(crate) ended: Option<u64>,
    pub(crate) response: Response,
}

/// Converts a key-value of the store.
pub(crate) fn to_key_value(pair: &reeve_engine::mvcc::KeyValue<'_>) -> KeyValue {
    KeyValue {
        key: pair.key.to_vec().into(),
        create_revision: pair.create_revision,
        mod_revision: pair.mod_revision,
        version: pair.version,
        value: pair.value.to_vec().into(),
        lease: pair.lease,
    }
}
