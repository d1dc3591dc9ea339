//! Sends a response of ranges. The values of a large range are read only as fast as the client receives them.

use super::found::FoundRange;
use crate::protocols::grpc::{MessageWriter, Responder, Status, check_length};
use crate::runtime::budget::budget;
use crate::runtime::planted::{Bug, is_planted};
use crate::services::pinned_read::PinnedRead;
use std::pin::pin;

/// A part of a response.
pub(super) enum Segment<'r> {
    Encoded(Vec<u8>),
    /// A range whose values have yet to be read.
    Unread(Box<FoundRange<'r>>),
}

impl<'r> Segment<'r> {
    /// The segment for the key-values of a range. `held` bytes of the same response are already in memory.
    pub(super) async fn of(
        mut range: FoundRange<'r>,
        read: &PinnedRead,
        held: usize,
    ) -> Result<Self, Status> {
        if range.fits_in_memory(held) {
            return range.encode_all(read).await.map(Segment::Encoded);
        }
        Ok(Segment::Unread(Box::new(range)))
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Segment::Encoded(bytes) => bytes.len(),
            Segment::Unread(range) => range.bytes,
        }
    }
}

/// Sends a response that consists of `segments`.
pub(super) async fn respond(
    read: &PinnedRead,
    segments: Vec<Segment<'_>>,
    mut responder: Responder,
) {
    let length = segments.iter().map(Segment::len).sum();
    if let Err(status) = check_length(length) {
        return responder.finish(Err(status));
    }
    let (mut parts, mut encoded) = (Vec::new(), Vec::new());
    for segment in segments {
        match segment {
            Segment::Encoded(bytes) if encoded.is_empty() => encoded = bytes,
            Segment::Encoded(bytes) => encoded.extend_from_slice(&bytes),
            Segment::Unread(range) => {
                let before = budget().responses.count(std::mem::take(&mut encoded));
                parts.push((before, range));
            }
        }
    }
    if parts.is_empty() {
        return responder.finish(Ok(encoded.into()));
    }
    let _serving = is_planted(Bug::RequestNotParked).then(|| responder.take_charge());
    if let Err(status) = responder.park() {
        return responder.finish(Err(status));
    }
    let tail = budget().responses.count(encoded);
    let mut writer = responder.begin(length as u32);
    let written = async {
        for (before, mut range) in parts {
            read.wait_for_client(writer.write(before)).await?;
            write_range(read, &mut range, &mut writer).await?;
        }
        Ok::<_, Status>(read.wait_for_client(writer.write(tail)).await?)
    };
    match written.await {
        Ok(()) => writer.finish(),
        Err(status) => writer.fail(status),
    }
}

async fn write_range(
    read: &PinnedRead,
    range: &mut FoundRange<'_>,
    writer: &mut MessageWriter,
) -> Result<(), Status> {
    let mut missing = range.bytes;
    while missing > 0 {
        let allowance = read.wait_for_client(writer.allowance()).await?;
        let piece = pin!(range.next_piece(read, allowance, missing));
        let piece = writer.with_page_waits(piece).await?;
        missing -= piece.len();
        writer.write(piece).await?;
    }
    Ok(())
}
