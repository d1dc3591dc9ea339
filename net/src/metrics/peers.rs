//! What goes to and comes from each other member.

use super::{
    names::Bounds,
    text::{Exposition, Kind},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// More peers than a cluster has: beyond, those that have no link any more are forgotten.
const KEPT: usize = 64;

/// How long a sign of life takes there and back.
const ROUND_TRIP: Bounds = Bounds {
    first: 0.0001,
    factor: 2.0,
    count: 16,
};

/// The counts of one peer. Only the reactor of the links writes them.
#[derive(Debug, Default)]
pub(crate) struct PeerCounts {
    sent_bytes: AtomicU64,
    sent_failures: AtomicU64,
    received_bytes: AtomicU64,
    received_failures: AtomicU64,
    disconnections: AtomicU64,
    /// One for each bound and one beyond.
    round_trips: [AtomicU64; ROUND_TRIP.count + 1],
    round_trip_nanoseconds: AtomicU64,
}

static PEERS: Mutex<BTreeMap<u64, Arc<PeerCounts>>> = Mutex::new(BTreeMap::new());

/// The counts of the peer with this id, to be kept as long as there is a link.
pub(crate) fn peer(id: u64) -> Arc<PeerCounts> {
    let mut peers = PEERS.lock().unwrap_or_else(PoisonError::into_inner);
    if peers.len() >= KEPT {
        peers.retain(|_, counts| Arc::strong_count(counts) > 1);
    }
    Arc::clone(peers.entry(id).or_default())
}

fn add(cell: &AtomicU64, amount: u64) {
    cell.store(
        cell.load(Ordering::Relaxed).wrapping_add(amount),
        Ordering::Relaxed,
    );
}

impl PeerCounts {
    pub(crate) fn sent(&self, bytes: usize) {
        add(&self.sent_bytes, bytes as u64);
    }

    pub(crate) fn failed(&self) {
        add(&self.sent_failures, 1);
    }

    pub(crate) fn received(&self, bytes: usize) {
        add(&self.received_bytes, bytes as u64);
    }

    /// What came made no sense, and the link was ended.
    pub(crate) fn failed_to_receive(&self) {
        add(&self.received_failures, 1);
    }

    /// A link to it has ended.
    pub(crate) fn disconnected(&self) {
        add(&self.disconnections, 1);
    }

    /// How many links to it have ended.
    pub(crate) fn disconnections(&self) -> u64 {
        self.disconnections.load(Ordering::Relaxed)
    }

    pub(crate) fn answered_after(&self, took: Duration) {
        if let Some(bucket) = self.round_trips.get(ROUND_TRIP.bucket(took)) {
            add(bucket, 1);
            add(&self.round_trip_nanoseconds, took.as_nanos() as u64);
        }
    }
}

/// Writes all of them.
pub(super) fn write(to: &mut Exposition) {
    let peers = PEERS.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let peers = peers
        .into_iter()
        .map(|(id, counts)| (format!("{id:x}"), counts));
    let peers: Vec<(String, Arc<PeerCounts>)> = peers.collect();
    type Cell = fn(&PeerCounts) -> &AtomicU64;
    let counters: [(&str, &str, &str, Cell); 4] = [
        (
            "etcd_network_peer_received_bytes_total",
            "Bytes received from a peer.",
            "From",
            |it| &it.received_bytes,
        ),
        (
            "etcd_network_peer_received_failures_total",
            "Peer connections closed because of a malformed message.",
            "From",
            |it| &it.received_failures,
        ),
        (
            "etcd_network_peer_sent_bytes_total",
            "Bytes sent to a peer.",
            "To",
            |it| &it.sent_bytes,
        ),
        (
            "etcd_network_peer_sent_failures_total",
            "Messages that could not be sent to a peer.",
            "To",
            |it| &it.sent_failures,
        ),
    ];
    for (name, help, label, cell) in counters {
        to.family(Kind::Counter, name, help);
        for (id, counts) in &peers {
            let value = cell(counts).load(Ordering::Relaxed);
            to.sample(name, &[(label, id.as_str())], value as f64);
        }
    }
    let name = "etcd_network_peer_round_trip_time_seconds";
    let help = "Round-trip time to a peer.";
    to.family(Kind::Histogram, name, help);
    let bounds = ROUND_TRIP.all();
    for (id, counts) in &peers {
        let buckets = counts
            .round_trips
            .each_ref()
            .map(|it| it.load(Ordering::Relaxed));
        let sum = counts.round_trip_nanoseconds.load(Ordering::Relaxed) as f64 / 1e9;
        to.histogram(name, &[("To", id.as_str())], &bounds, &buckets, sum);
    }
}
