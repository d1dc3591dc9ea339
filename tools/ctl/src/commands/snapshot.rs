//! `snapshot save`. The file appears only when it is complete and durable.

use super::{Context, current_member, offline};
use crate::client::{Client, UNLIMITED};
use crate::failure::Failure;
use crate::options::SnapshotCommand;
use crate::output::{print, print_stderr};
use crate::program_name::is_etcdctl;
use crate::progress::{Progress, Unit};
use reeve_backup::BackupError;
use reeve_cli::AtomicFile;
use reeve_cli::client::SnapshotError;
use std::cell::Cell;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

pub(super) async fn run(context: &Context, command: SnapshotCommand) -> Result<(), Failure> {
    let (args, allows_stale) = match command {
        SnapshotCommand::Save { args, allow_stale } => (args, allow_stale),
        SnapshotCommand::Status { files } => return Err(offline::status(&context.globals, &files)),
        SnapshotCommand::Restore(options) => return Err(offline::restore(&options)),
    };
    let path = super::single_argument(&args, "snapshot save expects one argument <filename>")?;
    context.display()?;
    let (client, freshness) = current_member::choose(context).await?;

    crate::signals::remove_files_on_signal()?;
    let mut file = AtomicFile::create(Path::new(path)).map_err(Failure::interrupted)?;
    let version = download_with_progress(context, client, &mut file).await?;
    let contents = file.contents();
    let contents = contents.map_err(|error| Failure::interrupted(file.named(&error)))?;
    let doubt = freshness.doubt(&contents);
    let doubt = doubt.map_err(|error| Failure::interrupted(error.to_string()))?;

    // The recovery from a loss of quorum needs the file even if it is stale.
    file.finish().map_err(Failure::interrupted)?;
    match doubt {
        Some(doubt) if allows_stale => print_stderr(&format!(
            "Warning: the snapshot may lack acknowledged writes: {doubt}"
        )),
        Some(doubt) => {
            let path = path.to_string();
            return Err(Failure::error(
                BackupError::Stale { path, doubt }.to_string(),
            ));
        }
        None => {}
    }

    print(format!("Snapshot saved at {path}"));
    if !version.is_empty() {
        print(format!("Server version {version}"));
    }
    Ok(())
}

/// Returns the server's version.
async fn download_with_progress(
    context: &Context,
    client: Client,
    file: &mut AtomicFile,
) -> Result<String, Failure> {
    let client = client.without_timeout();
    let mut progress: Option<Progress> = None;
    let received = move |bytes: u64, remaining: u64| {
        if is_etcdctl() {
            return;
        }
        let total = Some(bytes.saturating_add(remaining));
        let new = || Progress::new("Saving", Unit::Bytes, total);
        progress.get_or_insert_with(new).add(bytes);
    };
    let saving = reeve_cli::client::download_snapshot(client.inner(), file, received);

    // There is no timeout unless `--command-timeout` is set.
    let limit = context
        .globals
        .command_timeout
        .map_or(UNLIMITED, |timeout| timeout.0);
    let saved = tokio::time::timeout(limit, saving).await;
    let saved = saved.map_err(|_| Failure::interrupted("context deadline exceeded"))?;
    saved.map_err(|error| Failure::interrupted(error.to_string()))
}

/// A member sends nothing while it scans its store, or while other snapshots are ahead of this one.
const STALL_TIMEOUT: Duration = if cfg!(test) {
    Duration::from_millis(50)
} else {
    Duration::from_secs(2 * 3600)
};

/// Runs an unattended download for as long as it keeps setting `has_progressed`.
async fn until_stalled<T>(
    has_progressed: &Cell<bool>,
    download: impl Future<Output = T>,
) -> Result<T, Failure> {
    let mut download = std::pin::pin!(download);
    loop {
        if let Ok(outcome) = tokio::time::timeout(STALL_TIMEOUT, &mut download).await {
            return Ok(outcome);
        }
        if !has_progressed.take() {
            return Err(Failure::error(
                "the member has stopped sending the snapshot",
            ));
        }
    }
}

/// Writes a snapshot to a staging file, unattended.
pub(super) async fn download_snapshot(
    client: &Client,
    file: &mut dyn Write,
) -> Result<(), Failure> {
    let (client, has_progressed) = (client.inner().clone().without_timeout(), Cell::new(false));
    let download =
        reeve_cli::client::download_snapshot(&client, file, |_, _| has_progressed.set(true));
    match until_stalled(&has_progressed, download).await? {
        Ok(_) => Ok(()),
        Err(SnapshotError::Transfer(status)) => Err(status.into()),
        Err(SnapshotError::File(text)) => Err(Failure::file(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_download_ends_only_when_it_stalls() {
        for (pause, completes) in [(STALL_TIMEOUT / 2, true), (Duration::MAX, false)] {
            let has_progressed = Cell::new(false);
            let download = async {
                for _ in 0..10 {
                    has_progressed.set(true);
                    tokio::time::sleep(pause).await;
                }
            };
            assert_eq!(
                until_stalled(&has_progressed, download).await.is_ok(),
                completes
            );
        }
    }
}
