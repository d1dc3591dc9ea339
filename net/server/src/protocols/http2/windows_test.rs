//! The growth of the receive windows, counted in round trips of a client that sends all that its windows allow.

use super::limits::base_windows;
use super::test_host::*;
use crate::runtime::budget::MemoryBudget;
use std::collections::BTreeMap;
use std::time::Duration;

const MEMORY: usize = 512 << 20;
const FAR: Duration = Duration::from_millis(80);
const MEGABYTE: usize = 1_000_000;

struct Client {
    host: Host,
    round_trip: Duration,
    next_stream: u32,
    /// For each unfinished stream: the bytes sent, and its current window minus the initial window.
    streams: BTreeMap<u32, (usize, i64)>,
    initial_window: i64,
    connection_window: i64,
}

impl Client {
    fn new(budget: &'static MemoryBudget, round_trip: Duration) -> Self {
        let (stream, connection) = base_windows(budget);
        Client {
            host: Host::at_distance(budget, round_trip),
            round_trip,
            next_stream: 1,
            streams: BTreeMap::new(),
            initial_window: stream.into(),
            connection_window: connection.into(),
        }
    }

    fn open(&mut self, calls: usize) {
        for _ in 0..calls {
            self.host.headers(self.next_stream, UNARY, &[GRPC], 0);
            self.streams.insert(self.next_stream, (0, 0));
            self.next_stream += 2;
        }
    }

    fn send(&mut self, body: &[u8]) {
        for (id, (sent, credit)) in &mut self.streams {
            loop {
                let window = (self.initial_window + *credit).min(self.connection_window);
                let length = (window.clamp(0, 16_384) as usize).min(body.len() - *sent);
                if length == 0 {
                    break;
                }
                let piece = &body[*sent..*sent + length];
                *sent += length;
                *credit -= length as i64;
                self.connection_window -= length as i64;
                self.host
                    .frame(DATA, u8::from(*sent == body.len()), *id, piece);
            }
        }
        self.streams.retain(|_, (sent, _)| *sent < body.len());
    }

    fn receive(&mut self) {
        self.host.now += self.round_trip;
        // A frame can release further ones, such as the acknowledgement of smaller windows.
        while let frames @ [_, ..] = &self.host.written()[..] {
            for frame in frames {
                match (frame.kind, self.streams.get_mut(&frame.stream)) {
                    (SETTINGS, _) => {
                        self.initial_window = frame.number().into();
                        self.host.frame(SETTINGS, ACK, 0, &[]);
                    }
                    (WINDOW_UPDATE, _) if frame.stream == 0 => {
                        self.connection_window += i64::from(frame.number());
                    }
                    (WINDOW_UPDATE, Some((_, credit))) => *credit += i64::from(frame.number()),
                    (kind, _) => assert_eq!(kind, WINDOW_UPDATE),
                }
            }
        }
    }

    /// Makes concurrent requests of `bytes` each. Returns the number of round trips until the last response.
    fn request(&mut self, calls: usize, bytes: usize) -> u32 {
        let body = message(&vec![7; bytes]);
        self.open(calls);
        for round_trips in 1..1000 {
            self.send(&body);
            for call in std::mem::take(&mut self.host.ready) {
                assert_eq!(self.host.serve(call).unwrap().len(), bytes);
            }
            self.receive();
            if self.streams.is_empty() {
                return round_trips;
            }
        }
        panic!("the requests never arrived");
    }
}

#[test]
fn a_large_request_takes_two_round_trips_on_a_new_connection_and_one_afterwards() {
    for memory in [256 << 20, MEMORY, 8 << 30] {
        let mut client = Client::new(budget_for(memory), FAR);
        let round_trips = [(); 3].map(|()| client.request(1, MEGABYTE));
        assert_eq!(round_trips, [2, 1, 1], "{memory}");
    }
}

#[test]
fn a_burst_beyond_the_connections_share_takes_about_a_round_trip_per_request() {
    for (memory, calls) in [(256 << 20, 12), (MEMORY, 24), (MEMORY, 100)] {
        let mut client = Client::new(budget_for(memory), FAR);
        let round_trips = client.request(calls, MEGABYTE);
        assert!(round_trips <= 2 * calls as u32, "{calls}: {round_trips}");
    }
}

#[test]
fn many_small_requests_enlarge_the_connection_window() {
    let mut client = Client::new(budget_for(MEMORY), FAR);
    assert!(client.request(1000, 1000) <= 3);
    client.request(1000, 1000);
    assert_eq!(client.request(1000, 1000), 1);
}

#[test]
fn a_near_client_keeps_no_loan() {
    let budget = budget_for(MEMORY);
    let mut client = Client::new(budget, Duration::from_micros(200));
    client.request(4, MEGABYTE);
    client.request(1000, 1000);
    assert_eq!(client.initial_window, 64 << 10);
    assert_eq!(budget.buffered.used(), 0);
}

#[test]
fn idle_clients_with_grown_windows_leave_memory_for_a_large_request() {
    let budget = budget_for(MEMORY);
    let pool = &budget.buffered;
    let mut clients = Vec::from_iter((0..20).map(|_| Client::new(budget, FAR)));
    for client in &mut clients {
        assert_eq!(client.request(1, MEGABYTE), 2);
    }

    // Everything that the clients may send beyond their base windows is charged, in steps of 16 KiB.
    let base = i64::from(base_windows(budget).1) + (16 << 10);
    let lent = clients
        .iter()
        .map(|client| (client.connection_window - base).max(0));
    assert!((1..=pool.used() as i64).contains(&lent.sum()));
    assert!(pool.used() <= pool.limit() / 4);

    drop(clients);
    assert_eq!(pool.used(), 0);
}

#[test]
fn stalled_requests_hold_half_of_the_pool_at_most_and_stop_no_other() {
    let budget = budget_for(MEMORY);
    let start = &message(&vec![7; MEGABYTE])[..100];
    let mut stalled = Client::new(budget, FAR);
    stalled.open(100);
    for id in stalled.streams.keys() {
        stalled.host.frame(DATA, 0, *id, start);
    }
    let half = budget.buffered.limit() / 2;
    assert!((half - MEGABYTE..half + (32 << 10)).contains(&budget.buffered.used()));

    assert!(Client::new(budget, FAR).request(1, MEGABYTE) <= 17);
}

#[test]
fn a_loan_is_repaid_after_a_minute_of_light_use() {
    let budget = budget_for(MEMORY);
    let mut client = Client::new(budget, FAR);
    client.request(1, MEGABYTE);
    for (seconds, window) in [(30, 2 << 20), (31, 64 << 10)] {
        client.host.now += Duration::from_secs(seconds);
        client.host.calls.tick(client.host.now, true);
        client.receive();
        assert_eq!(client.initial_window, window);
    }

    // The client still has the connection window, until it has used it.
    assert!(budget.buffered.used() > MEGABYTE);
    for _ in 0..110 {
        client.request(1, 20_000);
    }
    assert_eq!(budget.buffered.used(), 0);
}

#[test]
fn a_flood_on_grown_windows_stays_within_the_budget() {
    let budget = budget_for(MEMORY);
    let mut client = Client::new(budget, FAR);
    for _ in 0..3 {
        client.request(4, MEGABYTE);
    }
    assert!(client.connection_window >= 2 << 20);

    // No handler runs.
    let body = message(&vec![7; MEGABYTE]);
    client.open(200);
    for _ in 0..300 {
        client.send(&body);
        client.receive();
        assert!(budget.buffered.used() <= budget.buffered.limit());
    }
    assert!(client.host.calls.is_throttled());
}
