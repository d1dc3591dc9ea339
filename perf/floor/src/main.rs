//! The floor of the benchmarks: the least that a durable server can do for a put.
//!
//! One thread reads every socket that is ready, makes one synced write of the requests, and answers each with an empty message. It
//! treats all gRPC methods alike, and stores nothing that a client could read back. Of etcd's flags, it uses `--data-dir=DIRECTORY` and
//! `--listen-client-urls=http://ADDRESS`, and ignores the others.

mod log;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use reeve_http2::{Config, Connection, Event, StreamHandle};

use log::Log;

const LISTENER: Token = Token(0);
const READ_BYTES: usize = 64 << 10;

fn main() -> io::Result<()> {
    if std::env::args().any(|word| word == "--version") {
        return writeln!(io::stdout(), "floor Version: {}", env!("CARGO_PKG_VERSION"));
    }

    let flag = |prefix: &str| {
        let value = std::env::args().find_map(|word| word.strip_prefix(prefix).map(str::to_owned));
        value.ok_or_else(|| io::Error::other(format!("{prefix} is required")))
    };
    let address = flag("--listen-client-urls=http://")?
        .parse()
        .map_err(io::Error::other)?;
    let directory = flag("--data-dir=")?;
    std::fs::create_dir_all(&directory)?;

    let log = Log::create(&Path::new(&directory).join("floor.wal"))?;
    serve(TcpListener::bind(address)?, log)
}

fn serve(mut listener: TcpListener, mut log: Log) -> io::Result<()> {
    let mut poll = Poll::new()?;
    poll.registry()
        .register(&mut listener, LISTENER, Interest::READABLE)?;
    let mut ready = Events::with_capacity(1024);
    let mut clients: BTreeMap<Token, Client> = BTreeMap::new();
    let mut last_token = LISTENER;
    let mut input = vec![0; READ_BYTES];
    let started = Instant::now();

    loop {
        match poll.poll(&mut ready, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            outcome => outcome?,
        }
        let now = started.elapsed();

        for event in &ready {
            if let Some(client) = clients.get_mut(&event.token()) {
                client.receive(now, &mut input, &mut log)?;
                client.is_closed |= event.is_read_closed();
            } else {
                while let Ok((mut socket, _)) = listener.accept() {
                    last_token.0 += 1;
                    socket.set_nodelay(true)?;
                    poll.registry().register(
                        &mut socket,
                        last_token,
                        Interest::READABLE | Interest::WRITABLE,
                    )?;
                    clients.insert(last_token, Client::new(socket, now));
                }
            }
        }

        log.commit()?;

        for token in ready.iter().map(|event| event.token()) {
            if clients
                .get_mut(&token)
                .is_some_and(|client| !client.respond())
            {
                clients.remove(&token);
            }
        }
    }
}

struct Client {
    socket: TcpStream,
    connection: Connection,
    events: Vec<Event>,
    /// The complete requests, which wait for the next commit.
    waiting: Vec<StreamHandle>,
    is_closed: bool,
}

impl Client {
    fn new(socket: TcpStream, now: Duration) -> Self {
        Self {
            socket,
            connection: Connection::new(Config::default(), now),
            events: Vec::new(),
            waiting: Vec::new(),
            is_closed: false,
        }
    }

    /// Appends the requests that have arrived to `log`. Only a failure of the log is an error.
    fn receive(&mut self, now: Duration, input: &mut [u8], log: &mut Log) -> io::Result<()> {
        loop {
            let length = match self.socket.read(input) {
                Ok(length) => length,
                Err(error) => {
                    self.is_closed = error.kind() != ErrorKind::WouldBlock;
                    return Ok(());
                }
            };
            self.is_closed = self
                .connection
                .receive(now, &input[..length], &mut self.events)
                .is_err();

            for event in self.events.drain(..) {
                if let Event::Data {
                    stream,
                    piece,
                    end_stream,
                } = event
                {
                    log.append(&input[piece.range()])?;
                    self.waiting.extend(end_stream.then_some(stream));
                }
            }

            // A short read has emptied the socket, so another would only cost a system call.
            if length < input.len() || self.is_closed {
                return Ok(());
            }
        }
    }

    /// Answers the waiting requests. Returns false if the connection has ended.
    fn respond(&mut self) -> bool {
        // A response that does not fit yet waits for the socket's next event.
        self.waiting
            .retain(|stream| self.connection.respond_unary(*stream, &[]) == Ok(false));

        let output = self.connection.output();
        while !output.is_empty() && !self.is_closed {
            match self.socket.write(output.first_slice()) {
                Ok(length) => output.written(length),
                Err(error) => return error.kind() == ErrorKind::WouldBlock,
            }
        }
        !self.is_closed
    }
}
