//! `reeve-bench record`: saves a cluster's keys and changes as a [trace](crate::trace), and changes nothing in the cluster.

mod anonymize;
mod levels;
mod output;
mod source;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use clap::{Args, value_parser};
use indicatif::ProgressBar;
use reeve_api::etcdserverpb::{
    MemberListResponse, StatusResponse, cluster_methods, kv_methods, maintenance_methods,
};
use reeve_client::{Client, Connection, WatchStream, describe_status, escape_controls};
use tokio::time::{sleep, timeout};
use tonic::Code;

use self::levels::{Levels, Scraper};
use self::output::Output;
use self::source::{OUTAGE_TIMEOUT, POLL_INTERVAL, Source, SourceError, probe};
use crate::clock::parse_duration;
use crate::error::{BenchError, BenchResult};
use crate::options::TargetOptions;
use crate::report::printer;
use crate::servers::{credentials, resolve};
use crate::target::Target;
use crate::trace::Summary;
use crate::{http2, variables};

pub(crate) const ABOUT: &str =
    "Save a cluster's keys and changes as a trace for replay; only reads from the cluster";

pub(crate) const AFTER_HELP: &str = "As in etcdctl, the defaults come from ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT, \
    ETCDCTL_KEY, ETCDCTL_USER and ETCDCTL_PASSWORD.";

const VALID_USER: &str =
    "set a valid ETCDCTL_USER and ETCDCTL_PASSWORD, or pass --user NAME:PASSWORD";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the wait for the last revision. A request to a frozen member must time out first, and then go to another member.
const LAST_REVISION_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(10));
/// Limits the wait for the last changes, and for the cluster's size.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval of progress lines if stderr is not a terminal.
const PROGRESS_SECONDS: u64 = 10;
/// The size of the response to a small transaction, which is mostly its header.
const WRITE_RESPONSE_BYTES: f64 = 44.0;

/// Options of `record`.
#[derive(Debug, Args)]
pub(crate) struct RecordOptions {
    /// The file to create
    trace: PathBuf,
    /// How long to record; the recording continues until all keys are listed
    #[arg(long, value_parser = parse_duration, default_value = "1m")]
    duration: Duration,
    /// Record only the keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Replace keys and values; their shape, sizes and times remain visible
    #[arg(long)]
    anonymize: bool,
    /// Maximum rate of listing the existing keys, in MB/s
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    list_rate: u32,
    #[command(flatten)]
    pub(crate) target: TargetOptions,
}

/// Records a trace. If the recording ends early, the file holds everything until then.
pub(crate) fn run(options: &RecordOptions, stop: &AtomicBool) -> BenchResult<()> {
    if crate::files::is_stdout(&options.trace) {
        let text = "a trace cannot go to standard output; name a file";
        return Err(BenchError::Options(text.into()));
    }

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(BenchError::local("event loop"))?;
    let _context = runtime.enter();
    let target = resolve(&options.target)?;
    let client = client(&options.target, &target)?;
    match runtime.block_on(record(options, client, target.clone(), stop)) {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => Err(BenchError::Partial(reason)),
        Err(SourceError::Output(error)) => Err(BenchError::local(
            options.trace.display().to_string(),
        )(error)),
        Err(SourceError::Request(status)) => Err(target.with_advice(refusal(&status))),
        Err(other) => Err(BenchError::Unreachable(other.to_string())),
    }
}

fn client(options: &TargetOptions, target: &Target) -> BenchResult<Client> {
    let default_ca = || variables::cacert().filter(|_| target.tls.is_some());
    let login = credentials(options).map_err(|_| BenchError::Options(VALID_USER.to_owned()))?;
    let connection = Connection {
        cacert: options.cacert.clone().or_else(default_ca),
        skips_verification: options.insecure_skip_tls_verify,
        identity: options.cert.clone().zip(options.key.clone()),
        login: login.map(|(name, password)| (name.into(), password.into())),
        dial_timeout: options.dial_timeout,
        waits_for_server: false,
        limit: REQUEST_TIMEOUT,
        ..Connection::default()
    };
    let urls = Vec::from_iter(target.endpoints.iter().map(|endpoint| {
        let scheme = if endpoint.secure { "https" } else { "http" };
        format!("{scheme}://{}", endpoint.authority)
    }));

    let client = Client::new(&connection, &urls);
    let client = client.map_err(|error| BenchError::Options(error.to_string()))?;
    Ok(client
        .retrying_for(OUTAGE_TIMEOUT)
        .with_warnings(|text| printer::error_line(text)))
}

fn refusal(status: &tonic::Status) -> BenchError {
    let what = match status.code() {
        Code::PermissionDenied => "pass a --prefix that the user may read",
        Code::InvalidArgument | Code::Unauthenticated => VALID_USER,
        _ => return BenchError::Unreachable(describe_status(status)),
    };
    let code = http2::Code(status.code() as u32);
    BenchError::Refused {
        what: what.to_owned(),
        status: http2::Status::new(code, escape_controls(status.message())),
    }
}

/// Lets a signal end the wait for the cluster before the recording begins.
async fn unless_stopped<T>(
    stop: &AtomicBool,
    work: impl Future<Output = Result<T, SourceError>>,
) -> Result<T, SourceError> {
    tokio::select! {
        outcome = work => outcome,
        () = until_stopped(stop) => Err(SourceError::Interrupted),
    }
}

async fn until_stopped(stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the reason if the trace is incomplete. An error leaves no file.
async fn record(
    options: &RecordOptions,
    client: Client,
    target: Target,
    stop: &AtomicBool,
) -> Result<Option<String>, SourceError> {
    let path = options.trace.display();
    let prefix = options.prefix.as_bytes();
    let cluster: MemberListResponse = unless_stopped(stop, async {
        client
            .call_with_retry(kv_methods::RANGE, &probe(prefix, 0), usize::MAX)
            .await?;
        // The members and the status may need permissions that the user lacks.
        let cluster = client.call_decoded(cluster_methods::MEMBER_LIST, &()).await;
        Ok(cluster.unwrap_or_default())
    })
    .await?;
    let tls = target.tls.is_some();
    let scraper = Scraper::new(target, &cluster.members);
    let identity = Summary {
        server: scraper.server.clone(),
        members: cluster.members.len() as u32,
        tls,
        ..Summary::default()
    };
    let mut notes = scope_notes(options, scraper.members.len(), cluster.members.len());

    let output = Output::create(&options.trace, options.anonymize)?;
    let list_rate = f64::from(options.list_rate) * 1e6;
    let source = unless_stopped(stop, Source::new(client, prefix, list_rate, output)).await?;
    // The watch comes before the listing, because etcd loads the backlog of a late watch under its lock.
    let mut watch = unless_stopped(stop, source.open_watch()).await?;
    let contents = if options.anonymize {
        "keys and values are replaced, but their shape, sizes and times remain visible"
    } else {
        "it holds the keys and values, INCLUDING SECRETS, unless you pass --anonymize"
    };
    printer::line(format!("recording to {path} with mode 0600; {contents}"));

    let (is_recording, end) = channel();
    let started = source.started;
    let levels = tokio::task::spawn_blocking(move || scraper.run(started, &end));
    let mut last_revision = 0;
    let problem = match follow(options, &source, &mut watch, &mut last_revision, stop).await {
        Err(SourceError::Output(error)) => return Err(error.into()),
        Err(error) => Some(error.to_string()),
        Ok(()) if !source.has_all_keys.get() => Some("interrupted".to_owned()),
        Ok(()) => None,
    };
    let micros = source.micros();
    drop(is_recording);
    drop(watch);

    let levels = levels.await.unwrap_or_default();
    let mut summary = summarize(&source, last_revision, levels, identity);
    let client = &source.client;
    let status = client.call_decoded::<StatusResponse>(maintenance_methods::STATUS, &());
    if let Ok(Ok(status)) = timeout(FINISH_TIMEOUT, status).await {
        summary.version = status.version;
        summary.bytes_in_use = status.db_size_in_use.unsigned_abs();
    }
    let is_behind = problem.is_none() && lacks_last_changes(&source, last_revision, stop).await;
    notes.extend(gap_notes(&source, levels, problem.is_some(), is_behind));
    summary.notes = notes;
    let problem = problem.or(is_behind.then(|| "the watch lagged".to_owned()));

    // The time without a working watch would count as idle, and inflate the capacity of both servers.
    finish(
        options,
        source,
        problem.is_none().then_some(micros),
        &summary,
    )?;
    Ok(problem)
}

/// Completes the file, and prints its contents and the next step.
fn finish(
    options: &RecordOptions,
    source: Source,
    micros: Option<u64>,
    summary: &Summary,
) -> std::io::Result<()> {
    let output = source.output.into_inner();
    let recorded = output.progress();
    let next = if output.is_empty() {
        "NOTE: The trace is empty, so it cannot be replayed. Check --endpoints and --prefix."
            .to_owned()
    } else {
        let tls = if summary.tls { " --tls" } else { "" };
        let members = match summary.members {
            count @ (1 | 2 | 4..=7) => format!(" --members {count}"),
            _ => String::new(),
        };
        format!(
            "next: reeve-bench versus --etcd PATH_TO_ETCD{members}{tls} replay {}",
            options.trace.display()
        )
    };
    output.finish(micros, summary)?;

    printer::line(format!(
        "recorded {recorded}, up to revision {}",
        source.revision.get()
    ));
    for note in &summary.notes {
        printer::line(format!("NOTE: {note}"));
    }
    printer::line(next);
    Ok(())
}

/// A revision without an event does not prove a lag, because a prefix or a proxy's namespace hides other keys.
async fn lacks_last_changes(source: &Source, last_revision: i64, stop: &AtomicBool) -> bool {
    // Nearly every recording of a prefix ends with such revisions, so only an interruption justifies a second listing.
    let is_suspect = source.prefix.is_empty() || source.was_interrupted.get();
    if !is_suspect || source.revision.get() >= last_revision {
        return false;
    }
    printer::line("listing the keys again to check for missed changes");
    // The listing can outlast the grace period after a signal, and the trace is not complete yet.
    let deadline = async {
        until_stopped(stop).await;
        sleep(FINISH_TIMEOUT).await;
    };
    let is_unchanged = tokio::select! {
        outcome = source.is_unchanged_at(last_revision) => outcome.unwrap_or(false),
        () = deadline => false,
    };
    source.has_gaps.update(|has_gaps| has_gaps || is_unchanged);
    !is_unchanged
}

/// An error's text can hold an address, so it stays out of the trace.
fn gap_notes(
    source: &Source,
    levels: Levels,
    has_failed: bool,
    is_behind: bool,
) -> impl Iterator<Item = String> {
    let notes = [
        (has_failed, "The recording ended early."),
        (
            source.prefix.is_empty() && source.has_gaps.get(),
            "The watch skipped revisions. Unless a proxy hides other keys, the trace lacks changes.",
        ),
        (
            is_behind,
            "The watch lagged or could not be checked, so the last changes may be missing.",
        ),
        (
            !source.has_all_keys.get(),
            "Only some of the existing keys were listed.",
        ),
        (
            source.was_interrupted.get(),
            "The watch was interrupted; any changes recorded for that time appear as a burst.",
        ),
        (
            source.has_skipped_compacted.get(),
            "The watch resumed after a compaction. A key that was both created and deleted during the interruption may be missing.",
        ),
        (
            levels.has_failed_scrape,
            "A member's metrics were unreachable at times, so the recorded watchers, reads and CPU may be too low.",
        ),
    ];
    notes
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, note)| note.to_owned())
}

fn scope_notes(options: &RecordOptions, scraped: usize, members: usize) -> Vec<String> {
    let mut notes = Vec::new();
    if scraped == 0 {
        notes.push(
            "No member's metrics were reachable; replay takes --watchers and --read-rate instead."
                .to_owned(),
        );
    } else if scraped < members {
        notes.push(format!(
            "Watchers, reads and CPU were recorded on only {scraped} of {members} members."
        ));
    }
    if !options.prefix.is_empty() {
        notes.push("One prefix was recorded, but the recorded watchers, reads, CPU and size are those of all keys.".to_owned());
    }
    if options.anonymize {
        notes.push("The trace is anonymized. Its filler takes less CPU time to compress than real values do.".to_owned());
    }
    notes
}

/// Records until the time is over or a signal arrives. Each task writes whole responses, so it can be canceled at any `await`.
async fn follow(
    options: &RecordOptions,
    source: &Source,
    watch: &mut WatchStream,
    last_revision: &mut i64,
    stop: &AtomicBool,
) -> Result<(), SourceError> {
    let until_end = async {
        tokio::select! {
            Err(error) = source.list_keys() => return Err(error),
            () = show_progress(source, options.duration, stop) => {}
        }
        printer::line("finishing the trace");
        let header = timeout(LAST_REVISION_TIMEOUT, source.header()).await;
        *last_revision = header.map_err(|_| SourceError::Unavailable)??.revision;
        let caught_up = timeout(FINISH_TIMEOUT, source.catch_up(*last_revision)).await;
        caught_up.unwrap_or(Ok(()))
    };
    tokio::select! {
        Err(error) = source.follow_changes(watch) => Err(error),
        Err(error) = source.follow_leases() => Err(error),
        Err(error) = source.follow_compactions() => Err(error),
        outcome = until_end => outcome,
    }
}

/// Returns when the recording should end.
async fn show_progress(source: &Source, duration: Duration, stop: &AtomicBool) {
    let bar = ProgressBar::new_spinner();
    let mut printed_at = 0;
    let mut is_listing = true;
    while !stop.load(Ordering::Relaxed)
        && (source.started.elapsed() < duration || !source.has_all_keys.get())
    {
        let seconds = source.started.elapsed().as_secs();
        let recorded = source.output.borrow().progress();
        let line = if is_listing {
            format!("{seconds} s, listing keys: {recorded}")
        } else {
            format!("{seconds} of {} s: {recorded}", duration.as_secs())
        };
        if is_listing && source.has_all_keys.get() {
            is_listing = false;
            bar.suspend(|| {
                printer::line("all keys are listed; Ctrl-C ends the recording and keeps the trace")
            });
        }
        if bar.is_hidden() && seconds >= printed_at + PROGRESS_SECONDS {
            printed_at = seconds;
            printer::error_line(&line);
        }
        bar.set_message(line);
        sleep(POLL_INTERVAL).await;
    }
}

/// Subtracts the recorder's own watcher and reads from the metrics.
fn summarize(source: &Source, last_revision: i64, levels: Levels, identity: Summary) -> Summary {
    let own_events = source.output.borrow().changes as f64;
    // The revisions include the changes outside the prefix.
    let changes = own_events.max((last_revision - source.first.revision) as f64);
    let reads_per_second = (levels.reads - source.own_reads.get() as f64 / levels.seconds).max(0.0);

    // The members count all responses together. Other watchers' events are assumed to be as large as the recorder's.
    let event_bytes = source.own_event_bytes.get() as f64 * levels.events / own_events.max(1.0);
    let other_bytes =
        event_bytes + changes * WRITE_RESPONSE_BYTES + source.own_read_bytes.get() as f64;
    let reads = (reads_per_second * levels.seconds).max(1.0);

    Summary {
        watchers: (levels.watchers - 1.0).round() as u32,
        fan_out: (levels.events - own_events).max(0.0) / changes.max(1.0),
        reads_per_second,
        bytes_per_read: ((levels.sent_bytes - other_bytes) / reads) as u64,
        cores: levels.cores,
        ..identity
    }
}
