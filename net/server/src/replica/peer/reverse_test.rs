//! Tests of members of which only one can dial the other.

use super::links::PeerAddress;
use super::peer_test::{
    MemberBuilder, TestMember, assert_messages_arrive, local, on_reactor, secured, secured_with,
    start_member, until, until_connected,
};
use crate::config::{TransportSecurity, Url};
use crate::runtime::reactor;
use crate::runtime::tls::test_certificates::CertificateAuthority;
use crate::runtime::transport::BlackHole;
use reeve_peer::{Lane, Local};
use std::net::TcpListener;
use std::time::Duration;

/// Gives `acceptor` an address for `dialer` that does not work.
fn connect_one_way(dialer: &TestMember, acceptor: &TestMember, urls: Vec<Url>) {
    let member = dialer.address.member;
    dialer.links.set_peers(vec![acceptor.address.clone()]);
    acceptor.links.set_peers(vec![PeerAddress { member, urls }]);
}

#[test]
fn a_reverse_link_interrupts_a_dial_that_hangs() {
    on_reactor(|| async {
        let folder = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::new("ours");
        let trusted_ca = ca.write(folder.path());
        let [one, two] = [1, 2].map(|id| secured(folder.path(), id, &ca, &trusted_ca).start());
        let reserved = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = ([127, 0, 0, 2], reserved.local_addr().unwrap().port()).into();
        let _black_hole = BlackHole::at(address);
        let url = Url::parse(&format!("https://{address}")).unwrap();
        connect_one_way(&two, &one, vec![url]);
        until_connected(&one, &two).await;
        assert!(one.activity.active_since(2).is_some());
        assert_messages_arrive(&one, &two).await;
    });
}

#[test]
fn reverse_links_return_after_a_restart_and_end_with_the_membership() {
    on_reactor(|| async {
        let (one, two) = (start_member(local(1)), start_member(local(2)));
        connect_one_way(&two, &one, Vec::new());
        until_connected(&one, &two).await;
        two.end();
        until(|| one.activity.active_since(2).is_none()).await;

        let two = start_member(Local {
            process: 5,
            ..local(2)
        });
        connect_one_way(&two, &one, Vec::new());
        until_connected(&one, &two).await;
        assert_messages_arrive(&one, &two).await;

        one.links.set_peers(Vec::new());
        one.links.set_removed([2]);
        let inbound = || {
            two.links
                .inbound
                .borrow()
                .values()
                .flatten()
                .all(|link| link.has_ended())
        };
        until(inbound).await;
    });
}

#[test]
fn a_peer_that_the_port_rejects_gets_no_reverse_link() {
    on_reactor(|| async {
        let temporary = tempfile::tempdir().unwrap();
        let (folder, ca) = (temporary.path(), CertificateAuthority::new("ours"));
        let trusted_ca = ca.write(folder);
        let security = TransportSecurity {
            trusted_ca_file: trusted_ca.clone(),
            revocation_list_file: ca.revoke(folder, &[2]),
            ..TransportSecurity::default()
        };
        let one = secured_with(folder, 1, &ca, security).start();
        let revoked = secured(folder, 2, &ca, &trusted_ca).start();
        let plaintext = MemberBuilder::new(local(3)).start();
        let valid = secured(folder, 4, &ca, &trusted_ca).start();
        for peer in [&revoked, &plaintext, &valid] {
            connect_one_way(&one, peer, Vec::new());
        }
        let addresses = [&revoked, &plaintext, &valid].map(|peer| peer.address.clone());
        one.links.set_peers(addresses.to_vec());
        until_connected(&one, &valid).await;
        // The others have had as long as the valid peer. This covers two more checks.
        reactor::sleep(Duration::from_millis(2500)).await;
        let outgoing = one.links.outgoing(3, Lane::Prompt).unwrap();
        until(|| outgoing.is_connected()).await;
        for member in [2, 3] {
            for lane in Lane::ALL {
                assert_eq!(one.links.live_sender(member, lane), None, "{member}");
            }
        }
    });
}
