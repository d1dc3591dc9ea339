//! Old names of public items, kept so that dependent code still compiles.

#![allow(deprecated)]

use crate::collector::{Collector, LiveStats};

/// Old name of [`LiveStats`].
#[deprecated(note = "use `LiveStats`")]
pub type Glimpse = LiveStats;

/// Old name of [`WorkerContext`](crate::plan::WorkerContext).
#[deprecated(note = "use `WorkerContext`")]
pub type Seat = crate::plan::WorkerContext;

impl Collector {
    /// Old name of [`Collector::live_stats`].
    #[deprecated(note = "use `live_stats`")]
    #[must_use]
    pub fn glimpse(&self) -> LiveStats {
        self.live_stats()
    }
}

/// Old name of [`error_line`](crate::report::printer::error_line).
#[deprecated(note = "use `error_line`")]
pub fn complain(text: impl std::fmt::Display) {
    crate::report::printer::error_line(text);
}

/// Old name of [`responses`](crate::messages::responses).
#[deprecated(note = "use `messages::responses`")]
pub mod answers {
    pub use crate::messages::responses::*;
}

/// Replaced by [`reeve_http2::hpack`].
#[deprecated(note = "use `reeve_http2::hpack`")]
pub mod hpack {
    pub use reeve_http2::hpack::{
        DecodeError as HpackError, STATIC_TABLE, StreamingDecoder as Decoder, write_integer,
        write_string,
    };
    pub use reeve_http2::limits::HEADER_TABLE_BYTES as TABLE_SIZE;

    /// A header field. The decoder no longer uses this type.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Field {
        /// Lower-case name.
        pub name: Box<[u8]>,
        /// Value as sent.
        pub value: Box<[u8]>,
    }
}

/// Old name of [`pool`](crate::pool).
#[deprecated(note = "use `pool::{ConnectionId, ConnectionPool}`")]
pub mod links {
    pub use crate::pool::{ConnectionId as LinkId, ConnectionPool as Links};
}

impl crate::session::Caller<'_> {
    /// Old name of [`connection`](Self::connection).
    #[deprecated(note = "use `connection`")]
    #[must_use]
    pub fn link(&self) -> crate::pool::ConnectionId {
        self.connection()
    }
}

impl crate::result::RunResult {
    /// Old name of [`Self::longest_response_gaps`].
    #[deprecated(note = "use `longest_response_gaps`")]
    #[must_use]
    pub fn longest_silences(&self) -> String {
        self.longest_response_gaps()
    }
}

impl crate::servers::Servers {
    /// Old name of [`Self::connect`].
    #[deprecated(note = "use `connect`")]
    #[allow(clippy::missing_errors_doc)]
    pub fn reach(options: &crate::options::TargetOptions) -> crate::error::BenchResult<Self> {
        Self::connect(options)
    }
}

impl crate::messages::responses::ServerStatus {
    /// Old name of [`Self::is_leader`].
    #[deprecated(note = "use `is_leader`")]
    #[must_use]
    pub fn leads(&self) -> bool {
        self.is_leader()
    }
}

impl crate::storm::StormDriver {
    /// Old name of [`Self::FIRST_RESPONSE`].
    #[deprecated(note = "use `FIRST_RESPONSE`")]
    pub const FIRST_ANSWER: usize = Self::FIRST_RESPONSE;
}
