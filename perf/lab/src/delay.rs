//! A TCP proxy that delays all data by a fixed time. Unlike netem, it needs neither root nor a kernel module.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use crate::error::{LabError, LabResult};

/// Forwards connections from `port` to `target` until the process exits, with `delay` in each direction.
pub(crate) fn start(port: u16, target: u16, delay: Duration) -> LabResult<()> {
    let listener = TcpListener::bind(("127.0.0.1", port))
        .map_err(|error| LabError::Server(format!("cannot listen on port {port}: {error}")))?;
    let connect = move |near: TcpStream| {
        let far = TcpStream::connect(("127.0.0.1", target))?;
        forward(near.try_clone()?, far.try_clone()?, delay)?;
        forward(far, near, delay)
    };
    // If the target is not listening yet, the connection is closed and its member retries.
    spawn(move || {
        listener
            .incoming()
            .for_each(|near| drop(near.and_then(connect)))
    });
    Ok(())
}

/// One thread reads and another writes, so that the delay does not limit the throughput.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, receiver) = mpsc::channel::<(Instant, Vec<u8>)>();
    spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + delay;
            if sender.send((due, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    });
    spawn(move || {
        let _ = receiver.iter().try_for_each(|(due, data)| {
            sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&data)
        });
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
