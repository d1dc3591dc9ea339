//! End-to-end benchmarks over loopback: a put and a get from one client, and a put with 1,000 watchers.
//!
//! Requires `cargo build --release --bin reeve`. The data directory is created in `REEVE_BENCH_DIRECTORY` or the system's temporary
//! directory.
#![allow(missing_docs, clippy::unwrap_used, clippy::print_stdout)]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use reeve_bench::client::Client;
use reeve_bench::http2::{Connection, Event};
use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};
use reeve_testing::server::Launch;

const KEY: &[u8] = b"watched";
const VALUE: [u8; 256] = [b'v'; 256];
const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of connections, watch streams per connection, and watchers per stream.
const SHAPE: (usize, u32, usize) = (10, 10, 10);

/// The server process, killed on drop.
struct Server {
    _process: reeve_testing::server::Server,
    target: Target,
    _directory: tempfile::TempDir,
}

impl Server {
    /// Starts the server, or returns `None` if it has not been built.
    fn start() -> Option<Self> {
        let bench_binary = std::env::current_exe().unwrap();
        // This benchmark's binary is in `deps`, and the server's binary is in the parent directory.
        let program: PathBuf = bench_binary.parent()?.parent()?.join("reeve");
        if !program.is_file() {
            println!("skipped: {} does not exist", program.display());
            return None;
        }
        let directory = match std::env::var_os("REEVE_BENCH_DIRECTORY") {
            Some(directory) => tempfile::tempdir_in(directory).unwrap(),
            None => tempfile::tempdir().unwrap(),
        };
        let process = Launch::program(program)
            .data_dir(directory.path().join("data"))
            .start();
        Some(Self {
            target: Target::new(&[process.endpoint()], &TlsFiles::default(), TIMEOUT).unwrap(),
            _process: process,
            _directory: directory,
        })
    }

    fn client(&self) -> Client {
        Client::connect(&self.target, &self.target.endpoints[0], TIMEOUT).unwrap()
    }
}

/// A connection with watchers of [`KEY`].
struct Watchers {
    socket: TcpStream,
    connection: Connection,
    input: Vec<u8>,
}

impl Watchers {
    fn open(server: &Server) -> Self {
        let endpoint = &server.target.endpoints[0];
        let socket = TcpStream::connect(endpoint.address).unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut connection = Connection::new(false, endpoint.authority.clone(), None);
        let create = |out: &mut Vec<u8>| requests::watch_create(out, KEY, b"", 0, false);
        let (_, streams, per_stream) = SHAPE;
        for stream in 0..streams {
            connection.call(Method::Watch, stream, false, create);
            for _ in 1..per_stream {
                connection.send(stream, false, create);
            }
        }
        let mut watchers = Self {
            socket,
            connection,
            input: Vec::new(),
        };
        let wanted = streams as usize * per_stream;
        watchers.wait(wanted, |message| {
            usize::from(responses::watch_head(message).created)
        });
        watchers
    }

    /// Reads messages until the sum of `count` over them reaches `wanted`.
    fn wait(&mut self, wanted: usize, count: impl Fn(&[u8]) -> usize) {
        let mut seen = 0;
        let mut chunk = vec![0; 64 << 10];
        while seen < wanted {
            let output = self.connection.output();
            self.socket.write_all(output).unwrap();
            output.clear();
            let read = self.socket.read(&mut chunk).unwrap();
            assert!(read > 0, "the server closed the connection");
            self.input.extend_from_slice(&chunk[..read]);
            let mut offset = 0;
            while let Some(event) = self
                .connection
                .next_event(&self.input, &mut offset)
                .unwrap()
            {
                match event {
                    Event::Message { payload, .. } => seen += count(&payload),
                    Event::Ended { status, .. } => panic!("a watch ended: {status}"),
                    _ => {}
                }
            }
            self.input.drain(..offset);
        }
        assert_eq!(seen, wanted);
    }
}

fn put(client: &mut Client) {
    let request = |out: &mut Vec<u8>| requests::put(out, KEY, &VALUE, 0);
    client.call(Method::Put, request).unwrap();
}

fn unary(criterion: &mut Criterion, server: &Server) {
    let mut client = server.client();
    put(&mut client);
    criterion.bench_function("server/durable put of one client", |bencher| {
        bencher.iter(|| put(&mut client));
    });
    let range = requests::Range {
        key: KEY,
        ..requests::Range::default()
    };
    criterion.bench_function("server/get of one client", |bencher| {
        bencher.iter(|| client.call(Method::Range, |out| range.write(out)).unwrap());
    });
}

fn fan_out(criterion: &mut Criterion, server: &Server) {
    let (connections, streams, per_stream) = SHAPE;
    let mut all: Vec<Watchers> = (0..connections).map(|_| Watchers::open(server)).collect();
    let per_connection = streams as usize * per_stream;
    let mut client = server.client();
    let mut group = criterion.benchmark_group("server");
    group.throughput(Throughput::Elements((connections * per_connection) as u64));
    group.bench_function("put with 1,000 watchers", |bencher| {
        bencher.iter(|| {
            put(&mut client);
            for watchers in &mut all {
                watchers.wait(per_connection, |message| {
                    responses::watch_events(message).count()
                });
            }
        });
    });
    group.finish();
}

fn all(criterion: &mut Criterion) {
    if let Some(server) = Server::start() {
        unary(criterion, &server);
        fan_out(criterion, &server);
    }
}

criterion_group! {
    name = benches;
    config = Criterion::default().sample_size(20);
    targets = all
}
criterion_main!(benches);
