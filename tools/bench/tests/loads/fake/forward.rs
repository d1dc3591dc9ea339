//! Proxy mode of the fake server: forwards requests to a real server unchanged, except for the injected fault.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use reeve_bench::client::Client;
use reeve_bench::error::BenchError;
use reeve_bench::http2::frame;
use reeve_bench::messages::{self, responses::bytes_of, responses::number_of};
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};

use super::{Fault, Request, Shared, SharedWriter, reply, write_message};

/// Age of a stale response, in reads of the same key.
const STALE_BY: usize = 20;
/// The fault affects one out of this many requests.
const FAULT_PERIOD: u64 = 50;

/// The server behind the proxy.
pub(crate) struct Upstream {
    target: Target,
    /// The latest responses to each read request, oldest first.
    past_responses: Mutex<HashMap<Vec<u8>, VecDeque<Vec<u8>>>>,
}

impl Upstream {
    pub(crate) fn new(endpoint: &str) -> Self {
        let endpoints = [endpoint.to_owned()];
        let timeout = Duration::from_secs(5);
        Self {
            target: Target::new(&endpoints, &TlsFiles::default(), timeout).unwrap(),
            past_responses: Mutex::new(HashMap::new()),
        }
    }

    pub(crate) fn connect(&self, timeout: Duration) -> Client {
        Client::connect(&self.target, &self.target.endpoints[0], timeout).unwrap()
    }
}

const METHODS: [Method; 8] = [
    Method::Put,
    Method::Range,
    Method::DeleteRange,
    Method::Txn,
    Method::Compact,
    Method::Status,
    Method::MemberList,
    Method::Watch,
];

/// Forwards a request to the upstream server and relays the response.
pub(super) fn forward(
    stream: u32,
    request: &Request,
    upstream: &mut Client,
    out: &SharedWriter,
    shared: &Arc<Shared>,
) {
    let method = METHODS
        .into_iter()
        .find(|method| method.path() == request.path);
    let method = method.unwrap_or_else(|| panic!("{} is not forwarded", request.path));
    let body = request.body.get(5..).unwrap_or_default();
    if method == Method::Watch {
        watch(stream, body.to_vec(), Arc::clone(out), Arc::clone(shared));
        return;
    }
    if method == Method::Range && shared.fails_next_read.swap(false, Ordering::Relaxed) {
        reply(out, stream, Err((14, "etcdserver: request timed out")));
        return;
    }
    let dropped = method == Method::Put
        && shared.fault == Fault::DroppedWrite
        && shared.puts.fetch_add(1, Ordering::Relaxed) % FAULT_PERIOD == FAULT_PERIOD - 1;
    if dropped {
        reply(out, stream, Ok(acknowledgement(upstream)));
        return;
    }
    let response = upstream.call(method, |out| out.extend_from_slice(body));
    match response {
        Ok(response) if method == Method::Range => {
            reply(
                out,
                stream,
                Ok(maybe_stale_response(body, response, shared)),
            );
        }
        Ok(response) => reply(out, stream, Ok(response)),
        Err(BenchError::Refused { status, .. }) => {
            reply(out, stream, Err((status.code.0, &status.message)));
        }
        Err(error) => reply(out, stream, Err((14, &error.to_string()))),
    }
}

/// A put response with the current revision, for a put that was dropped.
fn acknowledgement(upstream: &mut Client) -> Vec<u8> {
    let read = upstream.call(Method::Range, |out| messages::bytes(out, 1, b"nothing"));
    let mut response = Vec::new();
    messages::bytes(&mut response, 1, bytes_of(&read.unwrap(), 1));
    response
}

fn maybe_stale_response(body: &[u8], response: Vec<u8>, shared: &Shared) -> Vec<u8> {
    let serializable = number_of(body, 7) != 0;
    if shared.fault != Fault::StaleRead || serializable {
        return response;
    }
    let upstream = shared.upstream.as_ref().unwrap();
    let mut past_responses = upstream.past_responses.lock().unwrap();
    let history = past_responses.entry(body.to_vec()).or_default();
    history.push_back(response.clone());
    let old = (history.len() > STALE_BY).then(|| history.pop_front().unwrap());
    let is_fault_due =
        shared.reads.fetch_add(1, Ordering::Relaxed) % FAULT_PERIOD == FAULT_PERIOD - 1;
    old.filter(|_| is_fault_due).unwrap_or(response)
}

fn watch(stream: u32, create: Vec<u8>, out: SharedWriter, shared: Arc<Shared>) {
    let is_isolated =
        shared.fault == Fault::Isolated && shared.watches.fetch_add(1, Ordering::Relaxed) == 0;
    let is_silent = is_isolated || shared.fault == Fault::SilentWatch;
    std::thread::spawn(move || {
        let upstream = shared.upstream.as_ref().unwrap();
        let mut client = upstream.connect(Duration::from_millis(100));
        let mut bytes = Vec::new();
        let flags = frame::END_HEADERS;
        frame::write(&mut bytes, frame::HEADERS, flags, stream, &[0x88]);
        let _ = out.lock().unwrap().write_all(&bytes);
        let _ = client.watch(
            |message| message.extend_from_slice(&create),
            |message| {
                if is_silent && !messages::responses::watch_head(message).created {
                    shared.fails_next_read.store(is_isolated, Ordering::Relaxed);
                    return 0;
                }
                let mut bytes = Vec::new();
                write_message(&mut bytes, stream, message);
                let _ = out.lock().unwrap().write_all(&bytes);
                0
            },
            |_| !shared.stopped.load(Ordering::Relaxed),
        );
    });
}
