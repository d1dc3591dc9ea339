//! Bounds the memory of compressed requests, which can be a thousand times larger than the bytes that the client sent.
//!
//! A request that does not fit is rejected and never waits. It has already been decompressed, and the requests that hold the budget
//! may be waiting for a lock or for a slow client.

use crate::upstream::{Message, Raw};
use bytes::Buf as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};

/// Messages up to this size are not counted, so that unlocks and lease renewals succeed while the budget is exhausted.
const SMALL_MESSAGE_BYTES: usize = 16 << 10;

/// The bytes reserved by all compressed requests.
#[derive(Clone)]
pub(super) struct DecompressionBudget {
    used: Arc<AtomicUsize>,
    limit: usize,
}

impl DecompressionBudget {
    /// Allows 3/16 of the process's memory limit, because a request is copied a few times before it has been forwarded.
    pub(super) fn new(memory: Option<u64>) -> Self {
        let limit = memory.and_then(|bytes| usize::try_from(bytes / 16 * 3).ok());
        Self {
            used: Arc::default(),
            limit: limit.unwrap_or(usize::MAX),
        }
    }

    /// The codec for a request with these headers. Its reservation lasts until the codec and its decoder are dropped.
    pub(super) fn codec(&self, headers: &http::HeaderMap) -> BudgetedCodec {
        let encoding = headers.get("grpc-encoding");
        let is_compressed = encoding.is_some_and(|encoding| encoding != "identity");
        BudgetedCodec(is_compressed.then(|| {
            Arc::new(Reservation {
                budget: self.clone(),
                bytes: AtomicUsize::new(0),
            })
        }))
    }
}

/// Covers the largest message of one stream, because tonic keeps its decompression buffer until the stream ends.
struct Reservation {
    budget: DecompressionBudget,
    bytes: AtomicUsize,
}

impl Reservation {
    fn grow_to(&self, bytes: usize) -> Result<(), Status> {
        let growth = bytes.saturating_sub(self.bytes.load(Relaxed));
        let add = |used: usize| Some(used + growth).filter(|total| *total <= self.budget.limit);
        if self
            .budget
            .used
            .fetch_update(Relaxed, Relaxed, add)
            .is_err()
        {
            return Err(Status::resource_exhausted("etcdserver: too many requests"));
        }
        self.bytes.fetch_add(growth, Relaxed);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(*self.bytes.get_mut(), Relaxed);
    }
}

/// Like [`Raw`], but reserves memory for each message. The handler cannot do that, because a unary handler runs only after the client
/// has ended its stream.
#[derive(Clone)]
pub(super) struct BudgetedCodec(Option<Arc<Reservation>>);

impl Codec for BudgetedCodec {
    type Encode = Message;
    type Decode = Message;
    type Encoder = Raw;
    type Decoder = Self;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Decoder for BudgetedCodec {
    type Item = Message;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Message>, Status> {
        if let Some(reservation) = &self.0
            && from.remaining() > SMALL_MESSAGE_BYTES
        {
            reservation.grow_to(from.remaining())?;
        }
        Raw.decode(from)
    }
}
