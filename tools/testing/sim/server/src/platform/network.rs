//! A simulated TCP network: ordered byte streams with latency, bounded buffers, partitions and resets.
//!
//! A partition delays data instead of dropping it, as TCP's retransmissions do. Data is lost only when its connection is closed.

use crate::options::Hardware;
use crate::scheduler::{self, MICROSECOND, MILLISECOND, now};
use crate::{random, report};
use bytes::{Buf, Bytes};
use reeve_net::simulation::SocketId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use xxhash_rust::xxh3::xxh3_64;

/// The machine on which all clients run. Partitions do not affect it, so clients also reach isolated members.
pub(crate) const CLIENTS: usize = 0;
/// How often a blocked connection retransmits.
const RETRANSMISSION: u64 = 200 * MILLISECOND;
/// The maximum one-way latency between a client and a member.
const CLIENT_LATENCY: u64 = 200 * MICROSECOND;

/// The largest payload that a link with a wrong MTU carries.
const SMALL_PACKET_BYTES: usize = 1400;

/// A fault of one direction between two machines, or of one connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Impairment {
    LargePacketsDropped(usize, usize),
    DialingBlocked(usize, usize),
    Silent(SocketId),
}

enum Segment {
    Data(Bytes),
    Fin,
    Reset,
}

#[derive(Default)]
struct Socket {
    machine: usize,
    /// The other end of a connection. A listener has none.
    peer: Option<SocketId>,
    /// The connections that a listener has not accepted yet.
    backlog: VecDeque<SocketId>,
    /// Segments on their way to the peer, with their arrival times.
    in_transit: VecDeque<(u64, Segment)>,
    /// Bytes that were written and that the peer has not read yet.
    unread: usize,
    received: VecDeque<Bytes>,
    is_at_end: bool,
    is_write_closed: bool,
    is_reset: bool,
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

pub(crate) struct Network {
    hardware: Hardware,
    sockets: RefCell<Vec<Socket>>,
    /// The listeners by machine and port.
    listeners: RefCell<BTreeMap<(usize, u16), SocketId>>,
    /// The directions that are partitioned, as (from, to). A direction is listed once for each partition that includes it.
    cuts: RefCell<Vec<(usize, usize)>>,
    /// When each impairment ends.
    impairments: RefCell<BTreeMap<Impairment, u64>>,
    /// The machines without power.
    unpowered: RefCell<Vec<usize>>,
    /// A machine, and the latency that is added to its links with other members.
    pub(crate) slow_links: Cell<(usize, u64)>,
    /// One bit for each machine with a task that the network has woken.
    woken: Cell<u32>,
}

impl Network {
    pub(crate) fn new(hardware: &Hardware) -> Rc<Self> {
        Rc::new(Network {
            hardware: hardware.clone(),
            sockets: RefCell::default(),
            listeners: RefCell::default(),
            cuts: RefCell::default(),
            impairments: RefCell::default(),
            unpowered: RefCell::default(),
            slow_links: Cell::default(),
            woken: Cell::default(),
        })
    }

    /// Returns and clears the set of machines with woken tasks, as a bit mask.
    pub(crate) fn take_woken(&self) -> u32 {
        self.woken.take()
    }

    fn wake(&self, machine: usize, waker: Option<Waker>) {
        if let Some(waker) = waker {
            self.woken.set(self.woken.get() | 1 << machine);
            waker.wake();
        }
    }

    fn wake_both(&self, socket: &mut Socket) {
        self.wake(socket.machine, socket.reader.take());
        self.wake(socket.machine, socket.writer.take());
    }

    fn latency(&self, from: usize, to: usize) -> u64 {
        let has_client = from == CLIENTS || to == CLIENTS;
        if !self.hardware.has_jitter {
            return u64::from(!has_client) * self.hardware.peer_latency;
        }
        if has_client {
            return random::between(CLIENT_LATENCY / 10, CLIENT_LATENCY);
        }
        let (slow, extra) = self.slow_links.get();
        let latency = self.hardware.peer_latency;
        random::between(latency / 2, latency) + u64::from(slow == from || slow == to) * extra
    }

    fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.cuts.borrow().contains(&(from, to)) || self.unpowered.borrow().contains(&to)
    }

    fn has(&self, impairment: Impairment) -> bool {
        self.impairments.borrow().get(&impairment) > Some(&now())
    }

    /// Whether the next segment of a connection is lost, however often it is retransmitted.
    fn drops_next(&self, sockets: &[Socket], id: SocketId, peer: SocketId) -> bool {
        let (from, to) = (sockets[id].machine, sockets[peer].machine);
        let is_large = matches!(
            sockets[id].in_transit.front(),
            Some((_, Segment::Data(data))) if data.len() > SMALL_PACKET_BYTES
        );
        self.is_blocked(from, to)
            || self.has(Impairment::Silent(id.min(peer)))
            || (is_large && self.has(Impairment::LargePacketsDropped(from, to)))
    }

    fn add(&self, socket: Socket) -> SocketId {
        let mut sockets = self.sockets.borrow_mut();
        sockets.push(socket);
        sockets.len() - 1
    }

    pub(crate) fn listen(&self, machine: usize, port: u16) -> SocketId {
        let id = self.add(Socket {
            machine,
            ..Socket::default()
        });
        self.listeners.borrow_mut().insert((machine, port), id);
        id
    }

    /// Returns a waiting connection and the machine at its other end.
    pub(crate) fn accept(&self, listener: SocketId) -> Option<(SocketId, usize)> {
        let mut sockets = self.sockets.borrow_mut();
        let id = sockets[listener].backlog.pop_front()?;
        Some((id, sockets[sockets[id].peer?].machine))
    }

    /// Tries to connect once. Returns `None` if the attempt gets no response.
    pub(crate) fn try_connect(
        &self,
        from: usize,
        to: usize,
        port: u16,
    ) -> Option<io::Result<SocketId>> {
        let is_cut = self.is_blocked(from, to) || self.is_blocked(to, from);
        if is_cut || self.has(Impairment::DialingBlocked(from, to)) {
            return None;
        }
        let Some(&listener) = self.listeners.borrow().get(&(to, port)) else {
            return Some(Err(ErrorKind::ConnectionRefused.into()));
        };
        let dialed = self.sockets.borrow().len();
        for (machine, peer) in [(from, dialed + 1), (to, dialed)] {
            self.add(Socket {
                machine,
                peer: Some(peer),
                ..Socket::default()
            });
        }
        let listener = &mut self.sockets.borrow_mut()[listener];
        listener.backlog.push_back(dialed + 1);
        self.wake(to, listener.reader.take());
        Some(Ok(dialed))
    }

    /// The delays before the first attempt to connect and between further attempts.
    pub(crate) fn connect_delays(&self, from: usize, to: usize) -> (u64, u64) {
        (2 * self.latency(from, to), RETRANSMISSION)
    }

    pub(crate) fn read(&self, id: SocketId, into: &mut [u8]) -> io::Result<usize> {
        let mut sockets = self.sockets.borrow_mut();
        let socket = &mut sockets[id];
        let mut count = 0;
        while count < into.len()
            && let Some(data) = socket.received.front_mut()
        {
            let length = data.len().min(into.len() - count);
            data.copy_to_slice(&mut into[count..count + length]);
            count += length;
            if data.is_empty() {
                socket.received.pop_front();
            }
        }
        match socket.peer {
            Some(peer) if count > 0 => {
                let peer = &mut sockets[peer];
                peer.unread -= count;
                self.wake(peer.machine, peer.writer.take());
                Ok(count)
            }
            _ if socket.is_reset => Err(ErrorKind::ConnectionReset.into()),
            _ if socket.is_at_end => Ok(0),
            _ => Err(ErrorKind::WouldBlock.into()),
        }
    }

    pub(crate) fn write(
        self: &Rc<Self>,
        id: SocketId,
        pieces: &[IoSlice<'_>],
    ) -> io::Result<usize> {
        let mut sockets = self.sockets.borrow_mut();
        let socket = &mut sockets[id];
        if socket.is_reset || socket.is_write_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let space = self.hardware.socket_bytes - socket.unread;
        if space == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        let mut data = Vec::new();
        for piece in pieces {
            data.extend_from_slice(&piece[..piece.len().min(space - data.len())]);
        }
        let count = data.len();
        if count > 0 {
            socket.unread += count;
            report::trace(xxh3_64(&data));
            self.send(&mut sockets, id, Segment::Data(data.into()));
        }
        Ok(count)
    }

    fn send(self: &Rc<Self>, sockets: &mut [Socket], id: SocketId, segment: Segment) {
        let Some(peer) = sockets[id].peer else {
            return;
        };
        let due = now() + self.latency(sockets[id].machine, sockets[peer].machine);
        if sockets[id].in_transit.is_empty() {
            self.deliver_at(due, id);
        }
        sockets[id].in_transit.push_back((due, segment));
    }

    fn deliver_at(self: &Rc<Self>, time: u64, id: SocketId) {
        let network = Rc::clone(self);
        scheduler::at(time, move || network.deliver(id));
    }

    /// Passes the segments of a socket that are due to its peer.
    fn deliver(self: &Rc<Self>, id: SocketId) {
        let sockets = &mut *self.sockets.borrow_mut();
        while let (Some(peer), Some(&(due, _))) = (sockets[id].peer, sockets[id].in_transit.front())
        {
            if due > now() {
                return self.deliver_at(due, id);
            }
            if self.drops_next(sockets, id, peer) {
                return self.deliver_at(now() + RETRANSMISSION, id);
            }
            let segment = sockets[id].in_transit.pop_front();
            let receiver = &mut sockets[peer];
            match segment.map(|(_, segment)| segment) {
                Some(Segment::Data(_)) if receiver.is_closed => {
                    self.send(sockets, peer, Segment::Reset);
                }
                Some(Segment::Data(data)) => receiver.received.push_back(data),
                Some(Segment::Fin) => receiver.is_at_end = true,
                Some(Segment::Reset) | None => {
                    receiver.is_reset = true;
                    self.wake_both(receiver);
                }
            }
            self.wake(sockets[peer].machine, sockets[peer].reader.take());
        }
    }

    pub(crate) fn poll_readable(&self, id: SocketId, context: &Context<'_>) -> Poll<()> {
        let socket = &mut self.sockets.borrow_mut()[id];
        let has_input = !socket.received.is_empty() || !socket.backlog.is_empty();
        if has_input || socket.is_at_end || socket.is_reset {
            return Poll::Ready(());
        }
        socket.reader = Some(context.waker().clone());
        Poll::Pending
    }

    pub(crate) fn poll_writable(&self, id: SocketId, context: &Context<'_>) -> Poll<()> {
        let socket = &mut self.sockets.borrow_mut()[id];
        if socket.unread < self.hardware.socket_bytes || socket.is_write_closed || socket.is_reset {
            return Poll::Ready(());
        }
        socket.writer = Some(context.waker().clone());
        Poll::Pending
    }

    pub(crate) fn shutdown(self: &Rc<Self>, id: SocketId, how: Shutdown) {
        let sockets = &mut *self.sockets.borrow_mut();
        sockets[id].is_at_end |= how != Shutdown::Write;
        if how != Shutdown::Read && !std::mem::replace(&mut sockets[id].is_write_closed, true) {
            self.send(sockets, id, Segment::Fin);
        }
        self.wake_both(&mut sockets[id]);
    }

    pub(crate) fn close(self: &Rc<Self>, id: SocketId) {
        let (backlog, has_unread_data) = {
            let socket = &mut self.sockets.borrow_mut()[id];
            if std::mem::replace(&mut socket.is_closed, true) {
                return;
            }
            let received = std::mem::take(&mut socket.received);
            (std::mem::take(&mut socket.backlog), !received.is_empty())
        };
        self.listeners.borrow_mut().retain(|_, known| *known != id);
        backlog.into_iter().for_each(|waiting| self.close(waiting));
        if has_unread_data {
            self.send(&mut self.sockets.borrow_mut(), id, Segment::Reset);
        }
        self.shutdown(id, Shutdown::Both);
    }

    fn sockets_of(&self, machine: usize) -> Vec<SocketId> {
        let sockets = self.sockets.borrow();
        let ids = 0..sockets.len();
        ids.filter(|id| sockets[*id].machine == machine).collect()
    }

    /// Closes all sockets of a machine whose process has ended.
    pub(crate) fn close_all(self: &Rc<Self>, machine: usize) {
        for id in self.sockets_of(machine) {
            self.close(id);
        }
    }

    /// Disconnects a machine without notifying its peers.
    pub(crate) fn power_off(self: &Rc<Self>, machine: usize) {
        self.close_all(machine);
        for id in self.sockets_of(machine) {
            self.sockets.borrow_mut()[id].in_transit.clear();
        }
        self.unpowered.borrow_mut().push(machine);
    }

    pub(crate) fn power_on(&self, machine: usize) {
        self.unpowered.borrow_mut().retain(|off| *off != machine);
    }

    /// Resets both ends of all connections between two machines.
    pub(crate) fn reset(&self, one: usize, other: usize) {
        for id in self.sockets_of(one) {
            let sockets = &mut *self.sockets.borrow_mut();
            let peer = sockets[id].peer;
            let Some(peer) = peer.filter(|peer| sockets[*peer].machine == other) else {
                continue;
            };
            for end in [id, peer] {
                sockets[end].is_reset = true;
                sockets[end].in_transit.clear();
                self.wake_both(&mut sockets[end]);
            }
        }
    }

    /// Stops each connection in these directions at its first large segment.
    pub(crate) fn drop_large_packets(&self, directions: &[(usize, usize)], until: u64) {
        let impair = |&(from, to)| (Impairment::LargePacketsDropped(from, to), until);
        (self.impairments.borrow_mut()).extend(directions.iter().map(impair));
    }

    /// Leaves the attempts to connect in these directions without a response.
    pub(crate) fn block_dialing(&self, directions: &[(usize, usize)], until: u64) {
        let impair = |&(from, to)| (Impairment::DialingBlocked(from, to), until);
        (self.impairments.borrow_mut()).extend(directions.iter().map(impair));
    }

    /// Stops one of the open connections that `from` has dialed to `to`.
    pub(crate) fn silence_one_connection(&self, from: usize, to: usize, until: u64) {
        let (mut dialed, sockets) = (self.sockets_of(from), self.sockets.borrow());
        // The dialing end of a connection has the lower ID.
        let leads_there = |id, peer: SocketId| id < peer && sockets[peer].machine == to;
        dialed.retain(|&id| {
            !sockets[id].is_closed && sockets[id].peer.is_some_and(|peer| leads_there(id, peer))
        });
        if !dialed.is_empty() {
            let silent = Impairment::Silent(random::pick(&dialed));
            self.impairments.borrow_mut().insert(silent, until);
        }
    }

    /// Blocks all data from one machine to another until [`Network::heal`].
    pub(crate) fn cut(&self, direction: (usize, usize)) {
        self.cuts.borrow_mut().push(direction);
    }

    /// Ends all partitions and impairments.
    pub(crate) fn heal_all(&self) {
        self.cuts.take();
        self.impairments.take();
    }

    pub(crate) fn heal(&self, direction: (usize, usize)) {
        let mut cuts = self.cuts.borrow_mut();
        if let Some(index) = cuts.iter().position(|cut| *cut == direction) {
            cuts.remove(index);
        }
    }
}
