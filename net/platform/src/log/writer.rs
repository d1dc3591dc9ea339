//! The log queue and its writer thread.

use super::level_override::LevelOverride;
use super::line::{self, Format, Level};
use super::output::{Batch, Output, write_to_stderr};
use super::rotated_file::Rotation;
use super::value::LogValue;
use crossbeam::channel::{Receiver, Sender, TrySendError, bounded};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

/// The capacity of the queue.
const QUEUE_LINES: usize = 8192;

/// How long [`flush`] waits for a blocked writer.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The logger's configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// Lines below this level are dropped.
    pub level: Level,
    /// The line format.
    pub format: Format,
    /// The outputs: `default`, `stderr`, `stdout`, `systemd/journal`, or file paths.
    pub outputs: Vec<String>,
    /// The rotation settings for a file output.
    pub rotation: Option<Rotation>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            level: Level::Info,
            format: Format::Json,
            outputs: vec!["default".to_owned()],
            rotation: None,
        }
    }
}

enum Item {
    Line(Level, String),
    /// The writer replies once all earlier lines are written.
    Flush(Sender<()>),
}

struct Logger {
    options: Options,
    queue: Sender<Item>,
    dropped: &'static AtomicU64,
}

static LOGGER: OnceLock<Logger> = OnceLock::new();
static LEVEL_OVERRIDE: LevelOverride = LevelOverride::none();
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);
static SYNCHRONOUS_DEBUG: AtomicBool = AtomicBool::new(false);
static IS_TERMINAL: AtomicBool = AtomicBool::new(false);

/// Selects short lines for a person at a terminal, instead of the configured format.
pub fn set_terminal(is_terminal: bool) {
    IS_TERMINAL.store(is_terminal, Ordering::Relaxed);
}

/// Prints `text` after the lines that are already queued. It has an effect only after [`set_terminal`] and [`init`].
pub fn print_at_terminal(text: String) {
    if let Some(logger) = LOGGER.get().filter(|_| IS_TERMINAL.load(Ordering::Relaxed)) {
        logger.enqueue(Level::Info, text);
    }
}

impl Logger {
    fn enqueue(&self, level: Level, line: String) {
        if let Err(TrySendError::Full(_)) = self.queue.try_send(Item::Line(level, line)) {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn format_line(
    format: Format,
    level: Level,
    caller: &str,
    message: &str,
    fields: &[(&str, &dyn LogValue)],
) -> String {
    if IS_TERMINAL.load(Ordering::Relaxed) {
        return super::terminal::format(level, SystemTime::now(), message, fields);
    }
    line::format(format, level, SystemTime::now(), caller, message, fields)
}

/// Enables or disables debug lines in a process that does not call [`init`].
pub fn set_synchronous_debug(enabled: bool) {
    SYNCHRONOUS_DEBUG.store(enabled, Ordering::Relaxed);
}

/// Configures logging for the process and starts the writer thread. Later calls have no effect. Before the first call, lines at
/// [`Level::Info`] and above are written synchronously to stderr.
pub fn init(options: Options) -> std::io::Result<()> {
    if LOGGER.get().is_some() {
        return Ok(());
    }
    let outputs = options.outputs.iter();
    let outputs = outputs.map(|name| Output::open(name, options.rotation));
    let outputs = outputs.collect::<std::io::Result<Vec<Output>>>()?;
    let (queue, lines) = bounded(QUEUE_LINES);
    let format = options.format;
    std::thread::Builder::new()
        .name("log".to_owned())
        .spawn(move || write_lines(&lines, format, outputs))?;
    // If two callers race, the loser's queue is dropped, which ends its writer thread.
    let _ = LOGGER.set(Logger {
        options,
        queue,
        dropped: &DROPPED_LINES,
    });
    Ok(())
}

/// Replaces the configured level, or restores it with `None`. This affects the calling thread's sink, or else the process.
pub fn override_level(level: Option<Level>) {
    if !super::sink::try_override(level) {
        LEVEL_OVERRIDE.set(level);
    }
}

/// Logs one line. Prefer the macros, such as [`info!`](crate::log::info).
pub fn write(level: Level, caller: &str, message: &str, fields: &[(&str, &dyn LogValue)]) {
    write_if(
        |threshold| level >= threshold,
        level,
        caller,
        message,
        fields,
    );
}

/// Logs one line whatever the log level. Prefer [`always!`](crate::log::always).
pub fn write_always(level: Level, caller: &str, message: &str, fields: &[(&str, &dyn LogValue)]) {
    write_if(|_| true, level, caller, message, fields);
}

fn write_if(
    passes: impl Fn(Level) -> bool,
    level: Level,
    caller: &str,
    message: &str,
    fields: &[(&str, &dyn LogValue)],
) {
    if super::sink::try_write(&passes, level, caller, message, fields) {
        return;
    }
    let Some(logger) = LOGGER.get() else {
        if passes(Level::Info) || SYNCHRONOUS_DEBUG.load(Ordering::Relaxed) {
            let line = format_line(Format::Json, level, caller, message, fields);
            // The test harness captures only `eprint!`, but that panics if stderr is closed.
            #[allow(clippy::print_stderr)]
            if cfg!(debug_assertions) {
                eprint!("{line}");
            } else {
                write_to_stderr(line.as_bytes());
            }
        }
        return;
    };
    if !passes(LEVEL_OVERRIDE.or(logger.options.level)) {
        return;
    }
    let format = logger.options.format;
    logger.enqueue(level, format_line(format, level, caller, message, fields));
}

/// Waits until all queued lines are written, with a timeout of two seconds. Call it before exiting, and never on a running reactor.
pub fn flush() {
    let Some(logger) = LOGGER.get() else { return };
    let (done, written) = bounded(1);
    if logger
        .queue
        .send_timeout(Item::Flush(done), FLUSH_TIMEOUT)
        .is_ok()
    {
        // A blocked writer must not keep the process from exiting.
        let _ = written.recv_timeout(FLUSH_TIMEOUT);
    }
}

fn write_lines(lines: &Receiver<Item>, format: Format, mut outputs: Vec<Output>) {
    let mut batch = Batch::default();
    while let Ok(first) = lines.recv() {
        let mut flush_waiters = Vec::new();
        for item in std::iter::once(first).chain(lines.try_iter().take(256)) {
            match item {
                Item::Line(level, line) => batch.push(level, &line),
                Item::Flush(done) => flush_waiters.push(done),
            }
        }
        let dropped = DROPPED_LINES.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            let caller = concat!(file!(), ":", line!());
            let message = "log lines were dropped because the output is too slow";
            let fields: [(&str, &dyn LogValue); 1] = [("lines", &dropped)];
            let line = format_line(format, Level::Warn, caller, message, &fields);
            batch.push(Level::Warn, &line);
        }
        for output in &mut outputs {
            output.write(&batch);
        }
        batch.clear();
        for done in flush_waiters {
            // The caller may have timed out.
            let _ = done.send(());
        }
    }
}
