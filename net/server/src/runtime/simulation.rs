//! The interface between the server and the whole-server simulator in `tools/testing/sim/server`.
//!
//! While a simulated process runs on a thread, its [`Host`] replaces the sockets, the disk, the helper threads and the resource
//! limits. Without a host, the server behaves as it does in a build without the `simulation` feature. Clocks and random numbers are
//! not part of this interface, because the simulator replaces them in the C library.
//!
//! Without the feature, [`host`] is the constant `None` and no [`SimulatedSocket`] can exist. The compiler then removes the code for
//! them, so callers need no `cfg`.

use bytes::Bytes;
use reeve_engine::btree::{OpenedStore, Reader};
use reeve_engine::disk::{Completion, Disk, FileDisk, Operation, OptionalFsync};
use reeve_engine::mvcc::State;
use reeve_engine::wal::{Identity, Recovered, WalError};
use reeve_node::{NodeOptions, PageFiles, Turn};
use reeve_raft::Raft;
use std::any::Any;
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::Duration;

/// Whether this build can run simulated processes.
pub(super) const IS_BUILT_IN: bool = cfg!(feature = "simulation");

/// A type that has a value only if [`IS_BUILT_IN`].
#[derive(Debug)]
enum BuiltIn {
    #[cfg(feature = "simulation")]
    Yes,
}

/// Identifies a listening or connected socket of a [`Host`].
pub type SocketId = usize;

/// The machine on which a simulated process runs.
pub trait Host {
    /// Called before a task is polled and wherever a task offers to yield. The host advances its clock here.
    fn yield_point(&self);
    /// How long the next job of a helper thread takes, such as loading pages or hashing a password.
    fn thread_delay(&self) -> Duration;
    /// The memory limit of the process, in bytes.
    fn memory_limit(&self) -> u64;
    /// The highest command format that the process can read.
    fn command_format(&self) -> u64;
    /// Ready with the signal number once the process has received a stop signal.
    fn poll_stop_signal(&self, context: &mut Context<'_>) -> Poll<i32>;

    /// The identity in the WAL, if there is one.
    ///
    /// # Errors
    /// The WAL cannot be read.
    fn peek_wal(&self) -> Result<Option<Identity>, WalError>;
    /// Opens the WAL and the page file. The host may scale down the sizes in `options`.
    ///
    /// # Errors
    /// The reason why the member cannot start.
    fn open_storage(
        &self,
        identity: Identity,
        options: &mut NodeOptions,
    ) -> Result<Storage, String>;
    /// Ready while the disk has completions that have not been collected.
    fn poll_disk(&self, context: &mut Context<'_>) -> Poll<()>;
    /// Called with a reader of the store at startup, and again whenever a snapshot replaces the store.
    fn store_opened(&self, reader: Reader);
    /// Called with each output of the node, before the sequencer acts on it.
    fn observe(&self, raft: &Raft, state: State, turn: &Turn);

    /// A blocking HTTP request. The host may unwind out of this call, and start the process again once it has the response.
    ///
    /// # Errors
    /// There was no response within `timeout`.
    fn request(
        &self,
        address: SocketAddr,
        request: http::Request<Bytes>,
        timeout: Duration,
    ) -> io::Result<http::Response<Bytes>>;

    /// Listens on a TCP port.
    fn listen(&self, port: u16) -> SocketId;
    /// Accepts a waiting connection, if there is one.
    fn accept(&self, listener: SocketId) -> Option<(SocketId, SocketAddr)>;
    /// Connects to a TCP address.
    fn connect(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<SocketId>>>>;
    /// A non-blocking `read`.
    ///
    /// # Errors
    /// As for the system call.
    fn read(&self, socket: SocketId, into: &mut [u8]) -> io::Result<usize>;
    /// A non-blocking `writev`.
    ///
    /// # Errors
    /// As for the system call.
    fn write(&self, socket: SocketId, pieces: &[IoSlice<'_>]) -> io::Result<usize>;
    /// Ready while `read` or `accept` would not block.
    fn poll_readable(&self, socket: SocketId, context: &mut Context<'_>) -> Poll<()>;
    /// Ready while `write` would not block.
    fn poll_writable(&self, socket: SocketId, context: &mut Context<'_>) -> Poll<()>;
    /// Shuts down one or both directions of a connection.
    fn shutdown(&self, socket: SocketId, how: Shutdown);
    /// Closes a socket.
    fn close(&self, socket: SocketId);
}

/// The storage that a [`Host`] has opened.
pub struct Storage {
    /// The disk that holds the files.
    pub disk: Box<dyn Disk>,
    /// The recovered WAL.
    pub log: Recovered,
    /// The page file at its last usable checkpoint.
    pub store: OpenedStore,
    /// Creates the page files for received snapshots.
    pub page_files: Box<dyn PageFiles>,
}

/// The per-process state of a simulated process.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) host: Rc<dyn Host>,
    /// Replaces the process-wide memory budget. The type is erased so that this module does not depend on the budget.
    pub(crate) budget: &'static dyn Any,
}

thread_local! {
    static CURRENT: RefCell<Option<Environment>> = const { RefCell::new(None) };
}

impl Environment {
    /// Runs `work` as part of the simulated process.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Also restores the outer environment if the host unwinds out of `work`.
        struct Outer(Option<Environment>);
        impl Drop for Outer {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }

        let _outer = Outer(CURRENT.replace(Some(self.clone())));
        work()
    }
}

/// The host of the simulated process that runs on this thread, if there is one.
#[inline]
pub(crate) fn host() -> Option<Rc<dyn Host>> {
    if !IS_BUILT_IN {
        return None;
    }
    CURRENT.with_borrow(|current| Some(Rc::clone(&current.as_ref()?.host)))
}

/// The memory budget of the simulated process that runs on this thread, if there is one.
#[inline]
pub(crate) fn budget<T: Any>() -> Option<&'static T> {
    if !IS_BUILT_IN {
        return None;
    }
    CURRENT.with_borrow(|current| current.as_ref()?.budget.downcast_ref())
}

/// Calls [`Host::yield_point`] in a simulated process.
#[inline]
pub(crate) fn yield_point() {
    if let Some(host) = host() {
        host.yield_point();
    }
}

/// A file descriptor for simulated objects that must have one. It is never polled, read or written.
fn placeholder() -> BorrowedFd<'static> {
    static STDIN: LazyLock<io::Stdin> = LazyLock::new(io::stdin);
    STDIN.as_fd()
}

/// A socket of the current [`Host`], which is closed on drop. Unlike the host, it can be sent through a mailbox.
#[derive(Debug)]
pub struct SimulatedSocket(SocketId, BuiltIn);

impl SimulatedSocket {
    #[cfg(feature = "simulation")]
    pub(crate) fn new(id: SocketId) -> Self {
        SimulatedSocket(id, BuiltIn::Yes)
    }

    #[cfg(not(feature = "simulation"))]
    pub(crate) fn new(_: SocketId) -> Self {
        unreachable!("only a host creates simulated sockets")
    }

    /// Calls a method of the socket's host.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&dyn Host, SocketId) -> T) -> T {
        let Some(host) = host() else {
            unreachable!("a simulated socket was used outside a simulated process")
        };
        call(&*host, self.0)
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        poll_fn(|context| self.with(|host, id| host.poll_readable(id, context).map(Ok))).await
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        poll_fn(|context| self.with(|host, id| host.poll_writable(id, context).map(Ok))).await
    }
}

impl AsFd for SimulatedSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        placeholder()
    }
}

impl Drop for SimulatedSocket {
    fn drop(&mut self) {
        if let Some(host) = host() {
            host.close(self.0);
        }
    }
}

/// The disk of a real or a simulated process.
pub(crate) enum AnyDisk {
    Real(Box<OptionalFsync<FileDisk>>),
    Simulated(Box<dyn Disk>),
}

impl AnyDisk {
    fn inner(&mut self) -> &mut dyn Disk {
        match self {
            AnyDisk::Real(disk) => &mut **disk,
            AnyDisk::Simulated(disk) => &mut **disk,
        }
    }
}

impl From<OptionalFsync<FileDisk>> for AnyDisk {
    fn from(disk: OptionalFsync<FileDisk>) -> Self {
        AnyDisk::Real(Box::new(disk))
    }
}

impl Disk for AnyDisk {
    fn submit(&mut self, token: u64, operation: Operation) {
        self.inner().submit(token, operation);
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        self.inner().reap(into);
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        self.inner().wait(into);
    }

    fn outstanding(&self) -> usize {
        match self {
            AnyDisk::Real(disk) => disk.outstanding(),
            AnyDisk::Simulated(disk) => disk.outstanding(),
        }
    }

    fn namespace(&self) -> Option<&reeve_engine::disk::Namespace> {
        match self {
            AnyDisk::Real(disk) => disk.namespace(),
            AnyDisk::Simulated(_) => None,
        }
    }
}

impl AsFd for AnyDisk {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            AnyDisk::Real(disk) => disk.as_fd(),
            AnyDisk::Simulated(_) => placeholder(),
        }
    }
}

impl std::fmt::Debug for AnyDisk {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            AnyDisk::Real(disk) => disk.fmt(to),
            AnyDisk::Simulated(_) => to.write_str("Simulated"),
        }
    }
}
