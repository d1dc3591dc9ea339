//! Relays bytes between a client and a member. Half-closed connections are supported.

use super::endpoints::Endpoints;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;
use tokio::time::timeout;

/// The size of the read buffer.
const BUFFER_BYTES: usize = 32 << 10;

/// During shutdown, a connection is closed after this long without traffic.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// All client connections.
pub(super) struct Connections {
    endpoints: Arc<Endpoints>,
    /// Signals shutdown. Each connection holds a receiver, so that shutdown can wait for all of them.
    shutdown: watch::Sender<bool>,
}

impl Connections {
    pub(super) fn new(endpoints: Arc<Endpoints>) -> Self {
        Connections {
            endpoints,
            shutdown: watch::Sender::new(false),
        }
    }

    /// Spawns a task that serves a client.
    pub(super) fn spawn(&self, client: TcpStream) {
        let (endpoints, shutdown) = (Arc::clone(&self.endpoints), self.shutdown.subscribe());
        tokio::spawn(async move {
            // If no member is reachable, the client's connection is closed.
            if let Some(member) = endpoints.connect().await {
                relay(client, member, shutdown).await;
            }
        });
    }

    /// Closes each connection once it is idle, and waits for at most `grace`.
    pub(super) async fn drain(self, grace: Duration) {
        self.shutdown.send_replace(true);
        let _ = timeout(grace, self.shutdown.closed()).await;
    }
}

async fn relay(client: TcpStream, member: TcpStream, mut shutdown: watch::Receiver<bool>) {
    for stream in [&client, &member] {
        let socket = SockRef::from(stream);
        // Keepalive detects dead peers. Failing to set either option is harmless.
        let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(30));
        let _ = socket.set_tcp_keepalive(&keepalive);
        let _ = socket.set_tcp_nodelay(true);
    }
    let reads = AtomicU64::new(0);
    let (from_client, to_client) = client.into_split();
    let (from_member, to_member) = member.into_split();
    let relay_both_directions = async {
        // An error in either direction closes the whole connection.
        let _ = tokio::try_join!(
            copy(from_client, to_member, &reads),
            copy(from_member, to_client, &reads),
        );
    };
    let idle = async {
        if shutdown.wait_for(|shutdown| *shutdown).await.is_ok() {
            let mut before = None;
            while before != Some(reads.load(Ordering::Relaxed)) {
                before = Some(reads.load(Ordering::Relaxed));
                tokio::time::sleep(IDLE_TIMEOUT).await;
            }
        }
    };
    tokio::select! {
        () = relay_both_directions => {}
        () = idle => {}
    }
}

/// Copies bytes from one socket to the other, and forwards EOF as a write shutdown.
async fn copy(from: OwnedReadHalf, mut to: OwnedWriteHalf, reads: &AtomicU64) -> io::Result<()> {
    loop {
        from.readable().await?;
        // Allocated only while data flows, so idle connections hold no buffer.
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        loop {
            match from.try_read_buf(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                read => read?,
            };
            reads.fetch_add(1, Ordering::Relaxed);
            if buffer.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(&buffer).await?;
            buffer.clear();
        }
    }
}
