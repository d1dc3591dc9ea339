//! Runs blocking startup work, before the reactors start, so that a stop signal can interrupt it.

use super::executor::Executor;
use super::{sleep, stop_signal};
use std::time::Duration;

/// How often to check whether the work has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `work` on its own thread and returns its result as the inner `Ok`. If a stop signal arrives first, returns the signal
/// number as the inner `Err`; the thread is then abandoned, and the process should exit. Stop signals must be blocked
/// ([`block_stop_signals`](reeve_platform::signals::block_stop_signals)).
///
/// # Errors
/// A message for the operator if the thread or the executor cannot be created.
pub(crate) fn run_interruptible<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<Result<T, i32>, String> {
    let executor = Executor::new(1).map_err(|error| error.to_string())?;
    let worker = std::thread::Builder::new().name("bootstrap".to_owned());
    let worker = worker.spawn(work).map_err(|error| error.to_string())?;
    executor.run(async move {
        let done = async {
            while !worker.is_finished() {
                sleep(POLL_INTERVAL).await;
            }
            None
        };
        let stopped = async { Some(stop_signal().await) };
        match futures_lite::future::or(done, stopped).await {
            Some(Ok(signal)) => Ok(Err(signal)),
            Some(Err(error)) => Err(format!("cannot wait for signals: {error}")),
            None => match worker.join() {
                Ok(done) => Ok(Ok(done)),
                Err(panic) => std::panic::resume_unwind(panic),
            },
        }
    })
}
