//! Checks every second that the member's open files still have their names. The node acts on what is found.

use reeve_engine::disk::{Directory, Namespace};
use std::convert::Infallible;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// The checks end when this is dropped.
#[derive(Debug)]
pub(crate) struct FileWatch {
    _alive: Sender<Infallible>,
}

impl FileWatch {
    /// Starts a thread, because a stalled file system must not block a reactor.
    pub(crate) fn start(namespace: Namespace) -> io::Result<Self> {
        let (alive, dropped) = channel();
        let watch = move || {
            let mut has_warned = false;
            while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                namespace.scan();
                has_warned = has_warned || namespace.directories().iter().any(warn_if_moved);
            }
        };

        let thread = std::thread::Builder::new().name("file-watch".to_owned());
        thread.spawn(crate::runtime::scope::awaited(watch))?;
        Ok(FileWatch { _alive: alive })
    }
}

fn warn_if_moved(directory: &Directory) -> bool {
    let is_displaced = directory.is_displaced();
    if is_displaced {
        crate::warn!(
            "a data directory was moved or deleted; the member writes only to the directory that it has opened, but a restart will use the old path",
            "path" => directory.path(),
            "opened-directory" => &reeve_datadir::files::shown_path(directory.handle_path()),
        );
    }
    is_displaced
}
