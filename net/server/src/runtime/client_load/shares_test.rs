//! Clients of one limit, in virtual time.

use super::bucket::Rates;
use super::shares::{Demand, Flow, MAX_WAITING, Shares};
use std::time::{Duration, Instant};

const MB: u64 = 1_000_000;
const SECONDS: u64 = 60;

/// A connection that repeats a request, or a watch stream that sends `response` bytes at an interval.
#[derive(Clone, Copy, Default)]
struct Client {
    /// The requests that it keeps in flight; 0 for a watcher.
    concurrency: u64,
    request: u64,
    response: u64,
    /// It uses a new connection for each request or event.
    reconnects: bool,
    /// Its responses are empty every other time, so that every estimate is wrong.
    alternates: bool,
    /// The milliseconds between two events.
    interval: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Outcome {
    count: u64,
    bytes: u64,
    /// The most milliseconds between two responses.
    longest_gap: u64,
    last_at: u64,
}

impl Outcome {
    fn record(&mut self, bytes: u64, at: u64) {
        (self.count, self.bytes) = (self.count + 1, self.bytes + bytes);
        self.longest_gap = self.longest_gap.max(at - self.last_at);
        self.last_at = at;
    }
}

fn lister(concurrency: u64, response: u64) -> Client {
    Client {
        concurrency,
        response,
        ..Client::default()
    }
}

fn watcher(interval: u64, response: u64) -> Client {
    Client {
        interval,
        ..lister(0, response)
    }
}

fn demand(connection: u32, request_bytes: u64) -> Demand {
    let is_watch = false;
    Demand {
        flow: Flow {
            connection,
            is_watch,
        },
        request_bytes,
        held_bytes: request_bytes,
        estimate: None,
    }
}

fn rates(requests: Option<u64>, bytes: Option<u64>) -> Rates {
    Rates { requests, bytes }
}

/// Runs the clients for [`SECONDS`]. Each response takes one millisecond.
fn run(rates: Rates, clients: &[Client]) -> Vec<Outcome> {
    let start = Instant::now();
    let mut shares = Shares::<(usize, Flow)>::new(rates, start);
    let mut outcomes = vec![Outcome::default(); clients.len()];
    let mut in_flight = vec![0; clients.len()];
    let mut last_responses = vec![None; clients.len()];
    let (mut admitted, mut connections) = (Vec::new(), clients.len() as u32..);

    for at in 0..SECONDS * 1000 {
        for ((index, flow), paid) in admitted.drain(..) {
            let (client, outcome): (&Client, &mut Outcome) =
                (&clients[index], &mut outcomes[index]);
            let is_empty = client.alternates && outcome.count % 2 == 0;
            let response = if is_empty { 0 } else { client.response };
            shares.settle(flow, paid, Some(response));
            outcome.record(client.request + response, at);
            in_flight[index] -= 1;
            last_responses[index] = Some(response).filter(|_| !client.reconnects);
        }
        shares.advance(start + Duration::from_millis(at), &mut admitted);

        for (index, client) in clients.iter().enumerate() {
            let mut demand = demand(index as u32, client.request);
            let is_write = client.request > 0;
            (demand.held_bytes, demand.estimate) =
                (0, last_responses[index].or(is_write.then_some(0)));
            demand.flow.is_watch = client.concurrency == 0;

            let is_due = at >= outcomes[index].last_at + client.interval;
            if demand.flow.is_watch && is_due && !shares.holds(demand.flow) {
                shares.charge(demand.flow, client.response);
                outcomes[index].record(client.response, at);
            }
            while in_flight[index] < client.concurrency {
                in_flight[index] += 1;
                if client.reconnects {
                    demand.flow.connection = connections.next().unwrap();
                }
                match shares.try_admit(demand) {
                    Some(paid) => admitted.push(((index, demand.flow), paid)),
                    None => assert!(shares.enqueue(demand, (index, demand.flow)).is_some()),
                }
            }
        }
    }
    outcomes
}

fn bytes_per_second(outcomes: &[Outcome]) -> u64 {
    outcomes.iter().map(|outcome| outcome.bytes).sum::<u64>() / SECONDS
}

#[track_caller]
fn assert_near(found: u64, expected: u64) {
    assert!(found.abs_diff(expected) <= expected / 7, "{found}");
}

#[test]
fn the_stricter_rate_decides() {
    let count = |rates, response| run(rates, &[lister(50, response)])[0].count;
    assert_near(count(rates(Some(10), None), 1 << 30), 10 * SECONDS);
    assert_near(count(rates(Some(10), Some(MB)), 100), 10 * SECONDS);
    assert_near(count(rates(Some(10), Some(500)), 100), 5 * SECONDS);
    assert_eq!(count(rates(None, Some(MB)), 10 * MB), SECONDS / 10);
    assert_eq!(count(rates(Some(0), None), 0), 0);
    assert_eq!(count(rates(Some(10), Some(0)), 0), 0);
}

#[test]
fn lists_do_not_starve_a_watcher() {
    for (listers, response) in [(1, MB / 2), (20, MB / 2), (1, 5 * MB), (20, 5 * MB)] {
        let mut clients = vec![lister(10, response); listers];
        clients.push(watcher(100, 200));
        let watched = run(rates(None, Some(MB)), &clients)[listers];
        assert_near(watched.count, 10 * SECONDS);
    }
}

#[test]
fn a_modest_connection_does_not_wait_behind_a_flooder() {
    let writer = Client {
        request: 200_000,
        ..lister(100, 0)
    };
    for flooder in [
        writer,
        lister(100, MB / 2),
        lister(100, 5 * MB),
        watcher(1, MB),
    ] {
        let outcomes = run(rates(None, Some(MB)), &[flooder, lister(1, 10_000)]);
        assert_near(bytes_per_second(&outcomes[1..]), MB / 2);
        assert!(outcomes[1].longest_gap <= 1100, "{outcomes:?}");
    }

    let outcomes = run(rates(Some(100), None), &[lister(1000, 0), lister(1, 0)]);
    assert_near(outcomes[1].count, 50 * SECONDS);
}

#[test]
fn busy_connections_and_watchers_get_equal_shares() {
    let clients = [
        lister(100, 300_000),
        lister(2, 20_000),
        watcher(1, 400_000),
        watcher(1, 5_000),
    ];
    for outcome in run(rates(None, Some(MB)), &clients) {
        assert_near(bytes_per_second(&[outcome]), MB / 4);
    }
}

#[test]
fn neither_new_connections_nor_wrong_estimates_evade_the_limit() {
    for (reconnects, alternates) in [(true, false), (false, true), (true, true)] {
        for response in [100_000, MB] {
            let client = Client {
                reconnects,
                alternates,
                ..lister(1, response)
            };
            let outcomes = run(rates(None, Some(MB)), &[client; 4]);
            assert_near(bytes_per_second(&outcomes), MB);
        }
    }
}

#[test]
fn many_large_reads_do_not_stop_a_modest_connection() {
    let heartbeat = Client {
        request: 100,
        reconnects: true,
        ..lister(1, 0)
    };
    for modest in [heartbeat, lister(1, 100)] {
        let mut clients = vec![lister(1, 12 * MB); 10];
        clients.push(modest);
        let outcome = run(rates(None, Some(MB)), &clients)[10];
        assert!(outcome.count > 10 * SECONDS, "{outcome:?}");
    }
}

#[test]
fn large_calls_on_new_connections_get_the_rate_after_a_bounded_burst() {
    for (request, response) in [(3 * MB, 0), (0, 3 * MB)] {
        let client = Client {
            request,
            reconnects: true,
            ..lister(1, response)
        };
        let rate = bytes_per_second(&run(rates(None, Some(MB)), &[client]));
        assert!((MB..MB * 5 / 4).contains(&rate), "{rate}");
    }
}

#[test]
fn an_idle_client_saves_one_second() {
    let start = Instant::now();
    let mut shares = Shares::<()>::new(rates(Some(10), None), start);
    shares.advance(start + Duration::from_secs(60), &mut Vec::new());
    let burst = std::iter::from_fn(|| shares.try_admit(demand(0, 0)));
    assert_eq!(burst.count(), 10);
}

#[test]
fn a_full_queue_refuses_only_the_connection_that_fills_it() {
    for (request_bytes, places) in [(10, MAX_WAITING), (1 << 20, 16)] {
        let mut shares = Shares::new(rates(Some(0), None), Instant::now());
        let mut fill = |connection| {
            std::iter::from_fn(|| shares.enqueue(demand(connection, request_bytes), ())).count()
        };
        assert_eq!([fill(0), fill(1), fill(0)], [places, places / 2, 0]);
    }
}

#[test]
fn a_changed_limit_admits_the_waiting_requests_of_a_connection_in_order() {
    let (now, mut admitted) = (Instant::now(), Vec::new());
    let mut shares = Shares::new(rates(Some(0), Some(0)), now);
    let tickets = [1, 2, 3].map(|number| shares.enqueue(demand(0, 10), number).unwrap());
    shares.charge(demand(0, 0).flow, MB);
    shares.advance(now, &mut admitted);
    assert_eq!(shares.cancel(demand(0, 0).flow, tickets[1]), Some(2));

    shares.set_rates(Rates::default(), now);
    shares.advance(now, &mut admitted);
    assert_eq!(
        Vec::from_iter(admitted.iter().map(|(number, _)| *number)),
        [1, 3]
    );
    assert_eq!(shares.waiting(), 0);
}
