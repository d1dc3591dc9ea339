//! Tests of name resolution and address selection when dialing peers.

use super::dial::connect;
use super::links::PeerAddress;
use super::peer_test::{MemberBuilder, local, on_reactor, secured, start_member, until};
use crate::config::Url;
use crate::runtime::reactor::NameResolver;
use crate::runtime::tls::test_certificates::CertificateAuthority;
use crate::runtime::transport::BlackHole;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

fn port(address: &PeerAddress) -> u16 {
    address.urls[0].port.unwrap()
}

/// The address of a member at `url`.
fn at(member: u64, url: &str) -> PeerAddress {
    PeerAddress {
        member,
        urls: vec![Url::parse(url).unwrap()],
    }
}

#[test]
fn the_next_address_is_tried_if_one_drops_packets() {
    on_reactor(|| async {
        let two = start_member(local(2));
        let port = port(&two.address);
        let unreachable_address: SocketAddr = ([127, 0, 0, 2], 0).into();
        let _black_hole = BlackHole::at(SocketAddr::new(unreachable_address.ip(), port));
        let mut builder = MemberBuilder::new(local(1));
        builder.names = NameResolver::with(move |host| {
            assert_eq!(host, "two.example");
            Ok(vec![unreachable_address, ([127, 0, 0, 1], 0).into()])
        });
        let one = builder.start();
        two.links.set_peers(vec![one.address.clone()]);
        let named = at(2, &format!("http://two.example:{port}"));
        one.links.set_peers(vec![named]);
        until(|| one.activity.active_since(2).is_some()).await;
    });
}

#[test]
fn a_hung_resolver_does_not_delay_other_peers() {
    on_reactor(|| async {
        let folder = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::new("ours");
        let trusted_ca = ca.write(folder.path());
        let lookups = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&lookups);
        // Nothing is ever sent on this channel, so the resolver blocks until the end of the test.
        let (end, ends) = mpsc::channel::<()>();
        let ends = Mutex::new(ends);
        let mut builder = secured(folder.path(), 1, &ca, &trusted_ca);
        builder.names = NameResolver::with(move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            let _ = ends.lock().map(|ends| ends.recv());
            Ok(Vec::new())
        });
        let one = builder.start();
        let unknown = |member: u64| at(member, &format!("https://m{member}.example:1"));
        let mut peers: Vec<PeerAddress> = (10..18).map(unknown).collect();
        one.links.set_peers(peers.clone());
        until(|| lookups.load(Ordering::SeqCst) >= peers.len()).await;
        let two = secured(folder.path(), 2, &ca, &trusted_ca).start();
        two.links.set_peers(vec![one.address.clone()]);
        peers.push(two.address.clone());
        one.links.set_peers(peers);
        until(|| one.activity.active_since(2).is_some() && two.activity.active_since(1).is_some())
            .await;
        // Both lanes to a peer share one lookup.
        assert_eq!(lookups.load(Ordering::SeqCst), 8);
        drop(end);
    });
}

#[test]
fn a_member_dials_from_its_configured_local_address() {
    on_reactor(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let at = [listener.local_addr().unwrap()];
        for own in [None, Some(IpAddr::from([127, 0, 0, 3]))] {
            let end = Instant::now() + Duration::from_secs(10);
            let _socket = connect(&at, own, end).await.unwrap();
            let (_, from) = listener.accept().unwrap();
            assert_eq!(from.ip(), own.unwrap_or(Ipv4Addr::LOCALHOST.into()));
        }
    });
}
