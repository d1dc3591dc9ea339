//! Downloads a snapshot from a server.

use super::{Client, describe_io_error, describe_status};
use crate::AtomicFile;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{SnapshotResponse, maintenance_methods};
use reeve_client::Status;
use std::fmt;
use std::io::Write;
use std::path::Path;

/// Why a snapshot was not saved.
#[derive(Debug)]
pub enum SnapshotError {
    /// The request has failed, and may be worth repeating.
    Transfer(Status),
    /// The file cannot be written, or its contents are invalid.
    File(String),
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotError::Transfer(status) => to.write_str(&describe_status(status)),
            SnapshotError::File(text) => to.write_str(text),
        }
    }
}

/// Saves a snapshot to a file, which appears only when it is complete and durable.
///
/// # Errors
/// The transfer or the write fails.
pub async fn save_snapshot(client: &Client, path: &Path) -> Result<(), SnapshotError> {
    let mut file = AtomicFile::create(path).map_err(SnapshotError::File)?;
    download_snapshot(client, &mut file, |_, _| {}).await?;
    file.finish().map_err(SnapshotError::File)
}

/// Writes a snapshot to `output` and returns the server's version, which is empty if the server does not report it. `received` is
/// called for each chunk with its size and the bytes remaining.
///
/// # Errors
/// The transfer or the write fails.
pub async fn download_snapshot(
    client: &Client,
    output: &mut dyn Write,
    mut received: impl FnMut(u64, u64),
) -> Result<String, SnapshotError> {
    use SnapshotError::{File, Transfer};

    let requests = tokio_stream::once(Bytes::new());
    let chunks = client.stream(maintenance_methods::SNAPSHOT, requests).await;
    let mut chunks = chunks.map_err(Transfer)?;

    let (mut bytes, mut version) = (0_u64, String::new());
    while let Some(chunk) = chunks.message().await.map_err(Transfer)? {
        let chunk = SnapshotResponse::decode(chunk).map_err(|error| File(error.to_string()))?;
        output.write_all(&chunk.blob).map_err(|error| {
            File(format!(
                "could not write the snapshot: {}",
                describe_io_error(&error)
            ))
        })?;
        let length = chunk.blob.len() as u64;
        received(length, chunk.remaining_bytes);
        bytes += length;
        version = chunk.version;
    }

    if bytes % 512 != 32 {
        return Err(File(format!("sha256 checksum not found [bytes: {bytes}]")));
    }
    Ok(version)
}
