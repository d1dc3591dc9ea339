//! Fault injection. A test or the simulator implements [`FaultInjector`] to decide each operation's latency and whether it fails.

use std::path::Path;

use reeve_engine::disk::Action;

/// An operation about to start, as passed to the [`FaultInjector`].
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// How many operations were submitted to this device before it.
    pub number: u64,
    /// The submitting process, numbered from 0 in attachment order.
    pub process: u32,
    /// The kind of operation. A durable write is a `Write` with `durable` set.
    pub action: Action,
    /// The file or directory.
    pub path: &'a Path,
    /// The byte offset, for reads and writes.
    pub offset: u64,
    /// The length in bytes, for reads, writes and allocations.
    pub length: u64,
    /// Whether the write includes an fsync.
    pub durable: bool,
}

/// A fault to inject into an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The operation fails with this error number. A random part of a failed write may reach the device and become visible. As on
    /// Linux, a failed fsync leaves its writes visible but not durable: a second fsync succeeds without effect, and a power loss
    /// may undo them until they are rewritten.
    Error(i32),
    /// The device is full. Nothing is written.
    NoSpace,
    /// A write is acknowledged but not performed.
    LostWrite,
    /// A write lands at another offset of the same file.
    Misdirected {
        /// The offset that is actually written.
        offset: u64,
    },
    /// One bit of the written or read data is flipped. A read leaves the device unchanged.
    FlippedBit {
        /// The bit's index within the transfer, modulo its length.
        bit: u64,
    },
    /// The process is killed during the operation. The change is applied, but its fsync is not. The process receives an error and
    /// must submit nothing more.
    Killed,
    /// Power fails during the operation, which may or may not take effect. All later operations fail. See
    /// [`super::SimulatedDevice::crash_images`].
    PowerLoss,
}

/// When an operation completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// This many nanoseconds of simulated time after submission.
    Nanoseconds(u64),
    /// When [`super::SimulatedDevice::release`] is called.
    Held,
}

/// The injector's decision on one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IoOutcome {
    /// When the operation completes.
    pub delay: Delay,
    /// The fault to inject, if any.
    pub fault: Option<Fault>,
}

impl IoOutcome {
    /// Succeeds immediately.
    pub const IMMEDIATE_SUCCESS: Self = Self {
        delay: Delay::Nanoseconds(0),
        fault: None,
    };

    /// Succeeds after `nanoseconds`.
    #[must_use]
    pub const fn after(nanoseconds: u64) -> Self {
        Self {
            delay: Delay::Nanoseconds(nanoseconds),
            fault: None,
        }
    }

    /// Injects `fault` immediately.
    #[must_use]
    pub const fn fault(fault: Fault) -> Self {
        Self {
            delay: Delay::Nanoseconds(0),
            fault: Some(fault),
        }
    }
}

/// Decides the latency and faults of operations. It must be deterministic for runs to be reproducible.
pub trait FaultInjector {
    /// Called once for each operation, in the order of submission.
    fn decide(&mut self, request: &Request<'_>) -> IoOutcome;
}

impl<F: FnMut(&Request<'_>) -> IoOutcome> FaultInjector for F {
    fn decide(&mut self, request: &Request<'_>) -> IoOutcome {
        self(request)
    }
}

/// An injector that injects no faults or delays.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faultless;

impl FaultInjector for Faultless {
    fn decide(&mut self, _: &Request<'_>) -> IoOutcome {
        IoOutcome::IMMEDIATE_SUCCESS
    }
}

/// Injects a fault into one operation. All others succeed.
#[derive(Debug, Clone, Copy)]
pub struct FailNth {
    /// The operation's number on the device.
    pub number: u64,
    /// The fault to inject.
    pub fault: Fault,
}

impl FaultInjector for FailNth {
    fn decide(&mut self, request: &Request<'_>) -> IoOutcome {
        if request.number == self.number {
            IoOutcome::fault(self.fault)
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    }
}
