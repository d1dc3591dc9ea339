//! HTTP bodies that tie gRPC messages to their reservations.

use super::SMALL_MESSAGE_BYTES;
use super::pool::Reservation;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

/// A response is passed to the HTTP/2 library in chunks of this size, so that the client's progress is visible.
const CHUNK_BYTES: usize = 64 << 10;

/// The compression flag and the length that precede each gRPC message.
const PREFIX_BYTES: usize = 5;

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// Completes when a message may be read.
pub(crate) type Admitted = Pin<Box<dyn Future<Output = Result<(), Status>> + Send>>;

/// Decides when the large messages of a body are read.
pub(crate) trait Admission: Send + Unpin + 'static {
    /// Called with the length of each message over [`SMALL_MESSAGE_BYTES`].
    fn admit(&self, bytes: usize) -> Admitted;

    /// Called with the size of each frame that is passed on, and with `None` at the end of the body.
    fn record_progress(&self, _bytes: Option<usize>) {}
}

/// Finds the lengths of the gRPC messages in a byte stream.
#[derive(Default)]
struct Framing {
    prefix: [u8; PREFIX_BYTES],
    prefix_length: usize,
    /// The bytes of the current message that have not been seen yet.
    remaining: usize,
}

impl Framing {
    /// The length of the largest message whose prefix ends in `data`, or 0.
    fn largest_in(&mut self, mut data: &[u8]) -> usize {
        let mut largest = 0;
        loop {
            let skipped = self.remaining.min(data.len());
            self.remaining -= skipped;
            let Some((byte, rest)) = data[skipped..].split_first() else {
                return largest;
            };
            data = rest;
            self.prefix[self.prefix_length] = *byte;
            self.prefix_length = (self.prefix_length + 1) % PREFIX_BYTES;
            if self.prefix_length == 0 {
                let [_compressed, length @ ..] = self.prefix;
                self.remaining = u32::from_be_bytes(length) as usize;
                largest = largest.max(self.remaining);
            }
        }
    }
}

/// A body that is read past the start of a large message only once that message is admitted.
pub(crate) struct GatedBody<A> {
    body: Body,
    admission: A,
    framing: Framing,
    /// The frame that is held back, and what it waits for.
    held: Option<(Frame<Bytes>, Admitted)>,
}

impl<A: Admission> GatedBody<A> {
    pub(crate) fn wrap(body: Body, admission: A) -> Body {
        Body::new(GatedBody {
            body,
            admission,
            framing: Framing::default(),
            held: None,
        })
    }

    fn poll_admitted(&mut self, cx: &mut Context<'_>) -> Polled {
        loop {
            if let Some((_, admitted)) = &mut self.held {
                let outcome = ready!(admitted.as_mut().poll(cx));
                return Poll::Ready(self.held.take().map(|(frame, _)| outcome.map(|()| frame)));
            }
            let frame = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                ended => return Poll::Ready(ended),
            };
            let data = frame.data_ref();
            let largest = data.map_or(0, |data| self.framing.largest_in(data));
            if largest <= SMALL_MESSAGE_BYTES {
                return Poll::Ready(Some(Ok(frame)));
            }
            self.held = Some((frame, self.admission.admit(largest)));
        }
    }
}

impl<A: Admission> HttpBody for GatedBody<A> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let frame = ready!(self.poll_admitted(cx));
        let data = frame.iter().flatten().find_map(Frame::data_ref);
        self.admission.record_progress(data.map(Bytes::len));
        Poll::Ready(frame)
    }
}

/// A response body whose reservation lasts until its last byte has been written to the client's socket.
pub(super) struct ReservedBody {
    body: Body,
    reservation: Arc<Reservation>,
    unsent: Bytes,
}

/// Bytes that keep their reservation while the HTTP/2 library buffers them.
struct Chunk {
    bytes: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ReservedBody {
    pub(super) fn new(body: Body, reservation: Arc<Reservation>) -> Self {
        // A client that has stopped reading its socket may never cause the first poll.
        reservation.record_progress(0);
        ReservedBody {
            body,
            reservation,
            unsent: Bytes::new(),
        }
    }
}

impl HttpBody for ReservedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        if self.unsent.is_empty() {
            let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
                self.reservation.pause();
                return Poll::Pending;
            };
            self.reservation.record_progress(0);
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.unsent = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                None => return Poll::Ready(None),
            }
        }
        let length = self.unsent.len().min(CHUNK_BYTES);
        self.reservation.record_progress(length);
        let chunk = Chunk {
            bytes: self.unsent.split_to(length),
            _reservation: Arc::clone(&self.reservation),
        };
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_owner(chunk)))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_found_wherever_the_frames_are_split() {
        let message = |length: u8| [&[0, 0, 0, 0, length][..], &vec![0xff; length.into()]].concat();
        let stream = [message(0), message(9), message(3)].concat();
        for frame_bytes in 1..=stream.len() {
            let mut framing = Framing::default();
            let frames = stream.chunks(frame_bytes);
            let lengths = frames.map(|frame| framing.largest_in(frame));
            assert_eq!(lengths.max(), Some(9));
            assert_eq!((framing.prefix_length, framing.remaining), (0, 0));
        }
    }
}
