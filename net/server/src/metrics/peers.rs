//! Network metrics per peer.

use super::{Exposition, Kind, names::Bounds, recent::Window};
use crate::runtime::scope::MemberLocal;
use reeve_doctor::reported::{RECENT_DISCONNECTIONS, RECENT_ROUND_TRIP};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// When the table has this many peers, which is more than any real cluster, the entries of disconnected peers are dropped.
const MAX_PEERS: usize = 64;

/// The buckets for ping round-trip times.
const ROUND_TRIP: Bounds = Bounds {
    first: 0.0001,
    factor: 2.0,
    count: 16,
};

/// The counters of one peer. Only the sequencer's reactor writes them.
#[derive(Debug, Default)]
pub(crate) struct PeerCounts {
    sent_bytes: AtomicU64,
    sent_failures: AtomicU64,
    received_bytes: AtomicU64,
    received_failures: AtomicU64,
    disconnections: AtomicU64,
    /// One per bucket, plus `+Inf`.
    round_trips: [AtomicU64; ROUND_TRIP.count + 1],
    round_trip_nanoseconds: AtomicU64,
    recent: Mutex<RecentEvents>,
}

#[derive(Debug, Default)]
struct RecentEvents {
    round_trips: Window<Duration>,
    losses: Window<()>,
}

impl RecentEvents {
    /// `None` for so few pings that one slow response could decide it.
    fn median_round_trip(&self, now: Instant) -> Option<Duration> {
        const MIN_PINGS: usize = 5;
        let mut times: Vec<Duration> = self.round_trips.values(now).copied().collect();
        times.sort_unstable();
        let median = times.get(times.len() / 2).copied();
        median.filter(|_| times.len() >= MIN_PINGS)
    }
}

static PEERS: MemberLocal<BTreeMap<u64, Arc<PeerCounts>>> = MemberLocal::new();

/// The counters of a peer. Keep the returned `Arc` while the peer has a connection, so that its entry is not dropped.
pub(crate) fn peer(id: u64) -> Arc<PeerCounts> {
    PEERS.with(|peers| {
        if peers.len() >= MAX_PEERS {
            peers.retain(|_, counts| Arc::strong_count(counts) > 1);
        }
        Arc::clone(peers.entry(id).or_default())
    })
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

    /// Counts a link that was closed because of a malformed message.
    pub(crate) fn failed_to_receive(&self) {
        add(&self.received_failures, 1);
    }

    /// Counts a closed outbound link.
    pub(crate) fn disconnected(&self) {
        add(&self.disconnections, 1);
    }

    /// The number of closed outbound links.
    pub(crate) fn disconnections(&self) -> u64 {
        self.disconnections.load(Ordering::Relaxed)
    }

    fn recent(&self) -> MutexGuard<'_, RecentEvents> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the peer has become unreachable.
    pub(crate) fn became_inactive(&self) {
        self.recent().losses.add(Instant::now(), ());
    }

    pub(crate) fn record_round_trip(&self, took: Duration) {
        self.recent().round_trips.add(Instant::now(), took);
        if let Some(bucket) = self.round_trips.get(ROUND_TRIP.bucket(took)) {
            add(bucket, 1);
            add(&self.round_trip_nanoseconds, took.as_nanos() as u64);
        }
    }
}

/// Writes the metrics of all peers.
pub(super) fn write(to: &mut Exposition) {
    let peers = PEERS.get();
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
            |counts| &counts.received_bytes,
        ),
        (
            "etcd_network_peer_received_failures_total",
            "Peer connections closed because of a malformed message.",
            "From",
            |counts| &counts.received_failures,
        ),
        (
            "etcd_network_peer_sent_bytes_total",
            "Bytes sent to a peer.",
            "To",
            |counts| &counts.sent_bytes,
        ),
        (
            "etcd_network_peer_sent_failures_total",
            "Messages that could not be sent to a peer.",
            "To",
            |counts| &counts.sent_failures,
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
            .map(|bucket| bucket.load(Ordering::Relaxed));
        let sum = counts.round_trip_nanoseconds.load(Ordering::Relaxed) as f64 / 1e9;
        to.histogram(name, &[("To", id.as_str())], &bounds, &buckets, sum);
    }
    write_recent(&peers, to);
}

fn write_recent(peers: &[(String, Arc<PeerCounts>)], to: &mut Exposition) {
    let now = Instant::now();
    let help = "Median round-trip time to a peer within the last minute.";
    to.family(Kind::Gauge, RECENT_ROUND_TRIP, help);
    for (id, counts) in peers {
        if let Some(median) = counts.recent().median_round_trip(now) {
            to.sample(RECENT_ROUND_TRIP, &[("To", id)], median.as_secs_f64());
        }
    }

    let help = "How often a peer has become unreachable within the last minute.";
    to.family(Kind::Gauge, RECENT_DISCONNECTIONS, help);
    for (id, counts) in peers {
        let losses = counts.recent().losses.values(now).count();
        to.sample(RECENT_DISCONNECTIONS, &[("To", id)], losses as f64);
    }
}
