//! Limits on a run's figures, which set the exit code.

use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};

use crate::clock::parse_latency;
use crate::error::{BenchError, BenchResult};
use crate::options::Workload;
use crate::result::{
    Campaign, MIN_ACHIEVED_SHARE, MISSING_EVENTS, RunResult, TIMED_OUT, UNANSWERED,
};
use crate::units::latency;
use crate::verdict::Breaches;

/// The share of a closed loop's time that may pass without a response before its percentiles no longer describe it.
const MAX_STALL_SHARE: f64 = 0.1;

#[derive(Clone, Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Thresholds (exit code 5; a comparison applies them to Reeve or B)")]
pub(crate) struct Thresholds {
    /// Fail if the 99th percentile of any operation exceeds this latency, as in 10ms
    #[arg(long, value_parser = parse_latency)]
    max_p99: Option<Duration>,
    /// Fail if fewer requests per second succeed [default: 98 % of --rate]
    #[arg(long)]
    min_rate: Option<u32>,
    /// Fail if there are more errors, including requests without a response; a comparison accepts only 0 [default: no request may fail]
    #[arg(long)]
    max_errors: Option<u64>,
}

/// Why the percentiles of `run` hide a server that hangs for longer than `limit`, if they do.
fn hidden_wait(run: &RunResult, limit: Duration) -> Option<String> {
    let never_finished = [
        run.counters
            .get(UNANSWERED)
            .map(|count| format!("{count} {UNANSWERED}")),
        run.errors
            .get(TIMED_OUT)
            .map(|count| format!("{count} x {TIMED_OUT}")),
        run.errors
            .get(MISSING_EVENTS)
            .map(|_| MISSING_EVENTS.to_owned()),
    ];

    // A closed loop sends nothing during a stall, so each client contributes one slow request however long it lasts.
    let stall = run.longest_stall_ms / 1e3;
    let is_long = stall > limit.as_secs_f64().max(run.seconds * MAX_STALL_SHARE);
    let stalled = (run.is_closed_loop() && is_long).then(|| {
        format!(
            "no response arrived for {} of the run's {:.1} s",
            latency(stall * 1e6),
            run.seconds
        )
    });

    never_finished.into_iter().flatten().next().or(stalled)
}

impl Thresholds {
    pub(crate) fn add_to_workloads(parent: Command) -> Command {
        parent.mut_subcommands(|command| {
            if Workload::has_subcommand(command.get_name()) {
                Self::augment_args(command)
            } else {
                command
            }
        })
    }

    /// There are no thresholds unless the subcommand of `parent` is a workload.
    pub(crate) fn of_workload(parent: &ArgMatches) -> Result<Self, clap::Error> {
        match parent.subcommand() {
            Some((name, flags)) if Workload::has_subcommand(name) => Self::from_arg_matches(flags),
            _ => Ok(Self::default()),
        }
    }

    pub(crate) fn validate_for_comparison(&self) -> BenchResult<()> {
        if self.max_errors.is_some_and(|limit| limit > 0) {
            let text = "--max-errors must be 0 in a comparison, because a round with errors is not counted";
            return Err(BenchError::Options(text.into()));
        }
        Ok(())
    }

    pub(crate) fn check(&self, run: &RunResult) -> Breaches {
        let p99s = run
            .operations
            .iter()
            .map(|one| (one.name.as_str(), one.latency_us.p99));
        // A request that is still queued at the end has not failed. It lowers the rate, which has its own default.
        let unanswered = self.max_errors.and(run.counters.get(UNANSWERED));
        let errors = run.errors.values().chain(unanswered).sum();
        let mut breaches = self.check_figures(p99s, run.request_rate(), run.target_rate, errors);
        let hidden = self.max_p99.and_then(|limit| hidden_wait(run, limit));
        breaches.extend(hidden.map(|why| format!("--max-p99 cannot be checked: {why}")));
        breaches
    }

    /// Checks every step. A search overloads the server on purpose, so only the rate that it found is checked.
    pub(crate) fn check_campaign(&self, campaign: &Campaign) -> Breaches {
        let is_search = campaign.limit_p99_us.is_some();
        if is_search && campaign.highest_rate.is_none() {
            return vec!["the search found no rate within --search-p99".to_owned()];
        }

        let mut breaches = Breaches::new();
        for (rate, run) in &campaign.runs {
            if !is_search || campaign.highest_rate == Some(*rate) {
                breaches.extend(
                    self.check(run)
                        .iter()
                        .map(|text| format!("at {rate}/s: {text}")),
                );
            }
        }
        breaches
    }

    /// `p99s` has each operation's name and microseconds.
    pub(crate) fn check_figures<'a>(
        &self,
        p99s: impl IntoIterator<Item = (&'a str, f64)>,
        rate: f64,
        target_rate: Option<f64>,
        errors: u64,
    ) -> Breaches {
        let mut breaches = Breaches::new();
        for (name, p99) in p99s {
            if let Some(limit) = self.max_p99.filter(|limit| p99 > limit.as_secs_f64() * 1e6) {
                let p99 = latency(p99);
                breaches.push(format!(
                    "p99 of {name:?} is {p99}, above --max-p99 {limit:?}"
                ));
            }
        }

        match (self.min_rate, target_rate) {
            (Some(limit), _) if rate < f64::from(limit) => {
                breaches.push(format!("the rate is {rate:.1}/s, below --min-rate {limit}"));
            }
            (None, Some(target)) if rate < target * MIN_ACHIEVED_SHARE => {
                breaches.push(format!(
                    "the rate is {rate:.1}/s, and its target is {target}/s"
                ));
            }
            _ => {}
        }

        let limit = self.max_errors.unwrap_or(0);
        if errors > limit {
            breaches.push(format!(
                "the error count is {errors}, above --max-errors {limit}"
            ));
        }
        breaches
    }
}
