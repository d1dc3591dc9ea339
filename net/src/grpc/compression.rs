//! Compressed messages. Clients may compress with gzip what they send, and are answered in kind, as by etcd.

use super::status::{Code, Status};
use bytes::Bytes;
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use std::io::{self, Read as _, Write as _};

/// The one encoding that this server knows, as `grpc-encoding` names it.
pub(crate) const GZIP: &[u8] = b"gzip";

/// Smaller messages are not worth the work.
const MIN_BYTES: usize = 256;

/// What a compressed message holds: at most `limit` bytes, so that a few bytes cannot become very many. `encoding` is the
/// `grpc-encoding` of the call. Failures are told in grpc-go's words.
pub(crate) fn decompress(
    message: &[u8],
    encoding: Option<&[u8]>,
    limit: usize,
) -> Result<Bytes, Status> {
    match encoding {
        Some(GZIP) => {}
        None | Some(b"" | b"identity") => {
            let text = "grpc: compressed flag set with identity or empty encoding";
            return Err(Status::internal(text));
        }
        Some(name) => {
            return Err(Status::unimplemented(format!(
                "grpc: Decompressor is not installed for grpc-encoding {:?}",
                String::from_utf8_lossy(name)
            )));
        }
    }
    let mut content = Vec::new();
    MultiGzDecoder::new(message)
        .take(limit as u64 + 1)
        .read_to_end(&mut content)
        .map_err(|error| {
            Status::internal(format!(
                "grpc: failed to decompress the received message: {error}"
            ))
        })?;
    if content.len() > limit {
        let text = format!("grpc: received message after decompression larger than max {limit}");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    content.shrink_to_fit();
    Ok(content.into())
}

/// The message compressed; `None` if that gains nothing.
pub(crate) fn compress(message: &[u8]) -> Option<Bytes> {
    if message.len() < MIN_BYTES {
        return None;
    }
    let compressed = try_compress(message).ok()?;
    (compressed.len() < message.len()).then(|| compressed.into())
}

fn try_compress(message: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message)?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let message = b"some words, and again ".repeat(100);
        let compressed = compress(&message).unwrap();
        assert!(compressed.len() < 200);
        let back = |limit| decompress(&compressed, Some(GZIP), limit);
        assert_eq!(back(message.len()).unwrap(), message);
        let refused = back(message.len() - 1).unwrap_err();
        assert_eq!(refused.code, Code::ResourceExhausted);
        assert!(compress(b"short").is_none());
    }

    /// 1 MiB of compressed zeros holds 1 GiB: no more is unpacked than is allowed.
    #[test]
    fn a_decompression_bomb_is_rejected() {
        let bomb = compress(&vec![0; 64 << 20]).unwrap();
        let refused = decompress(&bomb, Some(GZIP), 1 << 20).unwrap_err();
        let text = "grpc: received message after decompression larger than max 1048576";
        assert_eq!(refused, Status::new(Code::ResourceExhausted, text));
    }

    #[test]
    fn decompression_errors_match_grpc_go() {
        let refused = |encoding| decompress(b"x", encoding, 100).unwrap_err();
        assert_eq!(
            refused(Some(b"snappy")),
            Status::unimplemented(
                "grpc: Decompressor is not installed for grpc-encoding \"snappy\""
            )
        );
        let text = "grpc: compressed flag set with identity or empty encoding";
        for encoding in [None, Some(&b""[..]), Some(b"identity")] {
            assert_eq!(refused(encoding), Status::internal(text));
        }
        assert_eq!(refused(Some(GZIP)).code, Code::Internal);
    }
}
