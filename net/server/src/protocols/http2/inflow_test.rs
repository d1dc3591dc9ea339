//! Back-pressure on requests, against a client that interleaves its streams like grpc-go.

use super::calls::ReadyCall;
use super::test_host::*;
use std::collections::BTreeMap;

const MEMORY: usize = 64 << 20;

/// Sends one frame of each stream in turn, within all windows.
struct Client {
    host: Host,
    body: Vec<u8>,
    /// For each unfinished stream: the bytes sent, and its current window minus the initial window.
    streams: BTreeMap<u32, (usize, i64)>,
    initial_window: i64,
    connection_window: i64,
    failures: usize,
}

impl Client {
    fn new(mut host: Host, streams: u32, bytes: usize) -> Self {
        let ids = (0..streams).map(|number| 2 * number + 1);
        for id in ids.clone() {
            host.headers(id, UNARY, &[GRPC], 0);
        }
        Client {
            host,
            body: message(&vec![7; bytes]),
            streams: ids.map(|id| (id, (0, 0))).collect(),
            initial_window: 64 << 10,
            connection_window: 64 << 10,
            failures: 0,
        }
    }

    /// Sends one frame on each stream that has window left, and only then reads the server's frames. Returns false if nothing was
    /// sent or received.
    fn round_trip(&mut self) -> bool {
        let mut has_sent = false;
        for (id, (sent, credit)) in &mut self.streams {
            let window = (self.initial_window + *credit).min(self.connection_window);
            let length = (window.clamp(0, 16_384) as usize).min(self.body.len() - *sent);
            if length > 0 {
                let piece = &self.body[*sent..*sent + length];
                *sent += length;
                *credit -= length as i64;
                self.connection_window -= length as i64;
                self.host
                    .frame(DATA, u8::from(*sent == self.body.len()), *id, piece);
                has_sent = true;
            }
        }
        self.streams.retain(|_, (sent, _)| *sent < self.body.len());
        let frames = self.host.written();
        for frame in &frames {
            match (frame.kind, self.streams.get_mut(&frame.stream)) {
                (SETTINGS, _) => {
                    self.initial_window = frame.number().into();
                    self.host.frame(SETTINGS, ACK, 0, &[]);
                }
                (WINDOW_UPDATE, _) if frame.stream == 0 => {
                    self.connection_window += i64::from(frame.number())
                }
                (WINDOW_UPDATE, Some((_, credit))) => *credit += i64::from(frame.number()),
                (HEADERS, _) => self.failures += 1,
                (kind, _) => assert_ne!(kind, GOAWAY),
            }
        }
        has_sent || !frames.is_empty()
    }
}

#[test]
fn interleaved_requests_all_arrive_within_the_budget() {
    for (streams, bytes) in [(2000, 20_000), (40, 1_500_000)] {
        let budget = budget_for(MEMORY);
        let mut client = Client::new(Host::with_budget(budget), streams, bytes);
        let mut served = 0;
        while served < streams {
            // The handlers are slow: they finish only when the client can send no more.
            while client.round_trip() {
                let used = budget.buffered.used() + budget.serving.used();
                assert!(used < MEMORY / 6, "{used} bytes are held");
            }
            let ready: Vec<ReadyCall> = std::mem::take(&mut client.host.ready);
            assert!(!ready.is_empty(), "deadlock after {served} requests");
            for call in ready {
                assert_eq!(client.host.serve(call).unwrap().len(), bytes);
                served += 1;
            }
        }
        assert_eq!(client.failures, 0);
        client.round_trip();
        assert_eq!(
            client.initial_window,
            64 << 10,
            "throttling must have ended"
        );
        assert_eq!(budget.buffered.used() + budget.serving.used(), 0);
    }
}

#[test]
fn a_client_that_ignores_the_smaller_windows_gets_no_connection_window() {
    let budget = budget_for(MEMORY);
    let mut host = Host::with_budget(budget);
    let start = &message(&[0; 100_000])[..16_000];
    let mut stream = 1;
    while !host.calls.is_finished() {
        host.headers(stream, UNARY, &[GRPC], 0);
        host.frame(DATA, 0, stream, start);
        stream += 2;
        assert!(budget.buffered.used() < budget.buffered.limit());
    }
}

#[test]
fn an_unused_reservation_expires_while_memory_is_short() {
    let budget = budget_for(MEMORY);
    let mut client = Client::new(Host::with_budget(budget), 100, 1_500_000);
    while budget.serving.used() == 0 {
        assert!(client.round_trip());
    }
    let mut other_usage = budget.serving.charge();
    let mut failures_after_a_while = |client: &mut Client, used| {
        other_usage.set(used);
        for _ in 0..11 {
            client.host.calls.tick(client.host.now, true);
        }
        let frames = client.host.written();
        frames.iter().filter(|frame| frame.kind == HEADERS).count()
    };
    assert_eq!(failures_after_a_while(&mut client, 0), 0);
    assert_eq!(failures_after_a_while(&mut client, MEMORY), 1);
}

#[test]
fn a_connection_is_held_back_until_its_requests_have_stopped_waiting() {
    let mut host = Host::new();
    host.calls.hold_back();
    for (waiting, checks, is_throttled) in [(1, 30, true), (0, 9, true), (0, 1, false)] {
        host.calls.info.load.limited_calls.set(waiting);
        for _ in 0..checks {
            host.calls.tick(host.now, true);
        }
        assert_eq!(host.calls.is_throttled(), is_throttled);
    }
}
