//! Tests of peer links between members that run on one reactor.

use super::dial::dial;
use super::http::PeerClient;
use super::links::{LinkOptions, Links, PeerAddress};
use super::port::{HttpHandler, PeerPort};
use super::{Activity, ForeignPeers, PeerEvent};
use crate::config::{Config, TransportSecurity, Url};
use crate::runtime::reactor::{self, NameResolver, Requester};
use crate::runtime::tls::Credentials;
use crate::runtime::tls::test_certificates::{CertificateAuthority, Subject};
use crate::runtime::transport::{ListenAddress, Listener, Traffic, UrlListener};
use bytes::Bytes;
use reeve_engine::origin::LogOrigin;
use reeve_node::NodeMessage;
use reeve_peer::{
    FrameKind, FrameReader, HANDSHAKE_BYTES, Hello, Lane, Local, MAGIC, Output, Refusal, Welcome,
};
use reeve_raft::{Body, Entry, EntryKind, LogPoint, Message};
use std::future::poll_fn;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

const CLUSTER: u64 = 0xc1;

pub(super) struct TestMember {
    pub(super) links: Rc<Links>,
    pub(super) activity: Activity,
    pub(super) address: PeerAddress,
    _port: PeerPort,
}

impl TestMember {
    /// Simulates the exit of the member's process, although the reactor keeps running.
    pub(super) fn end(self) {
        // Without a leader, the member would accept a connection that is still in flight as an unknown peer, and so appear alive.
        self.links.set_has_leader(true);
        self.links.set_peers(Vec::new());
    }
}

pub(super) fn local(member: u64) -> Local {
    Local {
        cluster: CLUSTER,
        member,
        process: member * 1000,
        format: 1,
        release: "test".to_owned(),
    }
}

pub(super) fn start_member(local: Local) -> TestMember {
    MemberBuilder::new(local).start()
}

/// The settings of a member that has not been started.
pub(super) struct MemberBuilder {
    local: Local,
    scheme: &'static str,
    credentials: Arc<Credentials>,
    /// The resolver for peer host names.
    pub(super) names: NameResolver,
    /// The handler for HTTP connections.
    pub(super) http: HttpHandler,
}

impl MemberBuilder {
    /// A member without TLS that responds to all HTTP requests with 404.
    pub(super) fn new(local: Local) -> MemberBuilder {
        let http: HttpHandler = Rc::new(|stream, _| {
            Box::pin(async move {
                let response = b"HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n";
                let _ = stream.write_all(response).await;
                stream.close();
            })
        });
        MemberBuilder {
            local,
            scheme: "http",
            credentials: Credentials::for_peers(&Config::default()).unwrap(),
            names: NameResolver::default(),
            http,
        }
    }

    pub(super) fn start(self) -> TestMember {
        let address = ListenAddress::Tcp(([127, 0, 0, 1], 0).into());
        let listener = Listener::bind(&address, false).unwrap();
        let at = listener.address().unwrap();
        let url = Url::parse(&format!("{}://{at}", self.scheme)).unwrap();
        let is_secure = url.is_secure();
        let address = PeerAddress {
            member: self.local.member,
            urls: vec![url],
        };
        let activity = Activity::default();
        let options = LinkOptions {
            frame_bytes: 8 << 20,
            seed: self.local.process,
            credentials: self.credentials,
            local_address: None,
            names: self.names,
            foreign: ForeignPeers::default(),
            founders: Vec::new(),
        };
        let links = Links::new(self.local, options, activity.clone());
        let listeners = vec![UrlListener {
            listener,
            is_secure,
            traffic: Traffic::Any,
        }];
        TestMember {
            _port: PeerPort::start(listeners, &links, self.http),
            links,
            activity,
            address,
        }
    }
}

/// Runs `work` on a reactor, with a timeout of one minute.
pub(super) fn on_reactor<F: Future<Output = ()> + 'static>(
    work: impl FnOnce() -> F + Send + 'static,
) {
    reactor::run_on_thread(move || async move {
        let late = async {
            reactor::sleep(Duration::from_secs(60)).await;
            panic!("timed out after one minute");
        };
        futures_lite::future::or(work(), late).await;
    });
}

pub(super) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        reactor::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits for all lanes in both directions. A peer is active once its first lane is connected, and the others drop messages until then.
pub(super) async fn until_connected(one: &TestMember, two: &TestMember) {
    let is_connected = |from: &TestMember, to: &TestMember, lane| {
        let outgoing = from.links.outgoing(to.address.member, lane);
        outgoing.is_some_and(|outgoing| outgoing.is_connected())
            && to.links.live_sender(from.address.member, lane) == Some(from.links.local.process)
    };
    let is_complete = |lane| is_connected(one, two, lane) && is_connected(two, one, lane);
    until(|| Lane::ALL.into_iter().all(is_complete)).await;
}

/// The next inbox item, skipping events about lost connections.
async fn next(member: &TestMember) -> PeerEvent {
    loop {
        poll_fn(|context| {
            if member.links.poll_arrived(context) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        let mut arrived = None;
        member.links.take_events(1, |one| arrived = Some(one));
        match arrived {
            Some(PeerEvent::Unreachable(_) | PeerEvent::Down(_)) | None => {}
            Some(arrived) => return arrived,
        }
    }
}

fn append(from: u64, to: u64, bytes: usize) -> Message {
    let entry = |index| Entry {
        term: 1,
        index,
        kind: EntryKind::Command,
        data: Bytes::from(vec![index as u8; bytes]),
    };
    Message {
        from,
        to,
        term: 1,
        body: Body::Append {
            previous: LogPoint::default(),
            entries: (1..=3).map(entry).collect(),
            commit: 0,
        },
    }
}

fn heartbeat(from: u64, to: u64) -> Message {
    Message {
        from,
        to,
        term: 1,
        body: Body::Heartbeat {
            round: 7,
            wants_report: false,
        },
    }
}

fn send(member: &TestMember, message: Message) -> Vec<Message> {
    let mut refused = Vec::new();
    member.links.send([message].into_iter(), &mut refused);
    member.links.flush();
    refused
}

/// Checks that small and large messages get through between members 1 and 2.
pub(super) async fn assert_messages_arrive(one: &TestMember, two: &TestMember) {
    for bytes in [1, 100, 20_000, 2_000_000] {
        let message = append(1, 2, bytes);
        assert!(send(one, message.clone()).is_empty());
        match next(two).await {
            PeerEvent::Message {
                from: 1,
                message: arrived,
            } => assert_eq!(arrived, message),
            other => panic!("{other:?}"),
        }
    }
    send(two, heartbeat(2, 1));
    assert!(matches!(
        next(one).await,
        PeerEvent::Message { from: 2, .. }
    ));
}

#[test]
fn raft_and_node_messages_arrive_whole_in_both_directions() {
    on_reactor(|| async {
        let (one, two) = (start_member(local(1)), start_member(local(2)));
        one.links
            .set_peers(vec![one.address.clone(), two.address.clone()]);
        two.links
            .set_peers(vec![one.address.clone(), two.address.clone()]);
        until_connected(&one, &two).await;
        assert_messages_arrive(&one, &two).await;
        let node_message = Bytes::from_static(b"something of the node");
        let bytes = node_message.clone();
        let sent = NodeMessage {
            to: 2,
            bulk: true,
            bytes,
        };
        one.links.send_node_messages([sent].into_iter());
        one.links.flush();
        match next(&two).await {
            PeerEvent::NodeMessage { from: 1, bytes } => assert_eq!(bytes, node_message),
            other => panic!("{other:?}"),
        }
    });
}

#[test]
fn no_message_passes_once_either_origin_conflicts() {
    // The sender or the receiver learns its origin after the handshake.
    for learner in [0, 1] {
        on_reactor(move || async move {
            let origin = |byte| LogOrigin::from_bytes(&[[byte; 32].as_slice(), &[0; 8]].concat());
            let members = [1, 2].map(|id| start_member(local(id)));
            let [one, two] = &members;
            members[1 - learner]
                .links
                .set_origin(origin(1), 0, [].into_iter());
            one.links.set_peers(vec![two.address.clone()]);
            two.links.set_peers(vec![one.address.clone()]);
            let is_connected = || one.activity.active_since(2).is_some();
            until(is_connected).await;
            members[learner]
                .links
                .set_origin(origin(2), 0, [].into_iter());
            send(one, heartbeat(1, 2));
            until(|| one.links.options.foreign.contains(2)).await;
            two.links.take_events(100, |event| {
                assert!(!matches!(event, PeerEvent::Message { .. }), "{event:?}");
            });
            members[learner]
                .links
                .set_origin(origin(1), 0, [].into_iter());
            until(is_connected).await;
            assert!(!one.links.options.foreign.contains(2));
            send(one, heartbeat(1, 2));
            assert!(matches!(next(two).await, PeerEvent::Message { .. }));
        });
    }
}

#[test]
fn messages_to_a_peer_that_does_not_read_are_dropped() {
    on_reactor(|| async {
        let (one, two) = (start_member(local(1)), start_member(local(2)));
        one.links.set_peers(vec![two.address.clone()]);
        two.links.set_peers(vec![one.address.clone()]);
        until_connected(&one, &two).await;
        // Member 2 does not drain its inbox, so the inbox fills up, then the sockets, then the send queue.
        let message = append(1, 2, 1 << 20);
        let mut unreachable = false;
        for _ in 0..200 {
            send(&one, message.clone());
            reactor::sleep(Duration::from_millis(1)).await;
            one.links.take_events(100, |arrived| {
                unreachable |= matches!(arrived, PeerEvent::Unreachable(2));
            });
        }
        assert!(unreachable, "Raft must be told that messages were dropped");
        let proposal = Message {
            body: Body::Propose {
                id: 77,
                kind: EntryKind::Command,
                data: vec![Bytes::from(vec![0; 1 << 20])],
            },
            ..heartbeat(1, 2)
        };
        let refused = send(&one, proposal);
        assert!(
            matches!(refused[0].body, Body::ProposeRefused { id: 77 }),
            "{refused:?}"
        );
        // Heartbeats use the other lane and still get through.
        send(&one, heartbeat(1, 2));
        let mut found = false;
        while !found {
            reactor::sleep(Duration::from_millis(1)).await;
            two.links.take_events(1000, |arrived| {
                let PeerEvent::Message { message, .. } = arrived else {
                    return;
                };
                found |= matches!(message.body, Body::Heartbeat { .. });
            });
        }
    });
}

fn of_release(release: &str, member: u64) -> Local {
    Local {
        release: release.to_owned(),
        ..local(member)
    }
}

#[test]
fn a_peer_of_0_7_0_is_refused_in_both_directions() {
    on_reactor(|| async {
        let (here, old) = (start_member(local(1)), start_member(of_release("0.7.0", 2)));
        let addresses = vec![here.address.clone(), old.address.clone()];
        here.links.set_peers(addresses.clone());
        old.links.set_peers(addresses);

        let hello = Hello::new(&old.links.local, 1, Lane::Prompt);
        let inbound = send_hello(&here, hello).await.unwrap_err().to_string();
        assert!(inbound.ends_with("through 0.8.0"), "{inbound}");

        let hello = Hello::new(&here.links.local, 2, Lane::Prompt);
        let dialed = dial(&old.address.urls[0], hello, &here.links, Requester::Member).await;
        assert_eq!(dialed.err().unwrap().to_string(), inbound);
        assert_eq!(here.activity.active_since(2), None);
    });
}

#[test]
fn a_peer_of_0_8_0_is_accepted_in_both_directions() {
    on_reactor(|| async {
        let (here, previous) = (start_member(local(1)), start_member(of_release("0.8.0", 2)));
        let addresses = vec![here.address.clone(), previous.address.clone()];
        here.links.set_peers(addresses.clone());
        previous.links.set_peers(addresses);

        until_connected(&here, &previous).await;
        assert_messages_arrive(&here, &previous).await;
    });
}

#[test]
fn a_sender_whose_pings_wait_behind_data_gets_pongs() {
    on_reactor(|| async {
        let (one, two) = (start_member(local(1)), start_member(local(2)));
        two.links.set_peers(vec![one.address.clone()]);
        let mut output = Output::default();
        Hello::new(&local(1), 2, Lane::Bulk).push(&mut output);
        output.push_frame(FrameKind::Parcel, &Bytes::from(vec![0; 60_000]));
        let url = two.address.urls[0].to_string();
        let mut stream = std::net::TcpStream::connect(url.trim_start_matches("http://")).unwrap();
        stream.set_nonblocking(true).unwrap();

        let (mut received, mut buffer) = (Vec::new(), [0; 512]);
        for piece in output.to_vec().chunks(200) {
            stream.write_all(piece).unwrap();
            reactor::sleep(Duration::from_millis(50)).await;
            let count = stream.read(&mut buffer).unwrap_or(0);
            received.extend(&buffer[..count]);

            let mut reader = FrameReader::new(HANDSHAKE_BYTES);
            let mut rest = received.get(MAGIC.len()..).unwrap_or_default();
            let mut frames = std::iter::from_fn(|| reader.next(&mut rest).unwrap());
            if frames.any(|frame| frame.kind == FrameKind::Pong) {
                return;
            }
        }
        panic!("the whole frame was sent without a pong");
    });
}

/// Sends a hello to a member over a raw socket, and returns the response.
pub(super) async fn send_hello(at: &TestMember, hello: Hello) -> Result<Welcome, Refusal> {
    let url = at.address.urls[0].to_string();
    let address = url.trim_start_matches("http://").to_owned();
    let client = std::thread::spawn(move || {
        let mut stream = std::net::TcpStream::connect(&address).unwrap();
        let timeout = Some(Duration::from_secs(20));
        stream.set_read_timeout(timeout).unwrap();
        let mut output = Output::default();
        hello.push(&mut output);
        stream.write_all(&output.to_vec()).unwrap();
        let mut reader = FrameReader::new(HANDSHAKE_BYTES);
        let mut magic = [0; MAGIC.len()];
        stream.read_exact(&mut magic).unwrap();
        assert_eq!(&magic, MAGIC);
        loop {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            let Some(frame) = reader.next(&mut &byte[..]).unwrap() else {
                continue;
            };
            return match frame.kind {
                FrameKind::Welcome => Ok(Welcome::read(&frame.content, &hello).unwrap()),
                FrameKind::Refusal => Err(Refusal::read(&frame.content).unwrap()),
                kind => panic!("{kind:?}"),
            };
        }
    });
    until(|| client.is_finished()).await;
    client.join().unwrap()
}

#[test]
fn invalid_hellos_are_rejected_with_a_reason() {
    on_reactor(|| async {
        let here = start_member(local(1));
        here.links
            .set_peers(vec![start_member(local(2)).address.clone()]);
        here.links.set_removed([3]);
        here.links.set_has_leader(true);
        let valid = Hello::new(&local(2), 1, Lane::Prompt);
        let mut other_cluster = valid.clone();
        other_cluster.from.cluster = 0xbad;
        let mut elsewhere = valid.clone();
        elsewhere.to = 9;
        let unknown = Hello::new(&local(4), 1, Lane::Prompt)
            .with_peer_urls(vec!["http://127.0.0.1:1".to_owned()]);
        for (hello, text) in [
            (
                other_cluster,
                "cluster ID mismatch: the dialling member is of cluster bad",
            ),
            (
                elsewhere,
                "member 9 was dialled, but member 1 listens there",
            ),
            (unknown, "member 4 is not in the cluster"),
            (
                Hello::new(&local(3), 1, Lane::Prompt),
                "member 3 has been permanently removed from the cluster",
            ),
            (
                Hello::new(&local(1), 1, Lane::Prompt),
                "another process is connected as member 1",
            ),
        ] {
            let refusal = send_hello(&here, hello).await.unwrap_err();
            assert!(refusal.to_string().contains(text), "{refusal}");
        }
        assert!(send_hello(&here, valid).await.is_ok());
        let removed = start_member(local(3));
        removed.links.set_peers(vec![here.address.clone()]);
        assert!(matches!(next(&removed).await, PeerEvent::Removed { by: 1 }));
    });
}

#[test]
fn a_member_without_a_leader_accepts_an_unknown_peer() {
    on_reactor(|| async {
        let here = start_member(local(1));
        // The only peer that it knows is down.
        here.links.set_peers(vec![
            here.address.clone(),
            start_member(local(2)).address.clone(),
        ]);
        let newcomer = start_member(local(4));
        newcomer
            .links
            .set_peers(vec![here.address.clone(), newcomer.address.clone()]);
        until(|| newcomer.activity.active_since(1).is_some()).await;
        send(&newcomer, append(4, 1, 100_000));
        assert!(matches!(
            next(&here).await,
            PeerEvent::Message { from: 4, .. }
        ));
        // Responses go to the URL in the newcomer's hello.
        let send_heartbeats = async {
            loop {
                send(&here, heartbeat(1, 4));
                reactor::sleep(Duration::from_millis(20)).await;
            }
        };
        let receive_one = async {
            assert!(matches!(
                next(&newcomer).await,
                PeerEvent::Message { from: 1, .. }
            ));
        };
        futures_lite::future::or(receive_one, send_heartbeats).await;
        assert_eq!(
            here.activity.active_since(4),
            None,
            "a remote must not be tracked as active"
        );
        assert!(!here.activity.has_had_quorum_since(Instant::now()));
        // An unknown member is rejected if its hello has no URL, or once there is a leader.
        let silent = Hello::new(&local(5), 1, Lane::Prompt);
        assert!(send_hello(&here, silent.clone()).await.is_err());
        here.links.set_has_leader(true);
        let url = vec!["http://127.0.0.1:1".to_owned()];
        assert!(send_hello(&here, silent.with_peer_urls(url)).await.is_err());
        // The newcomer turns out to be a member.
        here.links
            .set_peers(vec![here.address.clone(), newcomer.address.clone()]);
        until(|| here.activity.active_since(4).is_some()).await;
        // Later it is removed.
        here.links.set_peers(vec![here.address.clone()]);
        here.links.set_removed([4]);
        here.links.set_has_leader(false);
        while !matches!(next(&newcomer).await, PeerEvent::Removed { by: 1 }) {}
    });
}

#[test]
fn an_unknown_peer_is_dialed_at_its_latest_address() {
    on_reactor(|| async {
        let here = start_member(local(1));
        here.links.set_peers(vec![
            here.address.clone(),
            start_member(local(2)).address.clone(),
        ]);
        let first = start_member(local(4));
        first
            .links
            .set_peers(vec![here.address.clone(), first.address.clone()]);
        until(|| first.activity.active_since(1).is_some()).await;
        first.end();
        // It restarts at another address before the remote expires.
        let again = start_member(Local {
            process: 5,
            ..local(4)
        });
        again
            .links
            .set_peers(vec![here.address.clone(), again.address.clone()]);
        until(|| again.activity.active_since(1).is_some()).await;
        let send_heartbeats = async {
            loop {
                send(&here, heartbeat(1, 4));
                reactor::sleep(Duration::from_millis(20)).await;
            }
        };
        let receive_one = async {
            assert!(matches!(
                next(&again).await,
                PeerEvent::Message { from: 1, .. }
            ));
        };
        futures_lite::future::or(receive_one, send_heartbeats).await;
    });
}

#[test]
fn a_removal_notice_from_an_unknown_peer_is_ignored() {
    on_reactor(|| async {
        let here = start_member(local(1));
        here.links.set_peers(vec![here.address.clone()]);
        let unknown_peer = start_member(local(4));
        unknown_peer
            .links
            .set_peers(vec![here.address.clone(), unknown_peer.address.clone()]);
        unknown_peer.links.set_removed([1]);
        // The remote is dialed back and reports the removal.
        until(|| unknown_peer.activity.active_since(1).is_some()).await;
        for _ in 0..50 {
            reactor::sleep(Duration::from_millis(10)).await;
            here.links.take_events(100, |arrived| {
                assert!(!matches!(arrived, PeerEvent::Removed { .. }), "{arrived:?}");
            });
        }
        // The same report from a member is trusted.
        here.links
            .set_peers(vec![here.address.clone(), unknown_peer.address.clone()]);
        while !matches!(next(&here).await, PeerEvent::Removed { by: 4 }) {}
    });
}

#[test]
fn the_number_of_unknown_peers_is_limited() {
    on_reactor(|| async {
        let here = start_member(local(1));
        let mut accepted = 0;
        for member in 10..30 {
            let hello = Hello::new(&local(member), 1, Lane::Prompt)
                .with_peer_urls(vec!["http://127.0.0.1:1".to_owned()]);
            accepted += usize::from(send_hello(&here, hello).await.is_ok());
        }
        assert_eq!(accepted, 8);
    });
}

/// A member with a certificate from `ca` that trusts the CA file `trusted_ca`.
pub(super) fn secured(
    folder: &Path,
    id: u64,
    ca: &CertificateAuthority,
    trusted_ca: &Path,
) -> MemberBuilder {
    let security = TransportSecurity {
        trusted_ca_file: trusted_ca.to_owned(),
        ..TransportSecurity::default()
    };
    secured_with(folder, id, ca, security)
}

/// A member with these settings and a new certificate, whose serial number is the member's ID.
pub(super) fn secured_with(
    folder: &Path,
    id: u64,
    ca: &CertificateAuthority,
    security: TransportSecurity,
) -> MemberBuilder {
    let subject = Subject {
        serial: id,
        ..Subject::LOCAL
    };
    let files = ca.issue(folder, &format!("m{id}"), subject);
    let mut config = Config::default();
    config.listeners.listen_peer_urls = vec![Url::parse("https://127.0.0.1:1").unwrap()];
    config.peer_transport_security = TransportSecurity {
        cert_file: files.certificate,
        key_file: files.key,
        ..security
    };
    MemberBuilder {
        scheme: "https",
        credentials: Credentials::for_peers(&config).unwrap(),
        ..MemberBuilder::new(local(id))
    }
}

#[test]
fn a_new_crl_ends_the_links_that_were_dialed_to_the_revoked_peer() {
    on_reactor(|| async {
        let temporary = tempfile::tempdir().unwrap();
        let (folder, ca) = (temporary.path(), CertificateAuthority::new("ours"));
        let trusted_ca = ca.write(folder);
        let security = TransportSecurity {
            trusted_ca_file: trusted_ca.clone(),
            revocation_list_file: ca.revoke(folder, &[]),
            ..TransportSecurity::default()
        };
        let one = secured_with(folder, 1, &ca, security).start();
        let [valid, revoked] = [2, 3].map(|id| secured(folder, id, &ca, &trusted_ca).start());
        (one.links).set_peers(vec![revoked.address.clone(), valid.address.clone()]);
        for peer in [&revoked, &valid] {
            peer.links.set_peers(vec![one.address.clone()]);
            until_connected(&one, peer).await;
        }

        ca.revoke(folder, &[3]);
        let is_connected = |lane| one.links.outgoing(3, lane).unwrap().is_connected();
        until(|| !Lane::ALL.into_iter().any(is_connected)).await;

        // New connections are refused too.
        let client = PeerClient {
            timeout: Duration::from_secs(60),
            credentials: Arc::clone(&one.links.options.credentials),
        };
        let url = revoked.address.urls[0].clone();
        let request = std::thread::spawn(move || client.get(&url, "/members"));
        until(|| request.is_finished()).await;
        let error = request.join().unwrap().unwrap_err().to_string();
        assert!(error.contains("revoked"), "{error}");

        assert_messages_arrive(&one, &valid).await;
    });
}

#[test]
fn tls_links_carry_messages_and_reject_an_untrusted_ca() {
    on_reactor(|| async {
        let folder = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::new("ours");
        let trusted_ca = ca.write(folder.path());
        let one = secured(folder.path(), 1, &ca, &trusted_ca).start();
        let two = secured(folder.path(), 2, &ca, &trusted_ca).start();
        let untrusted_ca = CertificateAuthority::new("theirs");
        let three = secured(folder.path(), 3, &untrusted_ca, &trusted_ca).start();
        let all: Vec<PeerAddress> = [&one, &two, &three]
            .map(|member| member.address.clone())
            .into();
        for member in [&one, &two, &three] {
            member.links.set_peers(all.clone());
        }
        // A member that dials a TLS peer in plaintext.
        let plain = start_member(local(2));
        let mut bare = one.address.clone();
        let url = bare.urls[0].to_string().replace("https", "http");
        bare.urls = vec![Url::parse(&url).unwrap()];
        plain.links.set_peers(vec![bare]);
        until_connected(&one, &two).await;
        assert_messages_arrive(&one, &two).await;
        for member in [&one, &two] {
            assert_eq!(member.activity.active_since(3), None);
        }
        for member in [&three, &plain] {
            assert_eq!(member.activity.active_since(1), None);
        }
    });
}

#[test]
fn a_second_process_of_a_member_is_refused_while_the_first_lives() {
    on_reactor(|| async {
        let here = start_member(local(1));
        let first = start_member(local(2));
        here.links.set_peers(vec![first.address.clone()]);
        first.links.set_peers(vec![here.address.clone()]);
        until(|| first.activity.active_since(1).is_some()).await;
        let second = start_member(Local {
            process: 5,
            ..local(2)
        });
        second.links.set_peers(vec![here.address.clone()]);
        reactor::sleep(Duration::from_millis(500)).await;
        assert_eq!(second.activity.active_since(1), None);
        first.end();
        until(|| second.activity.active_since(1).is_some()).await;
    });
}
