//! Transfers the end of an etcd Raft log between two members in standby, over HTTP on the peer port.
//!
//! ```text
//! GET /switch/log/<cluster ID>/<last term>/<last index>/<after>/<offset>
//! ```
//!
//! The response is one chunk of the encoded entries after the index `after`, starting at the byte `offset`. A short chunk is the
//! last one. Status 202 means that the member is still reading its WAL, and 410 that the WAL does not have the entries.
//! Any other error is worth a retry.

use crate::config::Url;
use crate::replica::peer::http::{PeerClient, PeerResponse};
use reeve_import::election::Position;
use reeve_import::etcd::{EtcdLog, LogSuffix};
use reeve_import::switch::Status;
use std::sync::{Mutex, PoisonError, TryLockError};
use std::time::Duration;

pub(super) const PATH: &str = "/switch/log/";

/// The timeout for one chunk.
pub(super) const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of a chunk, which must be below the response limit of [`PeerClient`].
const CHUNK_BYTES: usize = 3 << 20;

pub(super) const STILL_READING: u16 = 202;
const GONE: u16 = 410;

/// Why the entries were not transferred.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TransferError {
    /// A retry cannot succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A retry may succeed.
    #[error("{0}")]
    Interrupted(String),
}

impl TransferError {
    /// The HTTP status that reports this error to the peer.
    pub(super) fn status(&self) -> u16 {
        match self {
            TransferError::Unavailable(_) => GONE,
            TransferError::Interrupted(_) => 409,
        }
    }
}

/// Serves this member's log.
pub(super) struct LogServer {
    cluster: u64,
    log: EtcdLog,
    /// The start index and the encoded entries of the latest transfer.
    encoded: Mutex<Option<(u64, Vec<u8>)>>,
}

impl LogServer {
    pub(super) fn new(cluster: u64, log: EtcdLog) -> Self {
        LogServer {
            cluster,
            log,
            encoded: Mutex::new(None),
        }
    }

    /// Whether a request is reading the WAL, which would block [`Self::chunk`].
    pub(super) fn is_busy(&self) -> bool {
        matches!(self.encoded.try_lock(), Err(TryLockError::WouldBlock))
    }

    /// The chunk that `arguments`, the part of the path after [`PATH`], selects. Blocks.
    pub(super) fn chunk(&self, arguments: &str) -> Result<Vec<u8>, TransferError> {
        let numbers: Option<Vec<u64>> = arguments.split('/').map(|n| n.parse().ok()).collect();
        let Some(&[cluster, term, index, after, offset]) = numbers.as_deref() else {
            return Err(TransferError::Unavailable("invalid request".to_owned()));
        };
        if (cluster, Position { term, index }) != (self.cluster, self.log.end) {
            let reason = "the member has a different log than the requested one";
            return Err(TransferError::Interrupted(reason.to_owned()));
        }
        let mut encoded = self.encoded.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = match encoded.take().filter(|(start, _)| *start == after) {
            Some((_, bytes)) => bytes,
            None => match self.log.read_after(after) {
                Ok(suffix) => suffix.encode(),
                Err(error) => return Err(TransferError::Unavailable(error.to_string())),
            },
        };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let rest = bytes.get(offset..).unwrap_or_default();
        let chunk = rest[..rest.len().min(CHUNK_BYTES)].to_vec();
        *encoded = Some((after, bytes));
        Ok(chunk)
    }
}

/// Fetches the entries after the index `after` from `peer`, at one of these URLs. Also returns their encoded size. Blocks.
pub(super) fn fetch(
    client: &PeerClient,
    urls: &[String],
    peer: &Status,
    after: u64,
) -> Result<(LogSuffix, usize), TransferError> {
    let client = PeerClient {
        timeout: CHUNK_TIMEOUT,
        ..client.clone()
    };
    let (cluster, end) = (peer.report.cluster, peer.report.position);
    let path = format!("{PATH}{cluster}/{}/{}/{after}", end.term, end.index);
    let mut outcome = Err(TransferError::Interrupted("no valid peer URL".to_owned()));
    for url in urls.iter().filter_map(|url| Url::parse(url).ok()) {
        outcome = download(|offset| {
            let response = client.get(&url, &format!("{path}/{offset}"));
            response.map_err(|error| TransferError::Interrupted(error.to_string()))
        });
        if !matches!(outcome, Err(TransferError::Interrupted(_))) {
            break;
        }
    }
    let bytes = outcome?;
    let corrupt = || TransferError::Interrupted("the received entries are corrupt".to_owned());
    let suffix = LogSuffix::decode(&bytes, after, end).ok_or_else(corrupt)?;
    Ok((suffix, bytes.len()))
}

/// Joins the chunks that `request` returns for increasing offsets.
fn download(
    request: impl Fn(usize) -> Result<PeerResponse, TransferError>,
) -> Result<Vec<u8>, TransferError> {
    let mut bytes = Vec::new();
    while bytes.len() <= LogSuffix::MAX_ENCODED_BYTES {
        let response = request(bytes.len())?;
        let text = || String::from_utf8_lossy(&response.body).trim().to_owned();
        match response.status {
            200 => bytes.extend_from_slice(&response.body),
            STILL_READING => continue,
            GONE => return Err(TransferError::Unavailable(text())),
            _ => return Err(TransferError::Interrupted(text())),
        }
        if response.body.len() < CHUNK_BYTES {
            return Ok(bytes);
        }
    }
    let reason = "the entries exceed the size limit";
    Err(TransferError::Unavailable(reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_waits_while_the_peer_reads_its_wal() {
        let requests = std::cell::Cell::new(0);
        let respond = |_| {
            Ok(match requests.replace(requests.get() + 1) {
                0..100 => PeerResponse::new(STILL_READING, b"wait".to_vec()),
                _ => PeerResponse::new(200, b"entries".to_vec()),
            })
        };
        assert_eq!(download(respond).unwrap(), b"entries");
    }

    #[test]
    fn a_download_ends_with_the_first_short_chunk_or_error() {
        for length in [4, CHUNK_BYTES, CHUNK_BYTES + 1] {
            let chunk = |offset: usize| vec![1; (length - offset).min(CHUNK_BYTES)];
            let bytes = download(|offset| Ok(PeerResponse::new(200, chunk(offset))));
            assert_eq!(bytes.unwrap().len(), length);
        }
        for error in [TransferError::Unavailable, TransferError::Interrupted] {
            let error = error("reason".to_owned());
            let refuse = |_| Ok(PeerResponse::new(error.status(), b"reason\n".to_vec()));
            assert_eq!(download(refuse).unwrap_err(), error);
        }
    }
}
