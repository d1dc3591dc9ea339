//! A TCP relay that holds a command in the middle of its work, however little data there is.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, OnceLock};
use std::thread::spawn;

/// More than a login and a few small requests take.
const BYTES_BEFORE_PAUSE: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Requests,
    Responses,
}

/// Pauses one direction of the first connection that carries bulk data in it.
pub struct Relay {
    pub address: String,
    direction: Direction,
    paused: OnceLock<()>,
    resumed: OnceLock<()>,
}

impl Relay {
    pub fn start(target: String, direction: Direction) -> Arc<Relay> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Arc::new(Relay {
            address: listener.local_addr().unwrap().to_string(),
            direction,
            paused: OnceLock::new(),
            resumed: OnceLock::new(),
        });

        let shared = Arc::clone(&relay);
        spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                // While the member is down, the client sees its connection closed.
                let _ = shared.connect(client, &target);
            }
        });
        relay
    }

    pub fn has_paused(&self) -> bool {
        self.paused.get().is_some()
    }

    pub fn resume(&self) {
        self.resumed.set(()).unwrap();
    }

    fn connect(self: &Arc<Self>, client: TcpStream, target: &str) -> io::Result<()> {
        let server = TcpStream::connect(target)?;
        for (from, to, direction) in [
            (
                client.try_clone()?,
                server.try_clone()?,
                Direction::Requests,
            ),
            (server, client, Direction::Responses),
        ] {
            let relay = Arc::clone(self);
            spawn(move || relay.forward(from, to, direction));
        }
        Ok(())
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream, direction: Direction) {
        let mut buffer = [0; 4096];
        let mut total = 0;

        while let Ok(count @ 1..) = from.read(&mut buffer) {
            total += count;
            if direction == self.direction
                && total > BYTES_BEFORE_PAUSE
                && self.paused.set(()).is_ok()
            {
                self.resumed.wait();
            }
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    }
}
