//! gRPC message compression. As with etcd, a client that sends gzip-compressed requests gets compressed responses.

use super::status::{Code, Status};
use bytes::Bytes;
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use std::io::{self, Read as _, Write as _};

/// The only supported value of `grpc-encoding`.
pub(crate) const GZIP: &[u8] = b"gzip";

/// Smaller messages are not worth compressing.
const MIN_BYTES: usize = 256;

/// Decompresses a message to at most `limit` bytes, which stops decompression bombs. `encoding` is the call's `grpc-encoding`. The
/// errors match grpc-go's.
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

/// The compressed message; `None` if compression does not make it smaller.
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
        let decompress_with_limit = |limit| decompress(&compressed, Some(GZIP), limit);
        assert_eq!(decompress_with_limit(message.len()).unwrap(), message);
        let refused = decompress_with_limit(message.len() - 1).unwrap_err();
        assert_eq!(refused.code, Code::ResourceExhausted);
        assert!(compress(b"short").is_none());
    }

    /// 1 MiB of compressed zeros expands to 1 GiB, so decompression must stop at the limit.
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
