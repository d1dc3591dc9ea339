//! The limits on the resources that one connection can use, each with the attack that it prevents.
//!
//! Rate limits are token buckets, with a burst size and a refill rate. They use the time that the application passes in. Useful
//! work earns tokens back, so a busy but well-behaved client never reaches these limits.

use std::time::Duration;

/// Largest frame payload that is accepted, in bytes: the smallest value RFC 9113 allows a receiver to announce. Larger frames would
/// gain nothing, because DATA is passed on in pieces as it arrives.
pub const MAX_FRAME_BYTES: usize = 16_384;

/// Size of the HPACK table that a client may fill, in bytes as RFC 7541 counts them: the protocol's default.
pub const HEADER_TABLE_BYTES: usize = 4_096;

/// Largest header list, in bytes as RFC 7541 counts them (name, value and 32 bytes per field). Announced to the client as
/// SETTINGS_MAX_HEADER_LIST_SIZE. This limit also defuses the HPACK bomb (CVE-2016-6581), together with the fact that a reference
/// to a table entry shares the entry instead of copying it.
pub const MAX_HEADER_LIST_BYTES: usize = 64 * 1024;

/// Most fields in one header list. This bounds the cost of many tiny fields.
pub const MAX_HEADER_FIELDS: usize = 256;

/// Largest compressed header block over all its frames, in bytes.
pub(crate) const MAX_HEADER_BLOCK_BYTES: usize = 64 * 1024;

/// Most CONTINUATION frames of one header block, empty ones included (CONTINUATION flood, RUSTSEC-2024-0332).
pub const MAX_CONTINUATION_FRAMES: u32 = 16;

/// Streams must wait while this many bytes of output are waiting for the socket.
pub const OUTPUT_HIGH_WATER_BYTES: usize = 256 * 1024;

/// The connection is closed above this many bytes of output, which means that the client keeps provoking responses without reading
/// them.
pub const OUTPUT_LIMIT_BYTES: usize = 1024 * 1024;

/// The smallest grant, in bytes, for a stream that waits for window or output space.
pub(crate) const TURN_BYTES: usize = 16 * 1024;

/// A DATA frame with less payload than a gRPC message prefix, and without END_STREAM, counts as a control frame (empty
/// DATA, RUSTSEC-2026-0258; floods of small DATA).
pub(crate) const MIN_DATA_BYTES: usize = 5;

/// Slices up to this many bytes are copied into the output; larger ones are written without copying.
pub const COPY_BYTES: usize = 2 * 1024;

/// Longest encoded `grpc-message`, in bytes; longer texts are truncated. grpc-java resets a call whose trailers exceed 8 KiB in
/// total.
pub(crate) const MAX_STATUS_MESSAGE_BYTES: usize = 7 * 1024;

/// How long a header block may take from its first byte to its last (slowloris).
pub(crate) const HEADER_BLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Violations of the ping policy before the connection ends, as in grpc-go.
pub(crate) const MAX_PING_STRIKES: u32 = 2;

/// The minimum interval between pings on a connection without streams, as in grpc-go.
pub(crate) const IDLE_PING_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);

/// The parameters of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The capacity of the bucket.
    pub burst: u32,
    /// Tokens added per second.
    pub per_second: u32,
    /// The GOAWAY debug data that is sent when the bucket is empty.
    pub reason: &'static str,
}

/// Frames without useful payload: PING, PRIORITY, WINDOW_UPDATE, unknown types, tiny DATA, frames on closed streams, refused
/// streams (CVE-2019-9511 to 9518). Each response frame earns `CONTROL_CREDIT` tokens back.
pub const CONTROL_FRAMES: Rate = Rate {
    burst: 4_000,
    per_second: 2_000,
    reason: "too_many_control_frames",
};

/// Tokens of [`CONTROL_FRAMES`] earned by each DATA or HEADERS frame sent. They pay for the client's window updates and
/// acknowledgements.
pub(crate) const CONTROL_CREDIT: u32 = 4;

/// Tokens of [`CONTROL_FRAMES`] earned when a response ends before its request. They pay for the frames that the client has already
/// queued for that stream, and may exceed the burst size, because the late frames of all streams can arrive together.
pub(crate) const LATE_FRAME_CREDIT: u32 = 2;

/// SETTINGS frames (CVE-2019-9515); each costs work in proportion to the open streams.
pub const SETTINGS_FRAMES: Rate = Rate {
    burst: 100,
    per_second: 2,
    reason: "too_many_settings",
};

/// Streams that the client resets before their response has started (rapid reset, CVE-2023-44487). Each completed stream earns one
/// token back, so a client may cancel as many calls as it completes. The burst allows a client to cancel all its calls at once when
/// the server is slow.
pub const PEER_RESETS: Rate = Rate {
    burst: 10_000,
    per_second: 1_000,
    reason: "too_many_resets",
};

/// Streams that the server resets because of client errors (MadeYouReset, CVE-2025-8671).
pub const PROVOKED_RESETS: Rate = Rate {
    burst: 200,
    per_second: 10,
    reason: "too_many_stream_errors",
};

/// A token bucket. Refilled only when it runs empty, so the usual case is one subtraction; up to two bursts can
/// therefore pass at once.
#[derive(Debug)]
pub(crate) struct Bucket {
    rate: Rate,
    tokens: u32,
    refilled_at: Duration,
}

impl Bucket {
    pub(crate) fn new(rate: Rate, now: Duration) -> Self {
        Bucket {
            rate,
            tokens: rate.burst,
            refilled_at: now,
        }
    }

    /// Takes one token. If the bucket is empty, returns the GOAWAY debug data of its [`Rate`].
    #[inline]
    pub(crate) fn take(&mut self, now: Duration) -> Result<(), &'static str> {
        if self.tokens == 0 {
            self.refill(now);
        }
        self.tokens = self.tokens.checked_sub(1).ok_or(self.rate.reason)?;
        Ok(())
    }

    /// Returns `tokens` to the bucket as credit for useful work.
    #[inline]
    pub(crate) fn earn(&mut self, tokens: u32) {
        self.earn_up_to(tokens, self.rate.burst);
    }

    /// Like [`Bucket::earn`], but fills the bucket up to `ceiling` tokens, which may exceed its burst size.
    #[inline]
    pub(crate) fn earn_up_to(&mut self, tokens: u32, ceiling: u32) {
        self.tokens = self
            .tokens
            .saturating_add(tokens)
            .min(ceiling)
            .max(self.tokens);
    }

    #[cold]
    fn refill(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.refilled_at).as_millis();
        let earned = elapsed.saturating_mul(u128::from(self.rate.per_second)) / 1_000;
        if earned > 0 {
            self.tokens = u32::try_from(earned)
                .unwrap_or(u32::MAX)
                .min(self.rate.burst);
            self.refilled_at = now;
        }
    }
}

/// All buckets of one connection.
#[derive(Debug)]
pub(crate) struct RateLimits {
    pub(crate) control: Bucket,
    pub(crate) settings: Bucket,
    pub(crate) peer_resets: Bucket,
    pub(crate) provoked_resets: Bucket,
}

impl RateLimits {
    pub(crate) fn new(now: Duration) -> Self {
        RateLimits {
            control: Bucket::new(CONTROL_FRAMES, now),
            settings: Bucket::new(SETTINGS_FRAMES, now),
            peer_resets: Bucket::new(PEER_RESETS, now),
            provoked_resets: Bucket::new(PROVOKED_RESETS, now),
        }
    }
}
