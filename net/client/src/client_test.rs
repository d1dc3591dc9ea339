//! Endpoints that do not answer, servers that forget who somebody is, and sockets.

use super::*;
use crate::test_server::serve;
use reeve_api::etcdserverpb::{RangeRequest, kv_methods};
use reeve_http2::{FieldKind, RequestHead};
use rustls::crypto::ring;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{ErrorKind, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

/// Takes connections, in the kernel, and never answers.
fn silent() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

fn address(listener: &TcpListener) -> String {
    listener.local_addr().unwrap().to_string()
}

fn was_asked(listener: &TcpListener) -> bool {
    match listener.accept() {
        Ok(_) => true,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::WouldBlock);
            false
        }
    }
}

fn client(endpoints: &[String], waits_for_server: bool) -> Client {
    let connection = Connection {
        waits_for_server,
        limit: Duration::from_millis(200),
        ..Connection::default()
    };
    Client::new(&connection, endpoints).unwrap()
}

async fn ask(client: &Client) -> Result<Bytes, Status> {
    let request = RangeRequest::default();
    client.call(kv_methods::RANGE, &request).await
}

/// Greets everybody, and answers no request. Counts its clients.
fn mute() -> (String, Arc<AtomicU32>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, clients) = (address(&listener), Arc::new(AtomicU32::new(0)));
    let counted = Arc::clone(&clients);
    std::thread::spawn(move || {
        let mut kept = Vec::new();
        while let Ok((mut socket, _)) = listener.accept() {
            // Settings that are none.
            socket.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).unwrap();
            counted.fetch_add(1, Ordering::Relaxed);
            kept.push(socket);
        }
    });
    (address, clients)
}

#[tokio::test]
async fn an_endpoint_that_does_not_answer_is_left() {
    let both = [mute(), mute()];
    let client = client(&both.each_ref().map(|it| it.0.clone()), false);
    for _ in 0..2 {
        let status = ask(&client).await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert_eq!(status.message(), "no answer within 200ms");
    }
    let were_asked = both.map(|(_, clients)| clients.load(Ordering::Relaxed));
    assert_eq!(were_asked, [1, 1]);
}

#[tokio::test]
async fn a_process_that_hangs_holds_nobody_up() {
    let (silent, hangs_up) = (silent(), TcpListener::bind("127.0.0.1:0").unwrap());
    let serving = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = [&silent, &hangs_up, &serving].map(address);
    std::thread::spawn(move || while hangs_up.accept().is_ok() {});
    std::thread::spawn(move || serve(serving.accept().unwrap().0, |_| Ok(Vec::new())));
    let client = Client::new(&Connection::default(), &endpoints).unwrap();
    client.current.set(0);
    ask(&client).await.unwrap();
    assert_eq!(client.current.get(), 2);
    assert!(was_asked(&silent));
}

#[tokio::test]
async fn who_was_not_reached_is_told() {
    let silent = silent();
    let status = ask(&client(&[address(&silent)], true)).await.unwrap_err();
    let told = format!(
        "context deadline exceeded ({}: i/o timeout)",
        address(&silent)
    );
    assert_eq!(describe_status(&status), told);
}

#[tokio::test]
async fn endpoints_that_refuse_are_all_tried_at_once() {
    let (refusing, silent) = (silent(), silent());
    let client = client(&[address(&refusing), address(&silent)], false);
    drop(refusing);
    let status = ask(&client).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert!(was_asked(&silent));
}

#[tokio::test]
async fn whoever_wants_to_waits_for_a_server() {
    let nobody = [address(&silent())];
    let status = ask(&client(&nobody, false)).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    let status = ask(&client(&nobody, true)).await.unwrap_err();
    let told = format!(
        "context deadline exceeded ({}: connection refused)",
        nobody[0]
    );
    assert_eq!(describe_status(&status), told);
    assert!(is_unavailable(&status));
}

#[tokio::test]
async fn who_is_not_known_any_more_logs_in_again() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = [address(&listener)];
    let logins = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&logins);
    std::thread::spawn(move || {
        let (socket, _) = listener.accept().unwrap();
        let mut requests = 0;
        serve(socket, |head| {
            if head.path().ends_with(b"/Authenticate") {
                let token = counted.fetch_add(1, Ordering::Relaxed).to_string();
                let header = None;
                return Ok(AuthenticateResponse { header, token }.encode_to_vec());
            }
            requests += 1;
            let token = head.find(FieldKind::Token).unwrap().value();
            // The first token is good for one request.
            match token == b"1" || requests == 1 {
                true => Ok(Vec::new()),
                false => Err((16, "etcdserver: invalid auth token")),
            }
        })
    });
    let connection = Connection {
        login: Some(("root".to_owned(), "secret".to_owned())),
        ..Connection::default()
    };
    let client = Client::new(&connection, &endpoints).unwrap();
    for _ in 0..3 {
        ask(&client).await.unwrap();
    }
    assert_eq!(logins.load(Ordering::Relaxed), 2);
}

/// A server at this socket that answers what it is called.
fn named(path: &Path, tls: Option<ServerConfig>) {
    let listener = UnixListener::bind(path).unwrap();
    std::thread::spawn(move || {
        let (socket, _) = listener.accept().unwrap();
        let name = |head: &RequestHead| Ok(head.authority().unwrap().to_vec());
        match tls {
            None => serve(socket, name),
            Some(tls) => {
                let session = ServerConnection::new(Arc::new(tls)).unwrap();
                serve(StreamOwned::new(session, socket), name)
            }
        }
    });
}

#[tokio::test]
async fn a_socket_has_the_name_of_its_server() {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let cacert = folder.path().join("authority");
    std::fs::write(&cacert, made.cert.pem()).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let tls = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into());
    let mut tls = tls.unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    for (scheme, name, tls) in [
        ("unix", "localhost:1", None),
        ("unixs", "localhost:2", Some(tls.clone())),
        // For which there is no certificate.
        ("unixs", "elsewhere", Some(tls)),
    ] {
        let path = folder.path().join(name);
        named(&path, tls);
        let connection = Connection {
            cacert: Some(cacert.clone()),
            skips_verification: name == "elsewhere",
            ..Connection::default()
        };
        let endpoint = format!("{scheme}://{}", path.display());
        let client = Client::new(&connection, &[endpoint]).unwrap();
        assert_eq!(ask(&client).await.unwrap(), name);
    }
}
