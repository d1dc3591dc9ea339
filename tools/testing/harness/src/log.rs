//! Captures a process's output.

use std::io::{BufRead as _, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

/// Time limit for the end of the output. It only detects hangs.
const END_TIMEOUT: Duration = Duration::from_secs(300);

/// The captured lines of a process's stdout or stderr.
#[derive(Clone)]
pub struct Log(Arc<(Mutex<Lines>, Condvar)>);

#[derive(Default)]
struct Lines {
    text: Vec<String>,
    /// The same output without the replacement of invalid UTF-8.
    bytes: Vec<u8>,
    ended: bool,
}

impl Log {
    /// Reads lines on a background thread until end of file.
    pub fn read(from: impl Read + Send + 'static) -> Log {
        let log = Log(Arc::default());
        let writer = log.clone();
        thread::spawn(move || {
            let mut from = BufReader::new(from);
            let mut line = Vec::new();
            while let Ok(1..) = from.read_until(b'\n', &mut line) {
                let text = String::from_utf8_lossy(&line).into_owned();
                writer.change(|lines| {
                    lines.text.push(text);
                    lines.bytes.extend(&line);
                });
                line.clear();
            }
            writer.change(|lines| lines.ended = true);
        });
        log
    }

    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.0.0.lock().expect("the log mutex must not be poisoned")
    }

    fn change(&self, change: impl FnOnce(&mut Lines)) {
        change(&mut self.lock());
        self.0.1.notify_all();
    }

    /// Waits until `done` returns `true` for the lines. Returns `false` on timeout or at end of file.
    pub fn wait(&self, timeout: Duration, done: impl Fn(&[String]) -> bool) -> bool {
        let (_, changed) = &*self.0;
        let deadline = Instant::now() + timeout;
        let mut lines = self.lock();
        loop {
            if done(&lines.text) {
                return true;
            }
            let time_left = deadline.saturating_duration_since(Instant::now());
            if lines.ended || time_left.is_zero() {
                return false;
            }
            lines = changed
                .wait_timeout(lines, time_left)
                .expect("the log mutex must not be poisoned")
                .0;
        }
    }

    /// Waits for end of file, and returns all output. Panics on timeout, for example if a child of the process holds the pipe.
    #[track_caller]
    pub fn finished(&self) -> String {
        self.wait(END_TIMEOUT, |_| false);
        let has_ended = self.lock().ended;
        let text = self.lock().text.concat();
        assert!(has_ended, "timed out: the output did not end:\n{text}");
        text
    }

    /// The lines so far.
    pub fn lines_so_far(&self) -> Vec<String> {
        self.lock().text.clone()
    }

    /// The lines so far, as raw bytes.
    pub fn bytes_so_far(&self) -> Vec<u8> {
        self.lock().bytes.clone()
    }
}
