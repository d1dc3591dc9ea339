//! Downloads a snapshot from a server into a file, which appears only when it is complete and durable.

use super::{Client, describe_status};
use crate::AtomicFile;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{SnapshotResponse, maintenance_methods};
use reeve_client::Status;
use std::io::Write as _;
use std::path::Path;

/// Why a snapshot was not saved.
#[doc(hidden)]
#[derive(Debug)]
pub enum SnapshotError {
    /// The request has failed, and may be worth repeating.
    Transfer(Status),
    /// The file cannot be written, or its contents are invalid.
    File(String),
}

/// Saves a snapshot and returns the server's version, which is empty if the server does not report it. `received` is called for
/// each chunk with its size and the bytes remaining.
///
/// # Errors
/// The transfer or the write fails. The partial file is removed.
pub async fn save_snapshot(
    client: &Client,
    path: &Path,
    received: impl FnMut(u64, u64),
) -> Result<String, String> {
    let saved = try_save_snapshot(client, path, received).await;
    saved.map_err(|error| match error {
        SnapshotError::Transfer(status) => describe_status(&status),
        SnapshotError::File(text) => text,
    })
}

/// Like [`save_snapshot`], but keeps the status of a failed transfer.
#[doc(hidden)]
pub async fn try_save_snapshot(
    client: &Client,
    path: &Path,
    mut received: impl FnMut(u64, u64),
) -> Result<String, SnapshotError> {
    use SnapshotError::{File, Transfer};

    let mut file = AtomicFile::create(path).map_err(File)?;
    let requests = tokio_stream::once(Bytes::new());
    let chunks = client.stream(maintenance_methods::SNAPSHOT, requests).await;
    let mut chunks = chunks.map_err(Transfer)?;

    let (mut bytes, mut version) = (0_u64, String::new());
    while let Some(chunk) = chunks.message().await.map_err(Transfer)? {
        let chunk = SnapshotResponse::decode(chunk).map_err(|error| File(error.to_string()))?;
        let written = file.write_all(&chunk.blob);
        written.map_err(|error| File(file.named(&error)))?;
        let length = chunk.blob.len() as u64;
        received(length, chunk.remaining_bytes);
        bytes += length;
        version = chunk.version;
    }

    if bytes % 512 != 32 {
        return Err(File(format!("sha256 checksum not found [bytes: {bytes}]")));
    }
    file.finish().map_err(File)?;
    Ok(version)
}
