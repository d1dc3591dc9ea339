//! Tests of the round trip that pings measure.

use super::links::PeerAddress;
use super::peer_test::{TestMember, local, on_reactor, start_member, until};
use crate::config::Url;
use crate::runtime::reactor;
use reeve_peer::Lane;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Starts a proxy that delays the member's responses on both lanes, and returns the proxy's address.
fn distant(member: &TestMember) -> PeerAddress {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let target = member.address.urls[0].to_string().replace("http://", "");
    thread::spawn(move || {
        for dialer in listener.incoming().take(Lane::ALL.len()) {
            forward(dialer.unwrap(), TcpStream::connect(&target).unwrap());
        }
    });
    PeerAddress {
        member: member.address.member,
        urls: vec![url],
    }
}

fn forward(mut dialer: TcpStream, mut acceptor: TcpStream) {
    let (mut from, mut to) = (dialer.try_clone().unwrap(), acceptor.try_clone().unwrap());
    thread::spawn(move || std::io::copy(&mut from, &mut to));

    let (sender, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok(count @ 1..) = acceptor.read(&mut buffer) {
            let _ = sender.send((Instant::now() + ROUND_TRIP, buffer[..count].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = dialer.write_all(&bytes);
        }
    });
}

/// A new cluster sends such pings, one for each change of its origin. A single short sample would turn follower commit off for as
/// long as the connection lasts.
#[test]
fn overlapping_pings_do_not_shorten_the_round_trip() {
    on_reactor(|| async {
        let (one, two) = (start_member(local(1)), start_member(local(2)));
        one.links.set_peers(vec![distant(&two)]);
        two.links.set_peers(vec![one.address.clone()]);
        let lane = one.links.outgoing(2, Lane::Prompt).unwrap();
        until(|| lane.is_connected()).await;

        for _ in 0..50 {
            lane.check(None);
            reactor::sleep(ROUND_TRIP / 10).await;
        }

        until(|| lane.shortest_round_trip().is_some()).await;
        let shortest = lane.shortest_round_trip().unwrap();
        assert!(shortest >= ROUND_TRIP, "{shortest:?}");
    });
}
