//! Sends the same random requests to Reeve and etcd 3.4, and compares statuses, headers, bodies and the events of waiters.

mod generate;
mod side;

use crate::client::{Client, Waiter};
use crate::servers;
use generate::{Generator, Request};
use reeve_testing::{notice, random::Random, tier};
use serde_json::Value;
use side::Side;
use std::collections::BTreeMap;

const REQUESTS_PER_ROUND: usize = 200;
const RECENT_KEYS: usize = 12;

/// The same `wait=true` request, open on both servers.
struct Waiters {
    key: String,
    query: String,
    is_stream: bool,
    /// The number of writes before the wait began.
    writes_before: usize,
    per_side: [Waiter; 2],
}

struct Comparison {
    /// etcd, then Reeve.
    sides: [Side; 2],
    generator: Generator,
    requests: u64,
    outcomes: BTreeMap<String, u64>,
}

#[test]
fn random_requests_agree_with_etcd() {
    let Some(etcd) = servers::etcd() else { return };
    let mut comparison = Comparison {
        sides: [
            Side::start(etcd, true),
            Side::start(servers::reeve(), false),
        ],
        generator: Generator {
            random: Random::with_logged_seed("random_requests_agree_with_etcd"),
            recent: Vec::new(),
        },
        requests: 0,
        outcomes: BTreeMap::new(),
    };
    while comparison.requests < tier::size(3_000, 3_000, 6_000) {
        comparison.round();
    }
    let (requests, outcomes) = (comparison.requests, &comparison.outcomes);
    notice(&format!("{requests} requests agree: {outcomes:?}"));
    let expected = "get set create update compareAndSwap delete compareAndDelete \
                    100 101 102 104 105 107 108 201 202 203 209 210 211 event";
    for outcome in expected.split_whitespace() {
        assert!(outcomes.contains_key(outcome), "no {outcome} occurred");
    }
}

impl Comparison {
    fn round(&mut self) {
        let mut waiters = Vec::new();
        for _ in 0..REQUESTS_PER_ROUND {
            if self.generator.random.chance(4, 100) {
                waiters.push(self.start_waiters());
            } else {
                let request = self.generator.request();
                self.compare(&request);
            }
            self.requests += 1;
        }
        self.compare(&Request::new("GET", "/", "recursive=true"));
        for waiters in waiters {
            self.finish_waiters(waiters);
        }
    }

    fn compare(&mut self, request: &Request) {
        let writes_before = self.sides[0].writes();
        self.sides.iter_mut().for_each(|side| side.send(request));
        let [etcd, reeve] = self.sides.each_mut().map(|side| side.receive(request));
        assert!(etcd == reeve, "{request:?}\netcd:  {etcd}\nreeve: {reeve}");
        let body = &etcd["body"];
        let action = body["action"].as_str().map(str::to_owned);
        self.count(action.unwrap_or_else(|| body["errorCode"].to_string()));
        let write = self.sides[0].writes();
        if write > writes_before && request.method != "DELETE" {
            let mut key = request.key.trim_end_matches('/').to_owned();
            if request.method == "POST" {
                key += &format!("/[{write}]");
            }
            let recent = &mut self.generator.recent;
            recent.push((key, write));
            recent.drain(..recent.len().saturating_sub(RECENT_KEYS));
        }
    }

    fn count(&mut self, outcome: String) {
        *self.outcomes.entry(outcome).or_default() += 1;
    }

    fn start_waiters(&mut self) -> Waiters {
        let mut key = self.generator.key();
        let random = &mut self.generator.random;
        if random.chance(40, 100) {
            key.truncate(key.rfind('/').unwrap_or(0));
        }
        let (is_stream, writes_before) = (random.chance(50, 100), self.sides[0].writes());
        // On the root directory, only a recursive wait ever returns.
        let recursive = key.is_empty() || random.chance(60, 100);
        let mut query = format!("recursive={recursive}&stream={is_stream}");
        // etcd never sends a second event on a stream whose `waitIndex` is in the past.
        if !is_stream && writes_before > 50 && random.chance(70, 100) {
            query += &format!(
                "&waitIndex={{{}}}",
                writes_before - random.below(50) as usize
            );
        }
        let start =
            |side: &Side| Client::new(&side.server).wait(&side.expand(&key), &side.expand(&query));
        let per_side = self.sides.each_ref().map(start);
        let heads = [0, 1].map(|side| self.sides[side].normalize_head(&per_side[side].head));
        assert_eq!(heads[0], heads[1], "wait for {key}?{query}");
        Waiters {
            key,
            query,
            is_stream,
            writes_before,
            per_side,
        }
    }

    /// Writes the watched key, which guarantees a final event, and compares all events up to that one.
    fn finish_waiters(&mut self, mut waiters: Waiters) {
        let key = if waiters.key.is_empty() {
            "/a"
        } else {
            &waiters.key
        };
        let top = format!("/{}", key.split('/').nth(1).unwrap());
        self.compare(&Request::new("DELETE", &top, "recursive=true"));
        self.compare(&Request::new("PUT", key, "value=x"));
        let last = self.sides[0].writes();
        let [mut etcd, reeve] = [0, 1].map(|side| {
            let mut events = Vec::new();
            while let Some(mut event) = waiters.per_side[side].next() {
                self.sides[side].normalize(&mut event);
                let is_last = waiters.is_stream && write_number(&event) == last;
                events.push(event);
                if is_last {
                    break;
                }
            }
            events
        });
        // etcd sends the deletion of the watched node twice on a stream.
        etcd.dedup();
        if etcd != reeve && is_unrelated_past_deletion(&etcd[0], &waiters) {
            assert!(write_number(&reeve[0]) > write_number(&etcd[0]));
            return self.count("unrelated past deletion".to_owned());
        }
        let (key, query) = (&waiters.key, &waiters.query);
        for position in 0..etcd.len().max(reeve.len()) {
            let [etcd, reeve] =
                [&etcd, &reeve].map(|events| Value::from(events.get(position).cloned()));
            assert!(
                etcd == reeve,
                "wait for {key}?{query}\netcd:  {etcd}\nreeve: {reeve}"
            );
            self.count("event".to_owned());
        }
    }
}

fn write_number(event: &Value) -> usize {
    let index = event["node"]["modifiedIndex"].as_str().unwrap();
    index.trim_matches(['{', '}']).parse().unwrap()
}

/// Whether etcd returned a deletion that did not affect the watched key. When it searches its event history, etcd matches the
/// deletion of any directory whose name is a string prefix of the key, even if the key did not exist. The streaming waits cover the
/// deletions that do affect a key.
fn is_unrelated_past_deletion(event: &Value, waiters: &Waiters) -> bool {
    let deleted = event["node"]["key"].as_str().unwrap();
    let key = waiters.key.replace("%C3%A9%20%25", "é %");
    event["action"] == "delete"
        && event["node"]["dir"] == true
        && write_number(event) <= waiters.writes_before
        && key.starts_with(deleted)
        && key != deleted
}
