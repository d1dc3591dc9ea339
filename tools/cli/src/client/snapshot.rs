//! A snapshot that a server gives out, as a file. It gets its name when it is whole and durable.

use super::{Client, describe_status};
use crate::AtomicFile;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{SnapshotResponse, maintenance_methods};
use std::io::Write as _;
use std::path::Path;

/// Writes the snapshot to a file, and answers the server's version, if it has told one. `received` hears of each piece: its bytes, and
/// those that are still to come.
///
/// # Errors
/// What went wrong, in words. Nothing is left of the file then.
pub async fn save_snapshot(
    client: &Client,
    path: &Path,
    mut received: impl FnMut(u64, u64),
) -> Result<String, String> {
    let mut file = AtomicFile::create(path)?;
    let requests = tokio_stream::once(Bytes::new());
    let pieces = client.stream(maintenance_methods::SNAPSHOT, requests).await;
    let mut pieces = pieces.map_err(|status| describe_status(&status))?;
    let (mut bytes, mut version) = (0_u64, String::new());
    while let Some(piece) = pieces.message().await.map_err(|it| describe_status(&it))? {
        let piece = SnapshotResponse::decode(piece).map_err(|error| error.to_string())?;
        let written = file.write_all(&piece.blob);
        written.map_err(|error| file.named(&error))?;
        let length = piece.blob.len() as u64;
        received(length, piece.remaining_bytes);
        bytes += length;
        version = piece.version;
    }
    if bytes % 512 != 32 {
        return Err(format!("sha256 checksum not found [bytes: {bytes}]"));
    }
    file.finish()?;
    Ok(version)
}
