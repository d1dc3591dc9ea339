//! Decides when a data directory of an earlier release is converted, and how long that release can still run on it.
//!
//! `reeve_datadir` has the file operations, in its module `conversion`. A member can be downgraded until its cluster agrees on a command
//! format that the earlier release does not know, so the directory stays compatible with that release for the same time.

use super::data_directory::DataDirectory;
use super::fatal_error::FatalError;
use bytes::Bytes;
use reeve_datadir::files;
use reeve_datadir::layout::Layout;
use reeve_datadir::names::NEVER_MARKED;
use reeve_engine::command::{Body, Command};
use std::time::Duration;

/// The highest command format of the releases that refuse a directory with `member/snap/db`.
const LAST_FORMAT_WITHOUT_MARKERS: u64 = 4;

/// The highest command format of the releases that look for `member/reeve.pages` and `member/reeve-wal`.
const LAST_FORMAT_WITH_OLD_LAYOUT: u64 = 5;

/// How often the downgrade links are checked.
const LINK_INTERVAL: Duration = Duration::from_secs(1);

/// Converts the directory if necessary. After a failure, the member runs on the files where they are.
pub(super) fn convert(layout: &Layout) {
    match layout.convert() {
        Ok(false) => {}
        Ok(true) => crate::info!("moved the data to member/snap/db and the WAL directory"),
        Err(error) => crate::warn!(
            "failed to update the layout of the data directory; copies of member/snap and member/wal may lack data",
            "error" => error.to_string(),
        ),
    }
}

/// The member's cluster as of its last checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterHistory<'a> {
    pub(crate) has_peers: bool,
    pub(crate) agreed_format: u64,
    /// The commands in the WAL after that checkpoint.
    pub(crate) later_commands: &'a [Bytes],
}

impl ClusterHistory<'_> {
    /// Whether the WAL of a killed member has a format with markers that its last checkpoint lacks.
    fn is_upgraded_in_wal(&self) -> bool {
        self.later_commands.iter().any(|bytes| {
            let body = Command::parse(bytes).map(|command| command.body);
            matches!(body, Ok(Body::ClusterVersion(version)) if version.format > LAST_FORMAT_WITHOUT_MARKERS)
        })
    }
}

/// Keeps the directory compatible with an earlier release while a downgrade is possible. `current_format` returns the agreed
/// command format, or `None` once the member has stopped.
///
/// # Errors
/// The operator may have deleted `member/snap` and `member/wal`, but the data was elsewhere.
pub(crate) fn allow_downgrade(
    directory: &DataDirectory,
    cluster: ClusterHistory<'_>,
    current_format: impl Fn() -> Option<u64> + Send + 'static,
) -> Result<(), FatalError> {
    let layout = directory.opened_layout();
    let is_upgraded = cluster.agreed_format > LAST_FORMAT_WITHOUT_MARKERS;
    // Without this file, a directory whose cluster has a later format cannot be told from one whose markers were deleted.
    let (state, never_marked) = (layout.inspect(), layout.member().join(NEVER_MARKED));
    let result = if state.lacks_markers() {
        if (is_upgraded || cluster.is_upgraded_in_wal()) && !never_marked.exists() {
            return Err(directory
                .layout()
                .inspect()
                .deleted_marker("snap/db")
                .into());
        }
        if cluster.has_peers && !is_upgraded {
            files::replace(&never_marked, b"")
        } else {
            crate::warn!(
                "the data moves to member/snap and member/wal when this member is next restarted"
            );
            state.request_conversion().run()
        }
    } else if !cluster.has_peers {
        state.remove_downgrade_links().run()
    } else if state.has_downgrade_links() {
        let directory = directory.share_unlocked();
        // Removing the last link to a large file takes too long for a reactor.
        let thread = std::thread::Builder::new().name("downgrade-links".to_owned());
        let spawned = thread.spawn(crate::runtime::scope::awaited(move || {
            maintain_links(&directory.opened_layout(), current_format)
        }));
        return spawned.map(drop).map_err(|error| error.to_string().into());
    } else {
        Ok(())
    };
    if let Err(error) = result {
        crate::warn!("failed to update the layout of the data directory", "error" => error.to_string());
    }
    Ok(())
}

fn maintain_links(layout: &Layout, current_format: impl Fn() -> Option<u64>) {
    let mut has_warned = false;
    while let Some(format) = current_format().filter(|_| layout.inspect().has_downgrade_links()) {
        let result = if format > LAST_FORMAT_WITH_OLD_LAYOUT {
            layout.inspect().remove_downgrade_links().run()
        } else {
            layout.refresh_downgrade_links()
        };
        if let (Err(error), false) = (result, has_warned) {
            has_warned = true;
            crate::warn!("failed to update member/reeve.pages for the previous release", "error" => error.to_string());
        }
        std::thread::sleep(LINK_INTERVAL);
    }
}
