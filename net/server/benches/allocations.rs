//! Counts the server's allocations per request: `cargo bench -p reeve-net --bench allocations`.
//!
//! The counts hardly depend on the host or on the optimization level. The server runs in this process, so the client encodes its
//! requests in advance and reads into buffers that it has allocated before.
#![allow(clippy::print_stdout, reason = "the results are the program's output")]

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{self as pb, compare, kv_methods, request_op, watch_methods};
use reeve_net::embed::Server;
use reeve_testing::http2::{self, DATA, END_HEADERS, END_STREAM, HEADERS, frame};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;
use std::error::Error;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

type Outcome<T> = Result<T, Box<dyn Error>>;

const KEYS: i64 = 4000;

/// The requests of one socket write. The client waits for their responses before it sends more.
const BATCH: usize = 200;

/// The size of a node's lease in Kubernetes.
const VALUE: &[u8] = &[b'v'; 480];

const PREFIX: &str = "/registry/leases/kube-node-lease/";

fn main() -> Outcome<()> {
    let server = Server::temporary()?;
    let url = server.client_url();
    let connect = |path| Client::connect(url.trim_start_matches("http://"), path);
    println!("{:<28}{:>12}{:>8}", "per request", "allocations", "bytes");

    // Each kind of request runs once without being counted, so that the server's buffers have grown.
    let mut puts = connect(kv_methods::PUT)?;
    puts.run(None, &mut [], put)?;
    puts.run(Some("put"), &mut [], put)?;

    let mut gets = connect(kv_methods::RANGE)?;
    gets.run(None, &mut [], get)?;
    gets.run(Some("get"), &mut [], get)?;

    // The store starts at revision 1, and each round writes the keys in order.
    let after = |rounds: i64| move |key| heartbeat(key, 2 + (rounds - 1) * KEYS + key);
    let mut heartbeats = connect(kv_methods::TXN)?;
    heartbeats.run(None, &mut [], after(2))?;
    heartbeats.run(Some("heartbeat"), &mut [], after(3))?;

    let watch = || connect(watch_methods::WATCH)?.watch();
    let watchers = &mut [watch()?, watch()?, watch()?];
    heartbeats.run(None, watchers, after(4))?;
    heartbeats.run(Some("heartbeat, three watchers"), watchers, after(5))
}

fn key(number: i64) -> Bytes {
    format!("{PREFIX}node-{number:07}").into()
}

fn put(number: i64) -> pb::PutRequest {
    pb::PutRequest {
        key: key(number),
        value: Bytes::from_static(VALUE),
        ..pb::PutRequest::default()
    }
}

fn get(number: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key(number),
        ..pb::RangeRequest::default()
    }
}

/// The transaction with which Kubernetes updates an object.
fn heartbeat(number: i64, expected: i64) -> pb::TxnRequest {
    let branch = |request| vec![pb::RequestOp { request }];
    pb::TxnRequest {
        compare: vec![pb::Compare {
            key: key(number),
            target: compare::CompareTarget::Mod.into(),
            target_union: Some(compare::TargetUnion::ModRevision(expected)),
            ..pb::Compare::default()
        }],
        success: branch(Some(request_op::Request::RequestPut(put(number)))),
        failure: branch(Some(request_op::Request::RequestRange(get(number)))),
    }
}

/// A connection that calls one method.
struct Client {
    socket: BufReader<TcpStream>,
    /// The header block of the next call.
    headers: Vec<u8>,
    next_stream: u32,
    /// The received DATA bytes that are not yet a whole message.
    received: Vec<u8>,
}

impl Client {
    fn connect(address: &str, path: &str) -> Outcome<Self> {
        let mut socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(std::time::Duration::from_secs(60)))?;

        // With windows this large, the client never has to replenish them.
        let window = (1_u32 << 30).to_be_bytes();
        socket.write_all(http2::PREFACE)?;
        socket.write_all(&frame(
            http2::SETTINGS,
            0,
            0,
            &[&[0, 4], &window[..]].concat(),
        ))?;
        socket.write_all(&frame(http2::WINDOW_UPDATE, 0, 0, &window))?;

        // As in real clients, the first call adds its fields to the HPACK table. Each starts with a zero byte, and contains no other.
        let mut headers = http2::call_headers(path);
        (headers.iter_mut().filter(|byte| **byte == 0)).for_each(|byte| *byte = 0x40);
        Ok(Client {
            socket: BufReader::new(socket),
            headers,
            next_stream: 1,
            received: Vec::with_capacity(1 << 20),
        })
    }

    fn encode_call(&mut self, request: &impl Message, flags: u8) -> Vec<u8> {
        let indexed_fields = (62..68).rev().map(|index| 0x80 | index).collect();
        let headers = std::mem::replace(&mut self.headers, indexed_fields);
        let message = http2::message(&request.encode_to_vec());
        let stream = self.next_stream;
        self.next_stream += 2;
        [
            frame(HEADERS, END_HEADERS, stream, &headers),
            frame(DATA, flags, stream, &message),
        ]
        .concat()
    }

    /// Watches all keys with their previous values, as an API server does.
    fn watch(mut self) -> Outcome<Self> {
        let create = pb::WatchCreateRequest {
            key: PREFIX.into(),
            range_end: "0".into(),
            prev_kv: true,
            ..pb::WatchCreateRequest::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        };
        let call = self.encode_call(&request, 0);
        self.socket.get_mut().write_all(&call)?;
        self.receive(1)?;
        Ok(self)
    }

    /// Sends a request for each key, and waits for the responses and for the events of `watchers`. Prints the counts under `name`.
    fn run<M: Message>(
        &mut self,
        name: Option<&str>,
        watchers: &mut [Client],
        request: impl Fn(i64) -> M,
    ) -> Outcome<()> {
        let calls = (0..KEYS).map(|key| self.encode_call(&request(key), END_STREAM));
        let calls: Vec<_> = calls.collect();
        let batches: Vec<_> = calls.chunks(BATCH).map(<[_]>::concat).collect();

        let region = Region::new(ALLOCATOR);
        for batch in &batches {
            self.socket.get_mut().write_all(batch)?;
            self.receive(BATCH)?;
            for watcher in &mut *watchers {
                watcher.receive(BATCH)?;
            }
        }
        let counts = region.change();

        if let Some(name) = name {
            let allocations = (counts.allocations + counts.reallocations) as f64 / KEYS as f64;
            let bytes = counts.bytes_allocated / KEYS as usize;
            println!("{name:<28}{allocations:>12.2}{bytes:>8}");
        }
        Ok(())
    }

    /// Waits for `count` messages. A call that fails sends none, so it ends in a timeout.
    fn receive(&mut self, mut count: usize) -> Outcome<()> {
        while count > 0 {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head)?;
            let start = self.received.len();
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            self.received.resize(start + length, 0);
            self.socket.read_exact(&mut self.received[start..])?;
            if head[3] != DATA {
                self.received.truncate(start);
            }

            while let Some(&[_, length @ ..]) = self.received.first_chunk::<5>()
                && let end = 5 + u32::from_be_bytes(length) as usize
                && end <= self.received.len()
            {
                self.received.drain(..end);
                count -= 1;
            }
        }
        Ok(())
    }
}
