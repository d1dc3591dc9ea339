//! `snapshot save`. The file appears only when it is complete and durable.

use super::{Context, offline};
use crate::client::{Client, UNLIMITED};
use crate::failure::Failure;
use crate::options::SnapshotCommand;
use crate::output::print;
use crate::program_name::is_etcdctl;
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{SnapshotResponse, maintenance_methods};
use reeve_cli::client::save_snapshot;
use std::cell::Cell;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

pub(super) async fn run(context: &Context, command: SnapshotCommand) -> Result<(), Failure> {
    let args = match command {
        SnapshotCommand::Save { args } => args,
        SnapshotCommand::Status { files } => return Err(offline::status(&context.globals, &files)),
        SnapshotCommand::Restore(options) => return Err(offline::restore(&options)),
    };
    let path = super::single_argument(&args, "snapshot save expects one argument <filename>")?;
    // A single endpoint is used as it is, because that is how the data of a cluster without a quorum is saved.
    let client = if context.globals.endpoints.len() > 1 {
        super::current_member::connect(context).await?
    } else {
        context.connect().await?.0
    };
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
    let saving = save_snapshot(client.inner(), Path::new(path), received);
    // There is no timeout unless `--command-timeout` is set.
    let limit = context
        .globals
        .command_timeout
        .map_or(UNLIMITED, |timeout| timeout.0);
    let saved = tokio::time::timeout(limit, saving).await;
    let saved = saved.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()));
    let version = saved.map_err(Failure::interrupted)?;
    print(format!("Snapshot saved at {path}"));
    if !version.is_empty() {
        print(format!("Server version {version}"));
    }
    Ok(())
}

/// A member sends nothing while it scans its store, or while other snapshots are ahead of this one.
const STALL_TIMEOUT: Duration = if cfg!(test) {
    Duration::from_millis(50)
} else {
    Duration::from_secs(2 * 3600)
};

/// Runs an unattended download for as long as it keeps setting `has_progressed`.
pub(super) async fn until_stalled<T>(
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

/// Writes a snapshot to a staging file. The caller checks that it is complete.
pub(super) async fn download_snapshot(client: &Client, file: &mut File) -> Result<(), Failure> {
    let has_progressed = Cell::new(false);
    until_stalled(&has_progressed, download(client, file, &has_progressed)).await?
}

async fn download(
    client: &Client,
    file: &mut File,
    has_progressed: &Cell<bool>,
) -> Result<(), Failure> {
    let client = client.inner().clone().without_timeout();
    let requests = tokio_stream::once(Bytes::new());
    let mut chunks = client
        .stream(maintenance_methods::SNAPSHOT, requests)
        .await?;
    while let Some(chunk) = chunks.message().await? {
        let chunk =
            SnapshotResponse::decode(chunk).map_err(|error| Failure::error(error.to_string()))?;
        has_progressed.set(true);
        let written = file.write_all(&chunk.blob);
        written.map_err(|error| {
            Failure::file(format!("failed to write to the staging directory: {error}"))
        })?;
    }
    Ok(())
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
