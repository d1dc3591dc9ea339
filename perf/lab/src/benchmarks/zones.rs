//! Three members in three zones: the round trips of each request, and latency under load.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use reeve_bench::client::Client;
use reeve_bench::delay::ping_during;
use reeve_bench::figures::median;
use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;

use super::{Benchmark, DEFAULTS};
use crate::bench::{Bench, completed};
use crate::error::{LabError, LabResult};
use crate::results::{Figure, lower, neutral};
use crate::server::{Server, Setup};
use crate::volume::Volume;

/// Long enough that fsyncs and CPU time do not change a count of round trips.
const FAR: Duration = Duration::from_millis(40);
const SAMPLES: usize = 5;
const KEY: &[u8] = b"zones/key";
const TTL_SECONDS: i64 = 600;

const NEAR: Duration = Duration::from_millis(2);
const IOPS: u32 = 3000;

pub(super) const ROUND_TRIPS: Benchmark = Benchmark {
    name: "round-trips",
    group: Some("zones"),
    title: "the round trips of each request",
    method: "Three idle members are 40 ms apart. A figure is the median of five requests, divided by that time and rounded to half a \
        round trip. An event counts from when its put was sent. The hand-over repeats the requests of the Go client's mutex: the \
        holder's delete, its event at the waiter, and the waiter's two linearizable gets.",
    // The other writes equal a put, and a get with a swap is the sum of both.
    shown: &[
        "Put",
        "Linearizable get",
        "Lease renewal",
        "Event at a follower, after a put on the leader",
        "Hand-over",
    ],
    seconds: 30,
    measure: round_trips,
    ..DEFAULTS
};

pub(super) const LOAD: Benchmark = Benchmark {
    name: "zone-load",
    group: Some("zones"),
    title: "puts and gets on cloud volumes that are 2 ms apart",
    method: "Three members are 2 ms apart, each on its own [emulated cloud volume](../perf/README.md#a-cloud-volume) with 3,000 IOPS and \
        0.5 ms of latency. Twelve connections, spread over all members, send 1,000 puts and 1,000 linearizable gets per second for 20 s \
        (YCSB A).",
    has_tail_latency: true,
    shown: &[
        "2 ms apart, 1,000 puts/s and 1,000 gets/s: put",
        "2 ms apart, 1,000 puts/s and 1,000 gets/s: get p50",
    ],
    seconds: 45,
    measure: load,
    ..DEFAULTS
};

/// Prepares a request on a member, and returns its time alone.
type Request = fn(&mut Member) -> LabResult<Duration>;

#[rustfmt::skip]
const REQUESTS: [(&str, Request); 9] = [
    ("Put", |member| timed(|| member.put())),
    ("Delete", |member| member.put().and_then(|()| timed(|| member.delete()))),
    ("Transaction", |member| member.get().and_then(|revision| timed(|| member.swap(revision)))),
    ("Linearizable get", |member| timed(|| member.get())),
    ("Get, then swap", |member| timed(|| member.get().and_then(|revision| member.swap(revision)))),
    ("Lease grant", |member| timed(|| member.grant())),
    ("Lease revocation", |member| member.grant().and_then(|lease| timed(|| member.revoke(lease)))),
    ("Lease renewal", |member| member.grant().and_then(|lease| timed(|| member.renew(lease)))),
    ("Lease TimeToLive", |member| member.grant().and_then(|lease| timed(|| member.time_to_live(lease)))),
];

fn round_trips(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let server = bench.start(Setup {
        round_trip: Some(FAR),
        ..Setup::members(3)
    })?;
    let roles = server.leader_and_followers()?;
    let [leader, follower, other] = roles.map(|index| Member::connect(&server, index));
    let (mut leader, mut follower, mut other) = (leader?, follower?, other?);

    let mut figures = Vec::new();
    let mut count = |name: String, request: &mut dyn FnMut() -> LabResult<Duration>| {
        let samples = if bench.lab.is_quick { 1 } else { SAMPLES };
        let counts = (0..samples).map(|_| Ok(request()?.div_duration_f64(FAR)));
        let middle = median(counts.collect::<LabResult<_>>()?).unwrap_or(f64::NAN);
        figures.push(neutral(
            format!("{name}: round trips"),
            (middle * 2.0).round() / 2.0,
        ));
        LabResult::Ok(())
    };

    for (name, request) in REQUESTS {
        count(format!("{name}, on a follower"), &mut || {
            request(&mut follower)
        })?;
        count(format!("{name}, on the leader"), &mut || {
            request(&mut leader)
        })?;
    }

    let events = Events::watch(server.client_of(roles[1])?)?;
    for (place, writer) in [
        ("the leader", &mut leader),
        ("the other follower", &mut other),
    ] {
        count(
            format!("Event at a follower, after a put on {place}"),
            &mut || events.after(|| writer.put(), || Ok(())),
        )?;
    }
    count(
        "Hand-over of a mutex between followers".to_owned(),
        &mut || {
            events.after(|| other.put(), || Ok(()))?;
            events.after(
                || other.delete(),
                || follower.get().and_then(|_| follower.get()).map(drop),
            )
        },
    )?;

    if server.leader_and_followers()? != roles {
        return Err(LabError::Server("the leader changed during the run".into()));
    }
    Ok(figures)
}

/// Lets the messages of earlier requests arrive first.
fn timed<T>(request: impl FnOnce() -> LabResult<T>) -> LabResult<Duration> {
    thread::sleep(FAR * 2);
    let start = Instant::now();
    request()?;
    Ok(start.elapsed())
}

/// A client of one member.
struct Member {
    client: Client,
    endpoint: String,
}

impl Member {
    fn connect(server: &Server, index: usize) -> LabResult<Self> {
        Ok(Self {
            client: server.client_of(index)?,
            endpoint: server.endpoint_of(index),
        })
    }

    fn put(&mut self) -> LabResult<()> {
        self.client
            .call(Method::Put, |out| requests::put(out, KEY, b"value", 0))?;
        Ok(())
    }

    fn delete(&mut self) -> LabResult<()> {
        self.client
            .call(Method::DeleteRange, |out| requests::delete(out, KEY, b""))?;
        Ok(())
    }

    /// Returns the key's revision, or 0 if it does not exist.
    fn get(&mut self) -> LabResult<i64> {
        let request = requests::Range {
            key: KEY,
            ..Default::default()
        };
        let response = self.client.call(Method::Range, |out| request.write(out))?;
        Ok(responses::range_keys(&response)
            .next()
            .map_or(0, |found| found.mod_revision))
    }

    fn swap(&mut self, revision: i64) -> LabResult<()> {
        let response = self.client.call(Method::Txn, |out| {
            requests::Txn(out)
                .if_revision(KEY, revision)
                .then_put(KEY, b"swapped", 0);
        })?;
        require(responses::txn_succeeded(&response), "a swap failed")
    }

    fn grant(&mut self) -> LabResult<i64> {
        let response = self.client.call(Method::LeaseGrant, |out| {
            requests::lease_grant(out, TTL_SECONDS)
        })?;
        Ok(responses::lease(&response).0)
    }

    fn revoke(&mut self, lease: i64) -> LabResult<()> {
        self.client
            .call(Method::LeaseRevoke, |out| requests::lease(out, lease))?;
        Ok(())
    }

    fn renew(&mut self, lease: i64) -> LabResult<()> {
        let response = self
            .client
            .call(Method::LeaseKeepAlive, |out| requests::lease(out, lease))?;
        require(
            responses::lease(&response) == (lease, TTL_SECONDS),
            "a renewal failed",
        )
    }

    /// Uses the JSON gateway, because the load generator's client lacks this method.
    fn time_to_live(&self, lease: i64) -> LabResult<()> {
        let body = format!("{{\"ID\": \"{lease}\"}}");
        let request = format!(
            "POST /v3/lease/timetolive HTTP/1.1\r\nHost: {}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            self.endpoint,
            body.len()
        );

        let mut response = String::new();
        let exchange = TcpStream::connect(&self.endpoint).and_then(|mut stream| {
            stream.write_all(request.as_bytes())?;
            stream.read_to_string(&mut response)
        });
        exchange.map_err(|error| LabError::Server(format!("TimeToLive: {error}")))?;
        require(
            response.contains("grantedTTL"),
            "TimeToLive did not find the lease",
        )
    }
}

fn require(condition: bool, otherwise: &str) -> LabResult<()> {
    condition
        .then_some(())
        .ok_or_else(|| LabError::WrongResult(otherwise.to_owned()))
}

/// A watch on the key, which signals each response. It ends with its server.
struct Events(Receiver<()>);

impl Events {
    fn watch(mut client: Client) -> LabResult<Self> {
        let revision = client.count(KEY, b"")?.1;
        let (sender, signals) = mpsc::channel();
        thread::spawn(move || {
            let create =
                |out: &mut Vec<u8>| requests::watch_create(out, KEY, b"", revision + 1, false);
            let signal = |response: &[u8]| {
                let _ = sender.send(());
                responses::revision(response)
            };
            client.watch(create, signal, |_| true)
        });

        // The first response confirms the creation.
        let events = Self(signals);
        events.next()?;
        Ok(events)
    }

    fn next(&self) -> LabResult<()> {
        require(
            self.0.recv_timeout(Duration::from_secs(60)).is_ok(),
            "a watch response is missing",
        )
    }

    /// The time from the start of `write` until its event has arrived and `reaction` has returned. The writer's response may come later.
    fn after(
        &self,
        write: impl FnOnce() -> LabResult<()> + Send,
        reaction: impl FnOnce() -> LabResult<()>,
    ) -> LabResult<Duration> {
        thread::scope(|scope| {
            let mut writer = None;
            let time = timed(|| {
                writer = Some(scope.spawn(write));
                self.next().and_then(|()| reaction())
            });
            let written = writer.map(|writer| {
                writer
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            });
            written.transpose().and(time)
        })
    }
}

fn load(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    // Declared first, so that they are removed after the members have exited.
    let volumes = (0..3)
        .map(|_| Volume::on_cloud_disk(&bench.lab.data))
        .collect::<LabResult<Vec<_>>>()?;
    let server = bench.start(Setup {
        round_trip: Some(NEAR),
        volumes: volumes
            .iter()
            .map(|(volume, _)| volume.mount_point())
            .collect(),
        ..Setup::members(3)
    })?;

    let keys = bench.count(100_000);
    bench.fill(&server, keys, "--conns=6 --clients=600")?;
    // The checkpoints that follow the loading must not use up the IOPS of the measurement.
    bench.sleep(8);
    volumes.iter().for_each(|(_, disk)| disk.limit(Some(IOPS)));

    let (rate, timing) = (bench.count(2000), bench.timing(2, 20));
    let workload = format!("ycsb a --rate={rate} --conns=12 --key-space-size={keys} {timing}");
    let (result, round_trips) = ping_during(NEAR, || bench.run(&server, &workload))?;
    let result = result?;

    let name = "2 ms apart, 1,000 puts/s and 1,000 gets/s";
    let mut figures = Vec::new();
    for (operation, request) in [("update", "put"), ("get", "get")] {
        let latency = completed(&result, operation)?.latency_us;
        figures.push(lower(
            format!("{name}: {request} p50, ms"),
            latency.p50 / 1e3,
        ));
        figures.push(lower(
            format!("{name}: {request} p99, ms"),
            latency.p99 / 1e3,
        ));
    }
    let round_trip = median(round_trips).unwrap_or(f64::NAN);
    figures.push(neutral(
        format!("{name}: measured round trip, p50, ms"),
        round_trip / 1e3,
    ));
    Ok(figures)
}
