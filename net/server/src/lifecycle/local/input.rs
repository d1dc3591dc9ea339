//! Turns signals and the lines of standard input into events.

use nix::sys::signal::{SigSet, Signal};
use std::io::{self, BufRead as _, IsTerminal as _, Read as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// Longer lines are cut off. No command comes near this length.
const MAX_LINE_BYTES: u64 = 256;

/// How often a background job tries to read the terminal, in case it has been moved to the foreground.
const BACKGROUND_INTERVAL: Duration = Duration::from_millis(500);

/// Set by a signal. It ends the start of the cluster, during which no events are read.
pub(super) static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

pub(super) enum Event {
    Line(String),
    Quit,
}

/// Starts the threads that wait for events. No other thread may exist yet, because it would not block the signals.
pub(super) fn listen() -> io::Result<Receiver<Event>> {
    let mut signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGQUIT]);
    // A blocked signal is delivered even if it is ignored, as SIGHUP is under `nohup`.
    if !reeve_platform::signals::is_ignored(Signal::SIGHUP as i32) {
        signals.add(Signal::SIGHUP);
    }
    signals.thread_block()?;
    // Reading the terminal from a background job then fails, instead of suspending the cluster.
    SigSet::from(Signal::SIGTTIN).thread_block()?;
    // Without a buffer, a signal waits behind one command at most.
    let (events, receiver) = sync_channel(0);
    let quit = events.clone();
    let wait = move || {
        if signals.wait().is_ok() {
            IS_INTERRUPTED.store(true, Ordering::Relaxed);
            drop(quit.send(Event::Quit));
        }
    };
    let named = |name: &str| thread::Builder::new().name(name.to_owned());
    named("signals").spawn(wait)?;
    named("commands").spawn(move || read_lines(&events))?;
    Ok(receiver)
}

fn read_lines(events: &SyncSender<Event>) {
    let mut input = io::stdin().lock();
    let is_terminal = input.is_terminal();
    loop {
        let mut line = Vec::new();
        let event = match (&mut input)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)
        {
            Ok(0) if is_terminal => Event::Quit,
            Err(_) if is_terminal => {
                thread::sleep(BACKGROUND_INTERVAL);
                continue;
            }
            // A script has closed the input or has none, and still needs the cluster.
            Ok(0) | Err(_) => return,
            Ok(_) => Event::Line(String::from_utf8_lossy(&line).into_owned()),
        };
        if events.send(event).is_err() {
            return;
        }
        if line.len() as u64 == MAX_LINE_BYTES && !line.ends_with(b"\n") {
            // The next read reports an error again.
            let _ = input.skip_until(b'\n');
        }
    }
}
