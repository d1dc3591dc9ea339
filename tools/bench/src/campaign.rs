//! Runs one workload at several rates: either a list of steps, or a search for the highest rate within a p99 latency limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::error::BenchResult;
use super::keys::Inserts;
use super::load::load;
use super::options::{RateList, RunOptions, Workload};
use super::plan::Plan;
use super::report::printer;
use super::result::{Campaign, OperationResult, RunResult};
use super::run::{Outcome, run};
use super::servers::Servers;

/// Connects to a workload's servers and loads the keys that it needs.
///
/// # Errors
/// [`super::error::BenchError`] if the options are invalid, or connecting or loading fails.
pub(crate) fn prepare(workload: &Workload, stop: &Arc<AtomicBool>) -> BenchResult<Servers> {
    let (servers, plan) = connect(workload)?;
    load_keys(workload, &plan, &servers, stop)?;
    Ok(servers)
}

/// Checks the options before a server is contacted, so the store's revision is not known yet.
pub(crate) fn validate(workload: &Workload) -> BenchResult<Plan> {
    let first_rate = workload.run_options().rate.0.first().copied();
    Plan::new(&with_rate(workload, first_rate), || Ok(i64::MAX))
}

/// The first half of [`prepare`], which writes nothing.
pub(crate) fn connect(workload: &Workload) -> BenchResult<(Servers, Plan)> {
    let options = workload.run_options();
    let plan = validate(workload)?;
    let servers = Servers::connect(&options.target)?;
    let endpoints = &servers.target.endpoints;
    if let Some(unused) = endpoints
        .get(options.conns..)
        .filter(|rest| !rest.is_empty())
    {
        let names: Vec<&str> = unused.iter().map(|one| one.authority.as_str()).collect();
        printer::error_line(format!(
            "NOTE: --conns {} leaves these endpoints unused: {}",
            options.conns,
            names.join(", ")
        ));
    }
    Ok((servers, plan))
}

/// The second half of [`prepare`].
pub(crate) fn load_keys(
    workload: &Workload,
    plan: &Plan,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<()> {
    for (space, values) in &plan.to_load {
        load(space, values, workload.run_options(), servers, stop)?;
    }
    Ok(())
}

/// Runs a prepared workload once.
///
/// # Errors
/// [`super::error::BenchError`] if the run could not start.
pub(crate) fn once(
    workload: &Workload,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Outcome> {
    next_run(workload, &Inserts::default(), servers, stop)
}

/// Like [`once`], for one of several runs on the same servers.
pub(crate) fn next_run(
    workload: &Workload,
    inserts: &Inserts,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Outcome> {
    let revision = || Ok(servers.client()?.count(b"\0", b"\0")?.1);
    let plan = Plan::after(inserts, workload, revision)?;
    run(&plan, workload.run_options(), servers, stop)
}

pub(crate) fn with_rate(workload: &Workload, rate: Option<f64>) -> Workload {
    let mut workload = workload.clone();
    workload.run_options_mut().rate = RateList(rate.into_iter().collect());
    workload
}

/// Runs the workload at each of `rates`, calling `each` after every run.
///
/// # Errors
/// As [`once`].
pub(crate) fn stepped(
    workload: &Workload,
    rates: &[f64],
    servers: &Servers,
    stop: &Arc<AtomicBool>,
    mut each: impl FnMut(f64, &RunResult),
) -> BenchResult<Campaign> {
    let mut campaign = Campaign::default();
    let inserts = Inserts::default();
    for &rate in rates {
        let Some(result) = campaign.try_rate(workload, rate, &inserts, servers, stop)? else {
            break;
        };
        each(rate, result);
        if result.ended_early.is_some() {
            break;
        }
    }
    Ok(campaign)
}

impl Campaign {
    /// Runs the workload at `rate`. An error in the first run is returned. A later error is recorded and ends the campaign with
    /// `None`, so that earlier results are kept.
    fn try_rate(
        &mut self,
        workload: &Workload,
        rate: f64,
        inserts: &Inserts,
        servers: &Servers,
        stop: &Arc<AtomicBool>,
    ) -> BenchResult<Option<&RunResult>> {
        match next_run(&with_rate(workload, Some(rate)), inserts, servers, stop) {
            Ok(outcome) => self.runs.push((rate, outcome.result)),
            Err(error) if self.runs.is_empty() => return Err(error),
            Err(error) => {
                self.ended_early = Some(error.to_string());
                return Ok(None);
            }
        }
        Ok(self.runs.last().map(|(_, result)| result))
    }
}

/// The search ends when the ratio of its bounds falls below this.
const SEARCH_PRECISION: f64 = 1.04;
/// Maximum number of rates that a search tries.
const MAX_RUNS: usize = 16;
/// Minimum number of requests for a meaningful 99th percentile.
const MIN_REQUESTS: f64 = 100.0;
/// Default starting rate of a search.
const FIRST_RATE: f64 = 1_000.0;

/// Finds the highest rate at which every operation's p99 latency is at most `limit`, by doubling the rate until a run fails and
/// then bisecting. Calls `each` after every run.
///
/// # Errors
/// As [`once`].
pub(crate) fn search(
    workload: &Workload,
    limit: Duration,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
    mut each: impl FnMut(f64, &RunResult),
) -> BenchResult<Campaign> {
    let mut search = RateSearch::new(workload.run_options(), limit);
    let mut campaign = Campaign {
        limit_p99_us: Some(search.limit_us),
        ..Campaign::default()
    };
    let inserts = Inserts::default();

    while let Some(rate) = search.next_rate() {
        let Some(result) = campaign.try_rate(workload, rate, &inserts, servers, stop)? else {
            break;
        };
        each(rate, result);
        if result.ended_early.is_some() || stop.load(Ordering::Relaxed) {
            break;
        }
        search.record(rate, result);
    }

    campaign.highest_rate = search.sustained;
    Ok(campaign)
}

/// The bounds of a search for the highest rate within a p99 latency limit.
pub(crate) struct RateSearch {
    limit_us: f64,
    first: f64,
    seconds_per_run: f64,
    runs: usize,
    /// The highest rate within the limit, and the lowest beyond it.
    sustained: Option<f64>,
    failed: Option<f64>,
}

impl RateSearch {
    pub(crate) fn new(run: &RunOptions, limit: Duration) -> Self {
        Self {
            limit_us: limit.as_secs_f64() * 1e6,
            first: run.rate.0.first().copied().unwrap_or(FIRST_RATE),
            seconds_per_run: run.duration.as_secs_f64(),
            runs: 0,
            sustained: None,
            failed: None,
        }
    }

    /// `None` ends the search.
    pub(crate) fn next_rate(&self) -> Option<f64> {
        let rate = match (self.sustained, self.failed) {
            (None, None) => return Some(self.first),
            (Some(sustained), None) => sustained * 2.0,
            (None, Some(failed)) => failed / 2.0,
            (Some(sustained), Some(failed)) if failed / sustained < SEARCH_PRECISION => {
                return None;
            }
            (Some(sustained), Some(failed)) => sustained.midpoint(failed),
        };
        (self.runs < MAX_RUNS && rate * self.seconds_per_run >= MIN_REQUESTS).then_some(rate)
    }

    /// Returns whether the run achieved `rate` within the latency limit and without failures.
    pub(crate) fn record(&mut self, rate: f64, result: &RunResult) -> bool {
        let is_fast = |one: &OperationResult| one.count == 0 || one.latency_us.p99 <= self.limit_us;
        let is_sustained = result.holds(rate) && result.operations.iter().all(is_fast);

        if is_sustained {
            self.runs += 1;
            self.sustained = Some(rate);
        } else {
            self.record_failure(rate);
        }
        is_sustained
    }

    pub(crate) fn record_failure(&mut self, rate: f64) {
        self.runs += 1;
        self.failed = Some(rate);
    }
}
