//! Emulates the distance between members with TCP proxies on loopback. Unlike netem, this needs neither root nor a kernel module.
//!
//! A member advertises a proxy's port as its peer port. Each connection between two members thus passes through one proxy, which
//! holds the data of each direction for half the round trip. There is no loss and no bandwidth limit.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{BenchError, BenchResult};

const CHUNK_BYTES: usize = 64 << 10;

/// Bounds the memory of one direction if its receiver stops reading.
const MAX_QUEUED_CHUNKS: usize = 16 << 10;

const PING_INTERVAL: Duration = Duration::from_millis(20);

/// A proxy. Dropping it closes its port; its connections last until either end closes them.
pub struct Proxy {
    port: u16,
    is_closed: Arc<AtomicBool>,
}

impl Proxy {
    /// Forwards the connections to a free port to the port `target`.
    ///
    /// # Errors
    /// [`BenchError::Local`] if it cannot listen.
    pub fn start(target: u16, round_trip: Duration) -> BenchResult<Self> {
        let (listener, port) =
            listen().map_err(BenchError::local("cannot start a delaying proxy"))?;
        let is_closed = Arc::<AtomicBool>::default();
        let proxy = Self {
            port,
            is_closed: Arc::clone(&is_closed),
        };

        let connect = move |near: TcpStream| {
            let far = TcpStream::connect((Ipv4Addr::LOCALHOST, target))?;
            forward(near.try_clone()?, far.try_clone()?, round_trip / 2)?;
            forward(far, near, round_trip / 2)
        };
        thread::spawn(move || {
            // By default, the kernel may end each sleep 50 us late. The forwarding threads inherit this setting.
            let _ = nix::sys::prctl::set_timerslack(1);

            for near in listener
                .incoming()
                .take_while(|_| !is_closed.load(Ordering::SeqCst))
            {
                // If the target is not listening yet, the connection is closed and its member retries.
                let _ = near.and_then(connect);
            }
        });
        Ok(proxy)
    }

    /// The port on 127.0.0.1 that leads to the target.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // The connection wakes the thread that waits in `accept`.
        self.is_closed.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

fn listen() -> io::Result<(TcpListener, u16)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    Ok((listener, port))
}

/// One thread reads and another writes, so that the delays of successive messages overlap. The writer sleeps, because the timers of
/// epoll and Tokio round up to a millisecond.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(MAX_QUEUED_CHUNKS);

    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + delay;
            if sender.send((due, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        let _ = receiver.iter().try_for_each(|(due, data)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&data)
        });
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}

/// Runs `work`, and meanwhile pings through a proxy like those of the members, because a busy host delays the proxies further.
/// Returns at least one round trip, in microseconds.
///
/// # Errors
/// [`BenchError::Local`] if a ping fails.
pub fn ping_during<T>(
    round_trip: Duration,
    work: impl FnOnce() -> T,
) -> BenchResult<(T, Vec<f64>)> {
    let failed = || BenchError::local("cannot measure the round trip");
    let (listener, port) = listen().map_err(failed())?;
    let proxy = Proxy::start(port, round_trip)?;
    let near = TcpStream::connect((Ipv4Addr::LOCALHOST, proxy.port)).map_err(failed())?;
    let (far, _) = listener.accept().map_err(failed())?;

    let (is_working, end) = mpsc::channel::<()>();
    let pinger = thread::spawn(move || {
        let mut micros = vec![ping(&near, &far)?];
        while end.recv_timeout(PING_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            micros.push(ping(&near, &far)?);
        }
        io::Result::Ok(micros)
    });
    let outcome = work();
    drop(is_working);

    let micros = pinger
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    Ok((outcome, micros.map_err(failed())?))
}

fn ping(near: &TcpStream, far: &TcpStream) -> io::Result<f64> {
    let start = Instant::now();
    for (mut from, mut to) in [(near, far), (far, near)] {
        from.write_all(&[0])?;
        to.read_exact(&mut [0])?;
    }
    Ok(start.elapsed().as_secs_f64() * 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_ping_is_faster_than_the_round_trip() {
        let round_trip = Duration::from_millis(2);
        let ((), micros) = ping_during(round_trip, || thread::sleep(3 * PING_INTERVAL)).unwrap();
        assert!(
            !micros.is_empty() && micros.iter().all(|micros| *micros >= 2_000.0),
            "{micros:?}"
        );
    }

    #[test]
    fn a_stream_arrives_whole_and_is_then_closed() {
        let (listener, port) = listen().unwrap();
        let proxy = Proxy::start(port, Duration::from_millis(20)).unwrap();
        let mut near = TcpStream::connect((Ipv4Addr::LOCALHOST, proxy.port())).unwrap();
        let (mut far, _) = listener.accept().unwrap();
        drop(proxy);

        let mut sent = vec![0; 1 << 20];
        fastrand::Rng::with_seed(1).fill(&mut sent);
        near.write_all(&sent).unwrap();
        drop(near);

        let mut received = Vec::new();
        far.read_to_end(&mut received).unwrap();
        assert!(received == sent);
    }
}
