//! The command line and the phases of `reeve-soak`.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::Parser;

use super::context::RunContext;
use super::final_check;
use super::record::Record;
use super::server::Server;
use super::worker::Worker;
use super::{SoakResult, maintenance, values};
use reeve_bench::clock::{nanos, parse_duration};
use reeve_bench::error::BenchError;
use reeve_bench::report::printer;
use reeve_bench::report::table::latency;

const MIB: u64 = 1 << 20;

/// The quota as a multiple of the store's size, which leaves space for history.
const QUOTA_FACTOR: u64 = 4;

/// The server's default quota.
const MIN_QUOTA: u64 = 2 << 30;

/// Soak test: starts a memory-limited server, runs a mixed workload against it and verifies every response.
#[derive(Debug, Parser)]
#[command(name = "reeve-soak", version, max_term_width = 100)]
struct Options {
    /// Run time after the store is loaded, such as 60s, 10m or 1h
    #[arg(long, default_value = "60s", value_parser = parse_duration)]
    duration: Duration,
    /// Seed for the workload [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Number of workers, each with its own connection
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u16).range(1..=99))]
    workers: u16,
    /// Memory limit of the server; its page cache uses 3/8 of it (at least 32 MiB)
    #[arg(long, value_name = "MIB", default_value_t = 160)]
    memory: u64,
    /// Total size of keys and values; the default is four times the page cache
    #[arg(long, value_name = "MIB", default_value_t = 240)]
    store: u64,
    /// Server binary [default: `reeve` in this program's directory]
    #[arg(long)]
    server: Option<PathBuf>,
    /// Directory to create for the server's data and log; removed on success
    #[arg(long, default_value = "soak.reeve")]
    folder: PathBuf,
}

/// Runs the program with the process's arguments.
#[must_use]
pub fn main() -> ExitCode {
    let options = Options::parse();
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        // A second signal terminates the process immediately.
        let _ = signal_hook::flag::register_conditional_default(signal, Arc::clone(&interrupted));
        let _ = signal_hook::flag::register(signal, Arc::clone(&interrupted));
    }
    let seed = options.seed.unwrap_or_else(|| fastrand::u64(..));
    match run(&options, seed, &interrupted) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            printer::error_line(format!(
                "reeve-soak: seed {seed}: {error}\nthe server's data and log are in {}",
                options.folder.display()
            ));
            ExitCode::from(error.exit_code())
        }
    }
}

fn run(options: &Options, seed: u64, interrupted: &Arc<AtomicBool>) -> SoakResult {
    let folder = &options.folder;
    let in_folder = || BenchError::local(folder.display().to_string());
    fs::create_dir(folder).map_err(in_folder())?;
    let program = match &options.server {
        Some(program) => program.clone(),
        None => std::env::current_exe()
            .map_err(BenchError::local("this program"))?
            .with_file_name("reeve"),
    };
    let quota = (options.store * MIB * QUOTA_FACTOR).max(MIN_QUOTA);
    let start = || Server::start(&program, folder, options.memory * MIB, quota);
    let mut server = start()?;
    let endpoint = &server.target.endpoints[0].authority;
    printer::line(format!(
        "seed {seed}, server {endpoint} (process {})",
        server.pid()
    ));

    let context = RunContext::new(seed, options.workers.into(), interrupted);
    let bytes = options.store * MIB / u64::from(options.workers);
    let keys = (bytes / values::MEAN_BYTES).max(1) as usize;
    let mut workers = (0..options.workers.into())
        .map(|number| Worker::new(&context, &server.target, number, keys))
        .collect::<SoakResult<Vec<_>>>()?;
    on_all_workers(&context, &mut workers, Worker::fill)?;
    printer::line(format!(
        "filled with {} keys",
        keys * usize::from(options.workers)
    ));

    context.end_in(nanos(options.duration));
    let record = load(&context, &server, &mut workers, options)?;
    printer::line(record.table());
    for (method, time) in context.slowest().into_iter().take(5) {
        let time = latency(time as f64 / 1e3);
        printer::line(format!("longest {time}: {}", method.path()));
    }
    for is_last in [false, true] {
        for worker in &mut workers {
            worker.reconnect(&server.target)?;
        }
        on_all_workers(&context, &mut workers, Worker::read_everything)?;
        final_check::check(&context, &server.target, &mut workers)?;
        server.stop()?;
        if is_last {
            break;
        }
        server = start()?;
    }
    for (text, count) in Server::warnings(folder) {
        printer::line(format!("the server warned {count} times: {text}"));
    }
    record.verify()?;
    printer::line("all responses were correct");
    fs::remove_dir_all(folder).map_err(in_folder())
}

/// The main phase: runs the workers, compactions and hashes for the configured duration, and samples the server every second.
fn load(
    context: &RunContext,
    server: &Server,
    workers: &mut [Worker<'_>],
    options: &Options,
) -> SoakResult<Record> {
    std::thread::scope(|scope| {
        let maintenance =
            scope.spawn(|| context.stop_on_error(maintenance::run(context, &server.target)));
        let (pid, data) = (server.pid(), options.folder.join("data"));
        let record = scope.spawn(move || context.stop_on_error(Record::take(context, pid, &data)));
        on_all_workers(context, workers, Worker::run)?;
        join_thread(maintenance)?;
        join_thread(record)
    })
}

/// Runs `work` on all workers in parallel.
fn on_all_workers<'a>(
    context: &RunContext,
    workers: &mut [Worker<'a>],
    work: fn(&mut Worker<'a>) -> SoakResult,
) -> SoakResult {
    std::thread::scope(|scope| {
        let threads: Vec<_> = workers
            .iter_mut()
            .map(|worker| scope.spawn(move || context.stop_on_error(work(worker))))
            .collect();
        // Join all threads, then return the first error.
        let outcomes: Vec<SoakResult> = threads.into_iter().map(join_thread).collect();
        outcomes.into_iter().collect()
    })
}

fn join_thread<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
