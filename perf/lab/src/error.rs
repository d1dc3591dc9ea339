//! Errors of the benchmark harness.

use std::path::PathBuf;

use reeve_bench::error::BenchError;

/// An error that ends a measurement or the program.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LabError {
    /// There is no benchmark with this name.
    #[error("there is no benchmark {0:?}; `perf/run list` shows their names")]
    NoSuchBenchmark(String),
    /// Some measurements of a run failed.
    #[error("these measurements failed, and the others are saved: {0}")]
    Incomplete(String),
    /// A command could not be run, or failed.
    #[error("{0}")]
    Command(String),
    /// A server failed to start or exited unexpectedly.
    #[error("{0}")]
    Server(String),
    /// A file operation failed.
    #[error("{}: {source}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// An error from the `reeve-bench` library.
    #[error(transparent)]
    Bench(#[from] BenchError),
    /// A server returned a wrong result.
    #[error("{0}")]
    WrongResult(String),
    /// This host or server does not support what the benchmark requires.
    #[error("{0}")]
    Unsupported(String),
}

impl LabError {
    /// Wraps a file error.
    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }
}

/// A result with a [`LabError`].
pub(crate) type LabResult<T> = Result<T, LabError>;
