//! The system interface of a server process, implemented by its machine.

use super::machine::{Machine, address_of, machine_at};
use super::moments::{self, Moment};
use crate::options::LeaseCheckpoints;
use crate::scheduler::{self, MICROSECOND};
use crate::{random, report};
use bytes::Bytes;
use reeve_engine::btree::Reader;
use reeve_engine::mvcc::State;
use reeve_engine::wal::{Identity, WalError};
use reeve_net::simulation::{Host, SocketId, Storage};
use reeve_node::{NodeOptions, Turn};
use reeve_raft::{Body, Message, Raft};
use reeve_sim_interpose::outside;
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Slightly more than a reactor's time slice.
const PREEMPTION: u64 = 600 * MICROSECOND;

impl Host for Machine {
    fn yield_point(&self) {
        self.check_work();
        let number = random::next();
        let is_preempted = number % 1000 < self.options().hardware.preemption_permille;
        scheduler::advance(if is_preempted {
            PREEMPTION
        } else {
            MICROSECOND + (number >> 52)
        });
        self.set_clock();
    }

    fn thread_delay(&self) -> Duration {
        let hang = self.drive.faults.page_loads_hang_until.get();
        let hang = Duration::from_nanos(hang.saturating_sub(scheduler::now()));
        hang + Duration::from_micros(random::between(0, 300))
    }

    fn memory_limit(&self) -> u64 {
        self.options().hardware.memory_bytes
    }

    fn command_format(&self) -> u64 {
        self.format.get()
    }

    fn poll_stop_signal(&self, context: &mut Context<'_>) -> Poll<i32> {
        if let Some(signal) = self.signal.get() {
            return Poll::Ready(signal);
        }
        self.signal_waiter.replace(Some(context.waker().clone()));
        Poll::Pending
    }

    fn peek_wal(&self) -> Result<Option<Identity>, WalError> {
        self.drive.peek_wal()
    }

    fn open_storage(&self, identity: Identity, node: &mut NodeOptions) -> Result<Storage, String> {
        let options = self.options();
        node.planted = options.planted;
        node.large_store_keys = options.storage.large_store_keys;
        // The server's fixed sizes assume at least 256 MiB of memory.
        node.log_cache_bytes = options.storage.entry_bytes.min(1 << 20) as usize;
        node.apply_bytes = options.storage.entry_bytes;
        node.recovered_bytes = options.storage.entry_bytes;
        if options.lease_checkpoints == LeaseCheckpoints::Scaled {
            node.lease_checkpoints.precision_ms = 1000;
        }
        node.checkpoints.padding_bytes = node.checkpoints.log_bytes;
        self.drive.open(options, identity, node)
    }

    fn poll_disk(&self, context: &mut Context<'_>) -> Poll<()> {
        self.drive.poll(context)
    }

    fn store_opened(&self, reader: Reader) {
        if self.reader.replace(Some(reader)).is_some() {
            outside(|| report::count("stores replaced"));
        }
    }

    fn observe(&self, raft: &Raft, state: State, turn: &Turn) {
        self.id.set(raft.id());
        let is_vote =
            |message: &Message| matches!(message.body, Body::VoteResponse { granted: true });
        if turn.messages.iter().any(is_vote) {
            moments::reach(Moment::Vote, self.number);
        }

        outside(|| {
            let consensus = self.consensus.borrow();
            let checked = consensus.borrow_mut().observe(raft, state, &turn.messages);
            if report::unless_violated(checked) == Some(true) {
                report::count("leaders");
                moments::reach(Moment::Election, self.number);
            }
        });
    }

    fn request(
        &self,
        address: SocketAddr,
        request: http::Request<Bytes>,
        timeout: Duration,
    ) -> io::Result<http::Response<Bytes>> {
        self.respond(address, request, timeout)
    }

    fn listen(&self, port: u16) -> SocketId {
        outside(|| self.network().listen(self.number, port))
    }

    fn accept(&self, listener: SocketId) -> Option<(SocketId, SocketAddr)> {
        let (socket, machine) = self.network().accept(listener)?;
        Some((socket, SocketAddr::new(address_of(machine), 0)))
    }

    fn connect(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<SocketId>>>> {
        let (network, from, to) = (Rc::clone(self.network()), self.number, machine_at(address));
        Box::pin(async move {
            let (mut delay, retry) = network.connect_delays(from, to);
            loop {
                reeve_net::reactor::sleep(Duration::from_nanos(delay)).await;
                if let Some(outcome) = outside(|| network.try_connect(from, to, address.port())) {
                    return outcome;
                }
                delay = retry;
            }
        })
    }

    fn read(&self, socket: SocketId, into: &mut [u8]) -> io::Result<usize> {
        outside(|| self.network().read(socket, into))
    }

    fn write(&self, socket: SocketId, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        outside(|| self.network().write(socket, pieces))
    }

    fn poll_readable(&self, socket: SocketId, context: &mut Context<'_>) -> Poll<()> {
        self.network().poll_readable(socket, context)
    }

    fn poll_writable(&self, socket: SocketId, context: &mut Context<'_>) -> Poll<()> {
        self.network().poll_writable(socket, context)
    }

    fn shutdown(&self, socket: SocketId, how: Shutdown) {
        outside(|| self.network().shutdown(socket, how));
    }

    fn close(&self, socket: SocketId) {
        outside(|| self.network().close(socket));
    }
}
