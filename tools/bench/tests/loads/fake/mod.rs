//! A small in-memory etcd v3 server with injectable faults. It uses one thread per connection and implements only the methods that
//! the load generator's tests need.

#![allow(dead_code, clippy::unwrap_used)]

mod forward;
mod store;

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::ThreadId;
use std::time::Duration;

use forward::Upstream;
use reeve_bench::http2::frame::{self, FrameHeader, HEADER_LENGTH};
use reeve_bench::messages::{self, responses::bytes_of};
use reeve_bench::method::Method;
use reeve_http2::hpack::{self, StreamingDecoder};
use store::Store;

/// The fault that the server injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No fault.
    None,
    /// Every 50th linearizable read returns an older state, with that state's revision in the header.
    StaleRead,
    /// Like `StaleRead`, but the header has the current revision.
    StaleReadUnderFreshHeader,
    /// Every 50th put is acknowledged with a new revision but not applied.
    DroppedWrite,
    /// In proxy mode, another client puts the key `foreign` just before each transaction or delete.
    ForeignWrite,
    /// In proxy mode, watchers get no events.
    SilentWatch,
    /// In proxy mode, the first watcher gets no events. After the first lost event one read times out, as on a member without a leader.
    Isolated,
    /// The server stops after 500 requests.
    Dies,
    /// Every write is rejected.
    Refuses,
    /// Every compaction is rejected.
    RefusesCompactions,
    /// Every put cancels all watchers.
    CancelsWatcher,
    /// Puts are serialized and each takes [`PUT_DURATION`].
    Slow,
    /// The first put takes [`STALL`].
    Stalls,
    /// Only the first five puts and ranges get a response.
    Hangs,
    /// Lock requests and lease revocations get no response.
    HangsWithLeases,
    /// The first put is rejected.
    RefusesFirstPut,
    /// Every method returns `Unimplemented`.
    Unimplemented,
    /// A token expires after 300 requests on one connection.
    ExpiresTokens,
    /// Like `ExpiresTokens`, and every second token is invalid before its first use, as if a user changed just after the login.
    InvalidatesNewTokens,
    /// Logins succeed, but no token is accepted after the first 300 requests.
    RejectsNewTokens,
    /// After 300 requests, the token expires and the password changes.
    ChangesPassword,
}

/// Number of requests after which a token expires, if the fault expires tokens.
const REQUESTS_PER_TOKEN: u64 = 300;

/// Duration of a put with [`Fault::Slow`].
pub(crate) const PUT_DURATION: Duration = Duration::from_millis(5);
pub(crate) const STALL: Duration = Duration::from_secs(1);

type SharedWriter = Arc<Mutex<Box<dyn Write + Send>>>;

/// A running server; it stops accepting when dropped.
pub(crate) struct Fake {
    pub(crate) port: u16,
    shared: Arc<Shared>,
}

struct Shared {
    fault: Fault,
    /// User and password, when authentication is on.
    user: Option<(&'static str, &'static str)>,
    store: Mutex<Store>,
    requests: AtomicU64,
    reads: AtomicU64,
    puts: AtomicU64,
    /// The sizes of each put's key and value, by the thread of its connection.
    put_log: Mutex<HashMap<ThreadId, Vec<(usize, usize)>>>,
    watches: AtomicU64,
    fails_next_read: AtomicBool,
    /// The number of logins.
    logins: AtomicU64,
    sockets: Mutex<Vec<TcpStream>>,
    stopped: AtomicBool,
    port: u16,
    /// The upstream server in proxy mode.
    upstream: Option<Upstream>,
}

impl Fake {
    pub(crate) fn start(fault: Fault) -> Self {
        Self::start_with(fault, None, None)
    }

    /// A proxy in front of the server at `endpoint`.
    pub(crate) fn in_front_of(endpoint: &str, fault: Fault) -> Self {
        Self::begin(fault, None, None, Some(Upstream::new(endpoint)))
    }

    /// The number of leases granted, and the number not yet revoked.
    pub(crate) fn leases(&self) -> (i64, usize) {
        let store = self.shared.store.lock().unwrap();
        (store.granted, store.leases.len())
    }

    /// The number of watches that were opened with [`Fault::Isolated`].
    pub(crate) fn watches(&self) -> u64 {
        self.shared.watches.load(Ordering::Relaxed)
    }

    pub(crate) fn puts_by_connection(&self) -> Vec<usize> {
        let log = self.shared.put_log.lock().unwrap();
        log.values().map(Vec::len).collect()
    }

    pub(crate) fn put_sizes(&self) -> BTreeSet<(usize, usize)> {
        let log = self.shared.put_log.lock().unwrap();
        log.values().flatten().copied().collect()
    }

    /// The revision of the latest write.
    pub(crate) fn revision(&self) -> i64 {
        self.shared.store.lock().unwrap().revision
    }

    /// The revision of the latest compaction.
    pub(crate) fn compacted(&self) -> i64 {
        self.shared.store.lock().unwrap().compacted
    }

    pub(crate) fn start_with(
        fault: Fault,
        user: Option<(&'static str, &'static str)>,
        tls: Option<Arc<rustls::ServerConfig>>,
    ) -> Self {
        Self::begin(fault, user, tls, None)
    }

    fn begin(
        fault: Fault,
        user: Option<(&'static str, &'static str)>,
        tls: Option<Arc<rustls::ServerConfig>>,
        upstream: Option<Upstream>,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared {
            fault,
            user,
            store: Mutex::new(Store::new()),
            requests: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            puts: AtomicU64::new(0),
            put_log: Mutex::default(),
            watches: AtomicU64::new(0),
            fails_next_read: AtomicBool::new(false),
            logins: AtomicU64::new(0),
            sockets: Mutex::new(Vec::new()),
            stopped: AtomicBool::new(false),
            port,
            upstream,
        });
        let fake = Self {
            port,
            shared: Arc::clone(&shared),
        };
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                if shared.stopped.load(Ordering::Relaxed) {
                    break;
                }
                let socket = socket.unwrap();
                socket.set_nodelay(true).unwrap();
                shared
                    .sockets
                    .lock()
                    .unwrap()
                    .push(socket.try_clone().unwrap());
                let (shared, tls) = (Arc::clone(&shared), tls.clone());
                std::thread::spawn(move || serve(socket, tls, &shared));
            }
        });
        fake
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

/// A TLS session shared by the reader and writer. One lock suffices, because the same thread reads and then writes.
#[derive(Clone)]
struct TlsStream(Arc<Mutex<rustls::StreamOwned<rustls::ServerConnection, TcpStream>>>);

impl Read for TlsStream {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().read(buffer)
    }
}

impl Write for TlsStream {
    fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(buffer)
    }
    fn flush(&mut self) -> std::io::Result<()> {
        self.0.lock().unwrap().flush()
    }
}

fn serve(socket: TcpStream, tls: Option<Arc<rustls::ServerConfig>>, shared: &Arc<Shared>) {
    let shutdown_handle = socket.try_clone().unwrap();
    match tls {
        None => {
            let out: SharedWriter = Arc::new(Mutex::new(Box::new(socket.try_clone().unwrap())));
            serve_frames(socket, &out, shared);
        }
        Some(config) => {
            let session = rustls::ServerConnection::new(config).unwrap();
            let stream = rustls::StreamOwned::new(session, socket);
            let stream = TlsStream(Arc::new(Mutex::new(stream)));
            let out: SharedWriter = Arc::new(Mutex::new(Box::new(stream.clone())));
            serve_frames(stream, &out, shared);
        }
    }
    // Other handles to the socket exist, so dropping this one would not close it.
    let _ = shutdown_handle.shutdown(Shutdown::Both);
}

#[derive(Default)]
struct Request {
    path: String,
    token: String,
    body: Vec<u8>,
}

fn send_settings(out: &SharedWriter) {
    let mut hello = Vec::new();
    frame::write(&mut hello, frame::SETTINGS, 0, 0, &[]);
    // Make the client's send window large enough never to be exhausted in a test.
    frame::write(
        &mut hello,
        frame::WINDOW_UPDATE,
        0,
        0,
        &(1u32 << 30).to_be_bytes(),
    );
    let _ = out.lock().unwrap().write_all(&hello);
}

/// Handles frames until the client disconnects.
fn serve_frames(mut input: impl Read, out: &SharedWriter, shared: &Arc<Shared>) {
    let mut preface = [0; 24];
    if input.read_exact(&mut preface).is_err() || preface != *frame::PREFACE {
        return;
    }
    send_settings(out);
    let mut decoder = StreamingDecoder::default();
    let mut requests: HashMap<u32, Request> = HashMap::new();
    let mut received = 0u32;
    let upstream = shared.upstream.as_ref();
    let mut upstream = upstream.map(|upstream| upstream.connect(Duration::from_secs(5)));
    loop {
        let mut head = [0; HEADER_LENGTH];
        if input.read_exact(&mut head).is_err() {
            return;
        }
        let head = FrameHeader::parse(&head).unwrap();
        let mut payload = vec![0; head.length];
        if input.read_exact(&mut payload).is_err() {
            return;
        }
        let request = requests.entry(head.stream).or_default();
        match head.kind {
            frame::HEADERS => decoder
                .decode(&payload, |name, value| match name {
                    b":path" => request.path = String::from_utf8_lossy(value).into_owned(),
                    b"token" => request.token = String::from_utf8_lossy(value).into_owned(),
                    _ => {}
                })
                .unwrap(),
            frame::DATA => {
                request.body.extend_from_slice(&payload);
                received += head.length as u32;
                if received > 1 << 20 {
                    let mut update = Vec::new();
                    let by = std::mem::take(&mut received).to_be_bytes();
                    frame::write(&mut update, frame::WINDOW_UPDATE, 0, 0, &by);
                    let _ = out.lock().unwrap().write_all(&update);
                }
            }
            frame::SETTINGS if !head.has(frame::ACK) => {
                let mut ack = Vec::new();
                frame::write(&mut ack, frame::SETTINGS, frame::ACK, 0, &[]);
                let _ = out.lock().unwrap().write_all(&ack);
            }
            _ => {}
        }
        let complete = head.kind == frame::DATA
            && (head.has(frame::END_STREAM) || requests[&head.stream].path.ends_with("/Watch"));
        if complete {
            let request = requests.remove(&head.stream).unwrap();
            if let Some(client) = &mut upstream
                && shared.fault == Fault::ForeignWrite
                && [Method::Txn.path(), Method::DeleteRange.path()].contains(&request.path.as_str())
            {
                client
                    .call(Method::Put, |out| {
                        messages::requests::put(out, b"foreign", b"", 0)
                    })
                    .unwrap();
            }
            match &mut upstream {
                None => respond(head.stream, &request, out, shared),
                Some(client) => forward::forward(head.stream, &request, client, out, shared),
            }
        }
    }
}

fn respond(stream: u32, request: &Request, out: &SharedWriter, shared: &Arc<Shared>) {
    if shared.fault == Fault::Dies && shared.requests.fetch_add(1, Ordering::Relaxed) >= 500 {
        shared.stopped.store(true, Ordering::Relaxed);
        for socket in shared.sockets.lock().unwrap().drain(..) {
            let _ = socket.shutdown(Shutdown::Both);
        }
        return;
    }
    let body = request.body.get(5..).unwrap_or_default();
    let method = request.path.rsplit('/').next().unwrap_or_default();
    if shared.user.is_some()
        && method != "Authenticate"
        && let Err(refusal) = check_token(&request.token, shared)
    {
        reply(out, stream, Err(refusal));
        return;
    }
    if shared.fault == Fault::Hangs
        && ["Put", "Range"].contains(&method)
        && shared.requests.fetch_add(1, Ordering::Relaxed) >= 5
    {
        return;
    }
    if shared.fault == Fault::HangsWithLeases && ["Lock", "LeaseRevoke"].contains(&method) {
        return;
    }
    let is_first_put = method == "Put" && log_put(body, shared) == 1;
    if is_first_put && shared.fault == Fault::Stalls {
        std::thread::sleep(STALL);
    }
    let result = match method {
        _ if is_first_put && shared.fault == Fault::RefusesFirstPut => Err((14, "no leader")),
        _ if shared.fault == Fault::Unimplemented => Err((12, "unknown method")),
        "LeaseGrant" | "LeaseRevoke" => Ok(store::lease(method, body, shared)),
        "Authenticate" => authenticate(body, shared),
        "Status" => {
            // Every fake server reports a different cluster ID.
            let mut response = Vec::new();
            messages::nested(&mut response, 1, |out| {
                messages::integer(out, 1, i64::from(shared.port));
            });
            messages::bytes(&mut response, 2, b"3.7.0-fake");
            Ok(response)
        }
        "Range" => Ok(store::range(body, shared)),
        "Put" | "DeleteRange" | "Txn" if shared.fault == Fault::Refuses => {
            Err((8, "etcdserver: mvcc: database space exceeded"))
        }
        "Put" if shared.fault == Fault::CancelsWatcher => {
            store::cancel_watchers(shared);
            Ok(store::put(body, shared))
        }
        "Put" => Ok(store::put(body, shared)),
        "DeleteRange" => Ok(store::delete(body, &mut shared.store.lock().unwrap())),
        "Txn" => Ok(store::txn(body, shared)),
        "Compact" if shared.fault == Fault::RefusesCompactions => Err((7, "permission denied")),
        "Compact" => Ok(store::compact(body, shared)),
        "Watch" => {
            store::watch(stream, body, out, shared);
            return;
        }
        _ => Err((12, "unknown method")),
    };
    reply(out, stream, result);
}

/// Returns the number of puts on this connection.
fn log_put(body: &[u8], shared: &Shared) -> usize {
    let mut log = shared.put_log.lock().unwrap();
    let puts = log.entry(std::thread::current().id()).or_default();
    puts.push((bytes_of(body, 1).len(), bytes_of(body, 2).len()));
    puts.len()
}

fn reply(out: &SharedWriter, stream: u32, result: Result<Vec<u8>, (u32, &str)>) {
    let mut bytes = Vec::new();
    let mut trailers = Vec::new();
    let (code, text) = result.as_ref().err().copied().unwrap_or((0, ""));
    for (name, value) in [
        ("grpc-status", code.to_string().as_str()),
        ("grpc-message", text),
    ] {
        trailers.push(0);
        hpack::write_string(&mut trailers, name.as_bytes());
        hpack::write_string(&mut trailers, value.as_bytes());
    }
    if let Ok(message) = result {
        frame::write(
            &mut bytes,
            frame::HEADERS,
            frame::END_HEADERS,
            stream,
            &[0x88],
        );
        write_message(&mut bytes, stream, &message);
    }
    let flags = frame::END_HEADERS | frame::END_STREAM;
    frame::write(&mut bytes, frame::HEADERS, flags, stream, &trailers);
    let _ = out.lock().unwrap().write_all(&bytes);
}

fn write_message(out: &mut Vec<u8>, stream: u32, message: &[u8]) {
    let mut data = vec![0];
    data.extend_from_slice(&(message.len() as u32).to_be_bytes());
    data.extend_from_slice(message);
    for piece in data.chunks(16_384) {
        frame::write(out, frame::DATA, 0, stream, piece);
    }
}

fn check_token(token: &str, shared: &Shared) -> Result<(), (u32, &'static str)> {
    if token.is_empty() {
        return Err((3, "etcdserver: user name is empty"));
    }
    thread_local! {
        /// The last token of this thread's connection, and its uses. A shared count would let one client use up another's token.
        static USES: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
    }
    let invalid = (16, "etcdserver: invalid auth token");
    let number = token.strip_prefix("let-me-in-");
    let number: u64 = number.and_then(|text| text.parse().ok()).ok_or(invalid)?;
    let allowed_uses = match shared.fault {
        Fault::InvalidatesNewTokens if number.is_multiple_of(2) => 0,
        Fault::RejectsNewTokens if number > 1 => 0,
        Fault::ExpiresTokens
        | Fault::InvalidatesNewTokens
        | Fault::RejectsNewTokens
        | Fault::ChangesPassword => REQUESTS_PER_TOKEN,
        _ => u64::MAX,
    };
    let (last_number, uses) = USES.get();
    let uses = if number == last_number { uses + 1 } else { 1 };
    USES.set((number, uses));
    if uses > allowed_uses {
        return Err(invalid);
    }
    Ok(())
}

fn authenticate(body: &[u8], shared: &Shared) -> Result<Vec<u8>, (u32, &'static str)> {
    let credentials = (bytes_of(body, 1), bytes_of(body, 2));
    let expected_credentials = shared
        .user
        .map(|(name, password)| (name.as_bytes(), password.as_bytes()));
    let has_logged_in = shared.logins.load(Ordering::Relaxed) > 0;
    if Some(credentials) != expected_credentials
        || (has_logged_in && shared.fault == Fault::ChangesPassword)
    {
        return Err((
            3,
            "etcdserver: authentication failed, invalid user ID or password",
        ));
    }
    let mut response = store::header(1);
    let number = shared.logins.fetch_add(1, Ordering::Relaxed) + 1;
    messages::bytes(&mut response, 2, format!("let-me-in-{number}").as_bytes());
    Ok(response)
}
