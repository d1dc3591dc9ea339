//! The program `reeve-soak`.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::Parser;

use super::course::Course;
use super::everything;
use super::record::Record;
use super::server::Server;
use super::worker::Worker;
use super::{Checked, steward, values};
use reeve_bench::clock::{nanos, parse_duration};
use reeve_bench::error::BenchError;
use reeve_bench::report::printer;
use reeve_bench::report::table::latency;

const MIB: u64 = 1 << 20;

/// So many times the store may take with its history.
const HISTORY: u64 = 4;

/// The quota of a server that is not told one.
const LEAST_QUOTA: u64 = 2 << 30;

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
        // The second signal ends the process in the usual way.
        let _ = signal_hook::flag::register_conditional_default(signal, Arc::clone(&interrupted));
        let _ = signal_hook::flag::register(signal, Arc::clone(&interrupted));
    }
    let seed = options.seed.unwrap_or_else(|| fastrand::u64(..));
    match run(&options, seed, &interrupted) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            printer::complain(format!(
                "reeve-soak: seed {seed}: {error}\nwhat the server has left is in {}",
                options.folder.display()
            ));
            ExitCode::from(error.exit_code())
        }
    }
}

fn run(options: &Options, seed: u64, interrupted: &Arc<AtomicBool>) -> Checked {
    let folder = &options.folder;
    let in_folder = || BenchError::local(folder.display().to_string());
    fs::create_dir(folder).map_err(in_folder())?;
    let program = match &options.server {
        Some(program) => program.clone(),
        None => std::env::current_exe()
            .map_err(BenchError::local("this program"))?
            .with_file_name("reeve"),
    };
    let quota = (options.store * MIB * HISTORY).max(LEAST_QUOTA);
    let start = || Server::start(&program, folder, options.memory * MIB, quota);
    let mut server = start()?;
    let endpoint = &server.target.endpoints[0].authority;
    printer::line(format!(
        "seed {seed}, server {endpoint} (process {})",
        server.pid()
    ));

    let course = Course::new(seed, options.workers.into(), interrupted);
    let bytes = options.store * MIB / u64::from(options.workers);
    let keys = (bytes / values::MEAN_BYTES).max(1) as usize;
    let mut workers = (0..options.workers.into())
        .map(|number| Worker::new(&course, &server.target, number, keys))
        .collect::<Checked<Vec<_>>>()?;
    together(&course, &mut workers, Worker::fill)?;
    printer::line(format!(
        "filled with {} keys",
        keys * usize::from(options.workers)
    ));

    course.end_in(nanos(options.duration));
    let record = load(&course, &server, &mut workers, options)?;
    printer::line(record.table());
    for (method, time) in course.slowest().into_iter().take(5) {
        let time = latency(time as f64 / 1e3);
        printer::line(format!("longest {time}: {}", method.path()));
    }
    for is_last in [false, true] {
        for worker in &mut workers {
            worker.reconnect(&server.target)?;
        }
        together(&course, &mut workers, Worker::read_everything)?;
        everything::check(&course, &server.target, &mut workers)?;
        server.stop()?;
        if is_last {
            break;
        }
        server = start()?;
    }
    for (text, count) in Server::warnings(folder) {
        printer::line(format!("the server has warned {count} times: {text}"));
    }
    record.judge()?;
    printer::line("every answer was right");
    fs::remove_dir_all(folder).map_err(in_folder())
}

/// The time that was asked for: all workers, compactions, hashes, and a look at the server every second.
fn load(
    course: &Course,
    server: &Server,
    workers: &mut [Worker<'_>],
    options: &Options,
) -> Checked<Record> {
    std::thread::scope(|scope| {
        let steward = scope.spawn(|| course.heed(steward::run(course, &server.target)));
        let (pid, data) = (server.pid(), options.folder.join("data"));
        let record = scope.spawn(move || course.heed(Record::take(course, pid, &data)));
        together(course, workers, Worker::run)?;
        joined(steward)?;
        joined(record)
    })
}

/// Lets every worker do the same.
fn together<'a>(
    course: &Course,
    workers: &mut [Worker<'a>],
    work: fn(&mut Worker<'a>) -> Checked,
) -> Checked {
    std::thread::scope(|scope| {
        let threads: Vec<_> = workers
            .iter_mut()
            .map(|worker| scope.spawn(move || course.heed(work(worker))))
            .collect();
        // All of them are waited for, and the first error counts.
        let outcomes: Vec<Checked> = threads.into_iter().map(joined).collect();
        outcomes.into_iter().collect()
    })
}

fn joined<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
