//! Removes unfinished output when a signal ends the program, because it may hold decrypted data.

use reeve_datadir::failure::Failure;
use signal_hook::consts::SIGTERM;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The main thread may add a file to a directory while that is being removed.
const REMOVAL_ATTEMPTS: usize = 100;

/// Files and directories that a signal removes before it ends the process.
pub(crate) struct RemovedOnSignal(Arc<Mutex<Vec<PathBuf>>>);

fn lock(paths: &Mutex<Vec<PathBuf>>) -> MutexGuard<'_, Vec<PathBuf>> {
    paths.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RemovedOnSignal {
    /// Takes over the signals for the rest of the process.
    pub(crate) fn install() -> Result<Self, Failure> {
        let signals = crate::signals::take_over(&reeve_cli::ending_signals());
        let mut signals = signals
            .map_err(|error| Failure::Source(format!("failed to handle signals: {error}")))?;
        let paths: Arc<Mutex<Vec<PathBuf>>> = Arc::default();
        let shared = Arc::clone(&paths);
        std::thread::spawn(move || {
            let signal = signals.forever().next().unwrap_or(SIGTERM);
            // The lock is never released, so the main thread can neither commit the output nor exit first.
            let paths = lock(&shared);
            for path in paths.iter() {
                for _ in (0..REMOVAL_ATTEMPTS).take_while(|_| path.exists()) {
                    let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
                }
            }
            reeve_cli::remove_unfinished_files();
            std::process::exit(128 + signal);
        });
        Ok(RemovedOnSignal(paths))
    }

    /// Runs a step that creates or renames output. A signal takes effect only before or after it.
    pub(crate) fn uninterrupted<T>(&self, step: impl FnOnce(&mut Vec<PathBuf>) -> T) -> T {
        step(&mut lock(&self.0))
    }
}

impl Drop for RemovedOnSignal {
    fn drop(&mut self) {
        lock(&self.0).clear();
    }
}
