//! Downloads a snapshot from a server into a file, which appears only when it is complete and durable.

use super::{Client, describe_status};
use crate::AtomicFile;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{SnapshotResponse, maintenance_methods};
use std::io::Write as _;
use std::path::Path;

/// Saves a snapshot and returns the server's version, which is empty if the server does not report it. `received` is called for
/// each chunk with its size and the bytes remaining.
///
/// # Errors
/// The transfer or the write fails. The partial file is removed.
pub async fn save_snapshot(
    client: &Client,
    path: &Path,
    mut received: impl FnMut(u64, u64),
) -> Result<String, String> {
    let mut file = AtomicFile::create(path)?;
    let requests = tokio_stream::once(Bytes::new());
    let chunks = client.stream(maintenance_methods::SNAPSHOT, requests).await;
    let mut chunks = chunks.map_err(|status| describe_status(&status))?;
    let (mut bytes, mut version) = (0_u64, String::new());
    while let Some(chunk) = chunks
        .message()
        .await
        .map_err(|status| describe_status(&status))?
    {
        let chunk = SnapshotResponse::decode(chunk).map_err(|error| error.to_string())?;
        let written = file.write_all(&chunk.blob);
        written.map_err(|error| file.named(&error))?;
        let length = chunk.blob.len() as u64;
        received(length, chunk.remaining_bytes);
        bytes += length;
        version = chunk.version;
    }
    if bytes % 512 != 32 {
        return Err(format!("sha256 checksum not found [bytes: {bytes}]"));
    }
    file.finish()?;
    Ok(version)
}
