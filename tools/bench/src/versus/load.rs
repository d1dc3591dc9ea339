//! Chooses each server's load where the command line leaves it open: the connections, the clients, or the rate.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::options::VersusOptions;
use super::testbed::Testbed;
use crate::campaign::RateSearch;
use crate::error::{BenchError, BenchResult, check_stop};
use crate::options::{RateList, RunOptions, Workload};
use crate::plan::warm_up;
use crate::report::{printer, table};
use crate::run::Outcome;
use crate::summary::Limit;

/// As in etcd's published benchmarks.
const MAX_CONNECTIONS: usize = 100;

/// An open loop gets enough clients to hold its rate at this latency. With many more, an overloaded etcd rejects requests.
const OPEN_LOOP_LATENCY: Duration = Duration::from_millis(200);
/// The round trips of the slowest request, a compare-and-swap through one of etcd's followers.
const MAX_ROUND_TRIPS: u32 = 4;
const MIN_OPEN_LOOP_CLIENTS: usize = 256;
const MAX_OPEN_LOOP_CLIENTS: usize = 256 * MAX_CONNECTIONS;

/// The trials begin small, because a thousand concurrent lists or large puts can exhaust the host's memory.
const TRIAL_CLIENTS: [usize; 7] = [4, 16, 64, 256, 1_024, 4_096, 16_384];
const TRIAL_WARM_UP: Duration = Duration::from_millis(500);
const TRIAL_DURATION: Duration = Duration::from_millis(1_500);
/// A server is at its limit if the next trial does not raise its rate by this factor.
const MIN_GAIN: f64 = 1.05;

/// The load of one run.
#[derive(Clone, Copy)]
pub(super) enum Load {
    /// An open loop with this many requests per second.
    Rate(f64),
    /// A closed loop with this many clients.
    Clients(usize),
}

impl Load {
    /// `--conns` and `--clients` win. With `--conns` alone, the clients are those of any other command.
    pub(super) fn apply(self, options: &VersusOptions, run: &mut RunOptions) {
        let clients = match self {
            Self::Clients(clients) => clients,
            Self::Rate(rate) => {
                run.rate = RateList(vec![rate]);
                let latency = OPEN_LOOP_LATENCY.max(run.search_p99.unwrap_or_default())
                    + options.rtt.unwrap_or_default() * MAX_ROUND_TRIPS;
                let in_flight = (rate * latency.as_secs_f64()).round() as usize;
                in_flight.clamp(MIN_OPEN_LOOP_CLIENTS, MAX_OPEN_LOOP_CLIENTS)
            }
        };
        if !options.has_conns {
            run.conns = MAX_CONNECTIONS.min(*run.clients.get_or_insert(clients));
        }
    }
}

/// Finds the clients with which a closed loop reaches the limit of one server. The trials have their own cluster, so that their keys
/// and leases do not affect the measurement.
pub(super) fn find_clients(
    testbed: &Testbed<'_>,
    side: usize,
    workload: &Workload,
    stop: &Arc<AtomicBool>,
) -> BenchResult<(Load, Limit)> {
    let (options, run) = (testbed.options, workload.run_options());
    // Each client of `conn-storm` is a connection.
    let is_storm = matches!(workload, Workload::ConnStorm(_));
    if options.has_conns || run.clients.is_some() || run.total.is_some() || is_storm {
        let clients = options.rtt.map_or(1, |_| options.members.into());
        return Ok((Load::Clients(clients), Limit::NotSought));
    }

    let [contender] = testbed.prepare([side], workload, stop)?;
    let name = &testbed.binaries[side].name;
    let trial = |clients| {
        let adjust = |run: &mut RunOptions| {
            Load::Clients(clients).apply(options, run);
            run.warm_up = Some(warm_up(run).min(TRIAL_WARM_UP));
            run.duration = run.duration.min(TRIAL_DURATION);
        };
        let result = contender.side.run(adjust, stop).ok()?.result;
        printer::line(format!(
            "{name}, trial with {clients} clients: {:.0}/s",
            result.request_rate()
        ));

        // More contenders also mean more lease grants, and more writers can raise the rate of puts while the watchers fall behind.
        let acquisitions = result.acquisitions().map(|operation| operation.rate);
        result
            .failure()
            .is_none()
            .then(|| acquisitions.unwrap_or(result.total_rate()))
    };

    let (clients, limit) = add_clients(trial);
    check_stop(stop)?;
    Ok((Load::Clients(clients), limit))
}

/// `trial` returns the rate with this many clients, or `None` if the run fails.
fn add_clients(trial: impl Fn(usize) -> Option<f64>) -> (usize, Limit) {
    let (mut best, mut best_rate) = (TRIAL_CLIENTS[0], 0.0);
    for clients in TRIAL_CLIENTS {
        match trial(clients) {
            None => return (best, Limit::TrialFailed),
            Some(rate) if rate < best_rate * MIN_GAIN => return (best, Limit::Found),
            Some(rate) => (best, best_rate) = (clients, rate),
        }
    }
    (best, Limit::StillRising)
}

/// Returns one server's run at the highest rate within `limit`. If there is none, it returns the last run, marked as failed.
pub(super) fn find_rate(
    testbed: &Testbed<'_>,
    side: usize,
    workload: &Workload,
    limit: Duration,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Outcome> {
    let name = &testbed.binaries[side].name;
    let mut search = RateSearch::new(workload.run_options(), limit);
    let (mut healthy, mut best, mut last) = (None, None, None);

    while let Some(rate) = search.next_rate() {
        let [contender] = healthy
            .take()
            .map_or_else(|| testbed.prepare([side], workload, stop), Ok)?;
        let adjust = |run: &mut RunOptions| Load::Rate(rate).apply(testbed.options, run);
        let outcome = testbed.pinging(|| contender.side.run(adjust, stop));
        check_stop(stop)?;
        let (run, round_trips) = match outcome {
            // An overloaded server can also fail the compaction that follows the run.
            Err(error) if best.is_some() => {
                printer::line(format!("{name}: {rate:>9.0}/s target failed: {error}"));
                search.record_failure(rate);
                continue;
            }
            outcome => outcome?,
        };

        let result = &run.result;
        printer::line(format!("{name}: {}", table::step(rate, result)));
        // A failure can outlast its rate, so the next rate gets a new cluster.
        healthy = result.failure().is_none().then_some([contender]);
        if search.record(rate, result) {
            best = Some((run, round_trips));
        } else {
            last = Some((run, round_trips));
        }
    }

    if let Some((outcome, _)) = &mut last {
        let why = format!("none of the tested rates kept p99 within {limit:?}");
        outcome.result.ended_early.get_or_insert(why);
    }
    let no_run = || BenchError::Partial("the search tried no rate".into());
    let (run, round_trips) = best.or(last).ok_or_else(no_run)?;
    testbed.add_round_trips(side, round_trips);
    Ok(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_added_until_the_rate_stops_rising() {
        // Each client sends 100 requests per second, up to the server's capacity.
        let server = |capacity: f64, max_clients: usize| {
            add_clients(|clients| {
                (clients <= max_clients).then(|| capacity.min(100.0 * clients as f64))
            })
        };
        assert_eq!(server(50.0, usize::MAX), (4, Limit::Found));
        assert_eq!(server(20_000.0, usize::MAX), (256, Limit::Found));
        assert_eq!(server(1e9, usize::MAX), (16_384, Limit::StillRising));
        assert_eq!(server(1e9, 5_000), (4_096, Limit::TrialFailed));
        assert_eq!(server(1e9, 0), (4, Limit::TrialFailed));
    }
}
