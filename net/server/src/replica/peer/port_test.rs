//! Tests of the peer port with clients that are not members.

use super::peer_test::{MemberBuilder, local, on_reactor, send_hello, start_member, until};
use crate::replica::peer::PeerAddress;
use crate::runtime::reactor;
use reeve_peer::{Hello, Lane, MAGIC};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// More connections than the port's limit.
const TOO_MANY: usize = 1100;

/// Opens `count` connections that send `payload` and then stay idle. Returns whether the server closed the first connection within
/// `timeout`, along with all the connections.
async fn open_idle_connections(
    at: &PeerAddress,
    count: usize,
    payload: &'static [u8],
    timeout: Duration,
) -> (bool, Vec<TcpStream>) {
    reeve_platform::process::raise_open_file_limit();
    let url = at.urls[0].to_string();
    let address = url.trim_start_matches("http://").to_owned();
    let client = std::thread::spawn(move || {
        let connect = |_| {
            let mut stream = TcpStream::connect(&address).unwrap();
            // The write fails if the connection was already evicted.
            let _ = stream.write_all(payload);
            stream
        };
        let mut silent: Vec<TcpStream> = (0..count).map(connect).collect();
        silent[0].set_read_timeout(Some(timeout)).unwrap();
        let ended = silent[0].read(&mut [0]);
        // The connection is reset if the server closes it with unread data.
        let is_ended = match ended {
            Ok(read) => read == 0,
            Err(error) => error.kind() == ErrorKind::ConnectionReset,
        };
        (is_ended, silent)
    });
    until(|| client.is_finished()).await;
    client.join().unwrap()
}

#[test]
fn idle_connections_are_evicted_for_newer_ones() {
    on_reactor(|| async {
        let here = start_member(local(1));
        here.links
            .set_peers(vec![start_member(local(2)).address.clone()]);
        // The oldest connection must be evicted before its handshake times out, even if it has sent the magic.
        for (payload, timeout) in [(&b""[..], 8), (&MAGIC[..], 4)] {
            let timeout = Duration::from_secs(timeout);
            let (ended, silent) = open_idle_connections(&here.address, 300, payload, timeout).await;
            assert!(
                ended,
                "the first of 300 connections that sent {payload:?} is still open"
            );
            let welcome = send_hello(&here, Hello::new(&local(2), 1, Lane::Prompt)).await;
            assert!(welcome.is_ok());
            drop(silent);
        }
    });
}

/// A slow HTTP request stays open until there are too many connections. It is then evicted, which releases its resources.
#[test]
fn slow_http_connections_are_evicted_for_newer_ones() {
    on_reactor(|| async {
        let mut builder = MemberBuilder::new(local(1));
        builder.http = Rc::new(|_, _| Box::pin(reactor::sleep(Duration::from_secs(600))));
        let here = builder.start();
        here.links
            .set_peers(vec![start_member(local(2)).address.clone()]);
        let request = b"GET /version HTTP/1.1\r\n\r\n";
        let timeout = Duration::from_secs(20);
        let (ended, silent) =
            open_idle_connections(&here.address, TOO_MANY, request, timeout).await;
        assert!(ended, "the first of {TOO_MANY} connections is still open");
        let welcome = send_hello(&here, Hello::new(&local(2), 1, Lane::Prompt)).await;
        assert!(welcome.is_ok());
        drop(silent);
    });
}

#[test]
fn garbage_closes_only_the_connection_that_sent_it() {
    on_reactor(|| async {
        let here = start_member(local(1));
        let url = here.address.urls[0].to_string();
        let address = url.trim_start_matches("http://").to_owned();
        let client = std::thread::spawn(move || {
            let timeout = Some(Duration::from_secs(20));
            let mut responses = Vec::new();
            let mut huge = MAGIC.to_vec();
            huge.extend_from_slice(&[0xff; 64]);
            let mut wrong_sum = MAGIC.to_vec();
            wrong_sum
                .extend_from_slice(&[4, 0, 0, 0, 1, 1, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 1, 2, 3, 4]);
            for sent in [b"GET /nothing HTTP/1.1\r\n\r\n", &huge[..], &wrong_sum] {
                let mut stream = TcpStream::connect(&address).unwrap();
                stream.set_read_timeout(timeout).unwrap();
                stream.write_all(sent).unwrap();
                let mut response = Vec::new();
                stream.read_to_end(&mut response).unwrap();
                responses.push(String::from_utf8_lossy(&response).into_owned());
            }
            responses
        });
        until(|| client.is_finished()).await;
        let responses = client.join().unwrap();
        assert!(
            responses[0].starts_with("HTTP/1.1 404 Not Found\r\n"),
            "{responses:?}"
        );
        assert!(
            responses[1].contains("frame of version 255, which this release does not know"),
            "{responses:?}"
        );
        assert!(responses[2].contains("wrong checksum"), "{responses:?}");
        let other = start_member(local(2));
        here.links.set_peers(vec![other.address.clone()]);
        other.links.set_peers(vec![here.address.clone()]);
        let started_at = Instant::now();
        until(|| other.activity.active_since(1).is_some()).await;
        assert!(started_at.elapsed() < Duration::from_secs(30), "timed out");
    });
}
