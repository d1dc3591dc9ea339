//! Distributed tracing: the collector receives a span for each sampled request.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use reeve_http2::{Config, Connection, Event};

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

/// The ID of a trace that the client started.
const TRACE_ID: &str = "0af7651916cd43dd8448eb211c80319c";

/// A fake collector that records what one gRPC client sends, and responds to each request with an empty message.
fn collect(listener: &TcpListener, received_bytes: &Mutex<Vec<u8>>) -> std::io::Result<()> {
    let (mut socket, _) = listener.accept()?;
    let started_at = Instant::now();
    let mut connection = Connection::new(Config::default(), Duration::ZERO);
    let (mut buffer, mut events) = (vec![0; 1 << 16], Vec::new());
    loop {
        let count = socket.read(&mut buffer)?;
        if count == 0 {
            return Ok(());
        }
        let input = &buffer[..count];
        let received = connection.receive(started_at.elapsed(), input, &mut events);
        received.expect("invalid HTTP/2 frames");
        for event in events.drain(..) {
            if let Event::Data {
                stream,
                piece,
                end_stream,
            } = event
            {
                received_bytes
                    .lock()
                    .expect("poisoned mutex")
                    .extend(&input[piece.range()]);
                if end_stream {
                    let sent = connection.respond_unary(stream, &[]);
                    assert_eq!(sent, Ok(true));
                }
            }
        }
        while !connection.output().is_empty() {
            let written = socket.write(connection.output().first_slice())?;
            connection.output().written(written);
        }
    }
}

#[test]
fn sampled_calls_reach_the_collector() {
    let _permit = scheduler::shared();
    if !only_for_reeve("sampled_calls_reach_the_collector") {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind failed");
    let address = listener.local_addr().expect("getsockname failed");
    let received_bytes = Arc::new(Mutex::new(Vec::new()));
    let collector_bytes = Arc::clone(&received_bytes);
    let collector = std::thread::spawn(move || collect(&listener, &collector_bytes));
    let mut server = Launch::under_test()
        .argument("--enable-distributed-tracing")
        .argument(format!("--distributed-tracing-address={address}"))
        .argument("--distributed-tracing-service-name=ours")
        .argument("--distributed-tracing-instance-id=the-first")
        .argument("--distributed-tracing-sampling-rate=1000000")
        .start();
    run(async {
        let client = Client::connect(&server.endpoint()).await;
        client.clone().put(b"a", b"b").await.expect("put failed");
        for flags in ["00", "01"] {
            let parent = format!("00-{TRACE_ID}-b7ad6b7169203331-{flags}");
            let mut traced = client.clone().with("traceparent", parent);
            traced.put(b"a", b"b").await.expect("put failed");
        }
    });
    // The server flushes the remaining spans at shutdown, and then closes the connection.
    server.terminate();
    // If the server never connected, this ends the collector's `accept`.
    if !collector.is_finished() {
        let _ = TcpStream::connect(address);
    }
    // The connection may be reset rather than closed.
    let _ = collector.join().expect("the thread panicked");
    let received_bytes = received_bytes.lock().expect("poisoned mutex");
    let count = |text: &[u8]| {
        received_bytes
            .windows(text.len())
            .filter(|window| *window == text)
            .count()
    };
    assert_eq!(count(b"etcdserverpb.KV/Put"), 2);
    assert!(count(b"ours") > 0 && count(b"the-first") > 0);
    let trace: Vec<u8> = (0..TRACE_ID.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&TRACE_ID[at..at + 2], 16).expect("invalid hex number"))
        .collect();
    assert_eq!(count(&trace), 1);
}
