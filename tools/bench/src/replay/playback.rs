//! One replay on one cluster: loads the keys, measures the changes, and checks the outcome.

use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::Serialize;

use super::driver::{
    OPERATIONS, Repetition, ReplayDriver, Settings, Shared, WRITE, lease_id, lock,
};
use super::feed::{Feed, Phase};
use super::script::Script;
use super::state;
use super::window::MAX_IN_FLIGHT;
use crate::client::Client;
use crate::clock::nanos;
use crate::compactions::compact;
use crate::control_plane::Usage;
use crate::error::{BenchError, BenchResult};
use crate::messages::responses;
use crate::method::Method;
use crate::observer::Observer;
use crate::options::RunOptions;
use crate::plan::{Group, Plan};
use crate::result::RunResult;
use crate::run::{self, Outcome};
use crate::servers::Servers;
use crate::settle;
use crate::target::Target;

const CONNECTIONS_PER_ENDPOINT: usize = 4;
const COUNT_TIMEOUT: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// etcd's size includes a write only after the next commit of its backend.
const BACKEND_COMMIT_DELAY: Duration = Duration::from_millis(200);

/// The servers' resource usage at one time. CPU and memory are sums over the local members; the sizes are one member's.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Sample {
    pub(super) second: f64,
    pub(super) cpu_seconds: f64,
    pub(super) anonymous_bytes: u64,
    pub(super) database_bytes: u64,
    pub(super) bytes_in_use: u64,
}

/// The result of a replay.
#[derive(Serialize)]
pub(crate) struct Playback {
    #[serde(flatten)]
    pub(crate) outcome: Outcome,
    /// How often the trace was replayed.
    pub(super) passes: u64,
    /// The writes that only an earlier write to their key held back.
    pub(super) serialized_writes: u64,
    pub(super) samples: Vec<Sample>,
    /// Neither check runs if the replay ends early.
    pub(super) state_violation: Option<String>,
    pub(super) event_violation: Option<String>,
    /// The observer's part of the HTML report.
    #[serde(skip)]
    pub(super) sections: String,
}

impl Playback {
    /// Fails unless the replay on the server `name` was complete and correct.
    pub(crate) fn check(&self, name: &str) -> BenchResult<()> {
        let violations = [&self.state_violation, &self.event_violation];
        let violations = Vec::from_iter(violations.into_iter().flatten().cloned());
        if !violations.is_empty() {
            return Err(BenchError::Violation(format!(
                "{name}: {}",
                violations.join("; ")
            )));
        }
        let result = &self.outcome.result;
        match result.ended_early.as_ref().or(result.errors.keys().next()) {
            Some(reason) => Err(BenchError::Partial(format!("{name}: {reason}"))),
            None => Ok(()),
        }
    }
}

/// Fails if any endpoint has a key, and returns the highest revision. Unrelated servers can share a cluster ID, so each is asked.
fn check_empty(target: &Target) -> BenchResult<i64> {
    let mut highest = 0;
    for endpoint in &target.endpoints {
        let (keys, revision) =
            Client::connect(target, endpoint, COUNT_TIMEOUT)?.count(b"\0", b"\0")?;
        if keys > 0 {
            return Err(BenchError::Options(format!(
                "{} is not empty, and replay would overwrite the recorded keys in it; use an empty server, or \
                 `reeve-bench versus replay`, which starts temporary ones",
                endpoint.authority
            )));
        }
        highest = highest.max(revision);
    }
    Ok(highest)
}

/// A cluster that has no keys of its own.
pub(crate) struct Destination {
    servers: Servers,
    run: RunOptions,
    lease_base: i64,
    /// Whether the recorded compactions are replayed. A store that has a history may have tenants behind a proxy's namespace.
    pub(crate) compacts: bool,
    pub(crate) repetition: Option<Repetition>,
}

impl Destination {
    /// Fails if the cluster has a key.
    pub(crate) fn connect(run: &RunOptions) -> BenchResult<Self> {
        let servers = Servers::connect(&run.target)?;
        let revision = check_empty(&servers.target)?;
        Ok(Self {
            servers,
            run: run.clone(),
            lease_base: i64::from(fastrand::i32(1..)) << 32,
            compacts: revision <= 1,
            repetition: None,
        })
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.servers.target.tls.is_some()
    }

    pub(crate) fn replay(
        &self,
        script: &Script,
        speed: f64,
        observer: &mut dyn Observer,
        stop: &Arc<AtomicBool>,
    ) -> BenchResult<Playback> {
        // In a comparison, hours can have passed since the first check.
        check_empty(&self.servers.target)?;
        let shared = Arc::new(Mutex::new(Shared {
            feed: Feed::open(script)?,
            violation: None,
            empty_deletes: 0,
            repetition: self.repetition.clone(),
            passes: 1,
            serialized_writes: 0,
        }));
        let mut settings = Settings {
            phase: Phase::Leases,
            speed: f64::INFINITY,
            timeout: nanos(script.options.timeout),
            lease_base: self.lease_base,
            revision: 0,
            watchers: 0,
            active_watchers: 0,
            compacts: self.compacts,
        };
        self.load(settings, &shared, stop)?;
        let (keys, bytes) = (script.contents.keys, script.contents.bytes);
        settle::after_loading(keys, bytes, &[&self.servers], stop)?;

        settings.phase = Phase::Changes;
        settings.speed = speed;
        settings.revision = self.servers.client()?.count(b"\0", b"")?.1;
        settings.watchers = script.watchers;
        settings.active_watchers = script.active_watchers;
        let duration = script.duration(speed);
        observer.begin(&self.servers, Duration::ZERO, duration);
        let (measured, samples) =
            self.sample_during(|| self.run_phase(settings, duration, &shared, stop));
        let mut outcome = measured?;
        let sections = observer.end(&self.servers);
        let result = &mut outcome.result;
        self.count_skipped_compactions(script, result);
        let mut state_violation = None;
        if result.ended_early.is_none() {
            let empty_deletes = lock(&shared).empty_deletes;
            let target = &self.servers.target;
            match state::check(script, target, self.lease_base, empty_deletes, stop) {
                Ok(violation) => state_violation = violation,
                Err(error) => {
                    result.ended_early = Some(format!("checking the final state: {error}"))
                }
            }
        }

        let mut shared = lock(&shared);
        Ok(Playback {
            outcome,
            samples,
            state_violation,
            event_violation: shared.violation.take(),
            passes: shared.passes,
            serialized_writes: shared.serialized_writes,
            sections,
        })
    }

    /// Grants the leases and writes the initial keys.
    fn load(
        &self,
        settings: Settings,
        shared: &Arc<Mutex<Shared>>,
        stop: &Arc<AtomicBool>,
    ) -> BenchResult<()> {
        for phase in [Phase::Leases, Phase::Keys] {
            let outcome =
                self.run_phase(Settings { phase, ..settings }, Duration::ZERO, shared, stop)?;
            if let Some(reason) = outcome.result.ended_early {
                return Err(BenchError::Partial(format!("loading: {reason}")));
            }
        }
        Ok(())
    }

    fn count_skipped_compactions(&self, script: &Script, result: &mut RunResult) {
        let skipped = script.contents.compactions.len() as u64;
        if !self.compacts && skipped > 0 {
            let name = "compactions that were skipped because the server is not new";
            result.counters.insert(name.to_owned(), skipped);
        }
    }

    fn run_phase(
        &self,
        settings: Settings,
        duration: Duration,
        shared: &Arc<Mutex<Shared>>,
        stop: &Arc<AtomicBool>,
    ) -> BenchResult<Outcome> {
        let is_measured = settings.phase == Phase::Changes;
        let mut run = self.run.clone();
        // With a total, the driver decides when the run ends.
        run.total = Some(u64::MAX);
        run.duration = duration;
        run.clients = Some(MAX_IN_FLIGHT);
        run.output.probe_dir.take_if(|_| !is_measured);
        let shared = Arc::clone(shared);
        let plan = Plan {
            name: if is_measured { "replay" } else { "load" }.to_owned(),
            operations: OPERATIONS.map(str::to_owned).into(),
            groups: vec![Group {
                threads: 1,
                links: CONNECTIONS_PER_ENDPOINT * self.servers.target.endpoints.len(),
                follower: false,
                value_bytes: None,
                make: Box::new(move |context| {
                    Box::new(ReplayDriver::new(settings, Arc::clone(&shared), context))
                }),
            }],
            to_load: Vec::new(),
            cost_per: Some(WRITE),
        };
        run::run(&plan, &run, &self.servers, stop)
    }

    fn sample_during<T>(&self, work: impl FnOnce() -> T) -> (T, Vec<Sample>) {
        const DB_SIZE: u32 = 3;
        const DB_SIZE_IN_USE: u32 = 9;
        let started = Instant::now();
        let mut client = self.servers.client().ok();
        let mut sample = move || {
            let status = client.as_mut()?.call(Method::Status, |_| {});
            // Each further request to a server that hangs would delay the end of the run.
            let status = status.map_err(|_| client = None).ok()?;
            let usage = Usage::read(&self.servers);
            Some(Sample {
                second: started.elapsed().as_secs_f64(),
                cpu_seconds: usage.cpu_seconds,
                anonymous_bytes: usage.anonymous_bytes,
                database_bytes: responses::number_of(&status, DB_SIZE).unsigned_abs(),
                bytes_in_use: responses::number_of(&status, DB_SIZE_IN_USE).unsigned_abs(),
            })
        };
        let (is_working, end) = channel::<()>();
        std::thread::scope(|scope| {
            let sampler = scope.spawn(move || {
                let mut samples = Vec::from_iter(sample());
                while end.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    samples.extend(sample());
                }
                std::thread::sleep(BACKEND_COMMIT_DELAY);
                samples.extend(sample());
                samples
            });
            let outcome = work();
            drop(is_working);
            (outcome, sampler.join().unwrap_or_default())
        })
    }

    /// Removes the trace's keys and leases. It compacts only if no other key remains.
    pub(crate) fn clear(&self, script: &Script) -> BenchResult<()> {
        state::delete_keys(script, self.servers.client()?)?;
        let leases = (1..=script.contents.leases).map(|number| lease_id(self.lease_base, number));
        self.servers
            .revoke(&Vec::from_iter(leases), script.options.timeout);
        if self.compacts {
            check_empty(&self.servers.target)?;
            compact(&self.servers, true)?;
        }
        Ok(())
    }
}
