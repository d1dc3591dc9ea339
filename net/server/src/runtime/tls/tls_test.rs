//! TLS connections between two members, with many kinds of certificates.

use super::test_certificates::{CertificateAuthority, Files, Subject};
use super::{Credentials, check_origin};
use crate::config::{Config, TransportSecurity, Url};
use crate::runtime::reactor::{self, NameResolver};
use crate::runtime::transport::{Socket, Stream, TlsStream, TransportStream};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::io::IoSlice;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The size of the echoed payload. It exceeds the TLS and socket buffers.
const BYTES: usize = 3 << 20;

fn config(security: TransportSecurity) -> Config {
    let mut config = Config::default();
    config.peer_transport_security = security;
    config.listeners.listen_peer_urls = vec![Url::parse("https://127.0.0.1:1").unwrap()];
    config
}

fn credentials(security: TransportSecurity) -> Arc<Credentials> {
    Credentials::for_peers(&config(security)).unwrap()
}

/// The settings of a member that presents this certificate and trusts this CA.
fn security(files: &Files, ca: &Path) -> TransportSecurity {
    TransportSecurity {
        cert_file: files.certificate.clone(),
        key_file: files.key.clone(),
        trusted_ca_file: ca.to_owned(),
        ..TransportSecurity::default()
    }
}

fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (far, _) = listener.accept().unwrap();
    near.set_nonblocking(true).unwrap();
    far.set_nonblocking(true).unwrap();
    (near, far)
}

fn socket(stream: TcpStream) -> Rc<Socket> {
    Rc::new(Socket::new(Stream::Tcp(stream)))
}

/// Connects two members and echoes a payload. Returns the result of the listening member, then that of the dialing member. `host`
/// is the host name that is dialed.
fn exchange(
    listening: &Arc<Credentials>,
    dialling: &Arc<Credentials>,
    host: &str,
) -> (Result<(), String>, Result<(), String>) {
    let (listening, dialling) = (Arc::clone(listening), Arc::clone(dialling));
    let url = Url::parse(&format!("https://{host}:1")).unwrap();
    reactor::run_on_thread(move || async move {
        let (near, far) = sockets();
        let served = serve(socket(far), &listening);
        let dialled = dial(socket(near), &dialling, &url);
        let both = futures_lite::future::zip(served, dialled);
        let late = async {
            reactor::sleep(Duration::from_secs(60)).await;
            panic!("timed out");
        };
        futures_lite::future::or(both, late).await
    })
}

async fn serve(socket: Rc<Socket>, credentials: &Credentials) -> Result<(), String> {
    let stream = TlsStream::accepted(socket, credentials.server_session()?);
    if let Err(error) = stream.handshake().await {
        stream.linger().await;
        return Err(error.to_string());
    }
    let stream = TransportStream::encrypted(stream);
    let (mut received, mut piece) = (Vec::new(), vec![0; 50_000]);
    while received.len() < BYTES {
        let count = stream
            .read(&mut piece)
            .await
            .map_err(|error| error.to_string())?;
        if count == 0 {
            return Err("the dialer disconnected".to_owned());
        }
        received.extend_from_slice(&piece[..count]);
    }
    stream
        .write_all(&received)
        .await
        .map_err(|error| error.to_string())?;
    stream.close();
    Ok(())
}

async fn dial(socket: Rc<Socket>, credentials: &Credentials, url: &Url) -> Result<(), String> {
    let stream = TlsStream::connected(socket, credentials.client_session(url)?);
    if let Err(error) = stream.handshake().await {
        stream.close();
        return Err(error.to_string());
    }
    let stream = TransportStream::encrypted(stream);
    let payload: Vec<u8> = (0..BYTES)
        .map(|number| ((number * 31) >> 3) as u8)
        .collect();
    // Ignore write errors: if the server rejects the client certificate, its alert arrives after the handshake, and the read below
    // reports it.
    let _ = stream.write_all(&payload).await;
    let (mut received, mut piece) = (Vec::new(), vec![0; 70_000]);
    loop {
        let count = stream
            .read(&mut piece)
            .await
            .map_err(|error| error.to_string())?;
        if count == 0 {
            break;
        }
        received.extend_from_slice(&piece[..count]);
    }
    assert_eq!(received.len(), payload.len());
    assert!(received == payload, "the echo differs from what was sent");
    Ok(())
}

fn assert_error(outcome: &Result<(), String>, words: &str) {
    let text = outcome.as_ref().expect_err(words);
    assert!(text.contains(words), "{text:?} does not contain {words:?}");
}

struct Fixture {
    folder: tempfile::TempDir,
    ca: CertificateAuthority,
    /// A member whose certificate all others trust.
    member: TransportSecurity,
}

impl Fixture {
    fn new() -> Fixture {
        let folder = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::new("an authority");
        let ca_file = ca.write(folder.path());
        let files = ca.issue(folder.path(), "member", Subject::LOCAL);
        Fixture {
            member: security(&files, &ca_file),
            folder,
            ca,
        }
    }

    /// Another member with a certificate from the same CA.
    fn with(&self, subject: Subject<'_>) -> TransportSecurity {
        let files = self.ca.issue(self.folder.path(), "other", subject);
        security(&files, &self.member.trusted_ca_file)
    }

    /// Connects to the fixture's member from a second member with the settings `other`.
    fn connect_from(&self, other: TransportSecurity) -> (Result<(), String>, Result<(), String>) {
        let member = credentials(self.member.clone());
        exchange(&member, &credentials(other), "127.0.0.1")
    }
}

const LOCAL: Subject<'static> = Subject::LOCAL;

#[test]
fn members_with_the_same_ca_connect() {
    let fixture = Fixture::new();
    let other = fixture.with(LOCAL);
    assert_eq!(fixture.connect_from(other.clone()), (Ok(()), Ok(())));
    for (oldest, newest) in [("TLS1.2", "TLS1.2"), ("TLS1.3", "")] {
        let mut limited = config(fixture.member.clone());
        limited.security.tls_min_version = oldest.to_owned();
        limited.security.tls_max_version = newest.to_owned();
        let limited = Credentials::for_peers(&limited).unwrap();
        let other = credentials(other.clone());
        assert_eq!(exchange(&limited, &other, "127.0.0.1"), (Ok(()), Ok(())));
    }
}

#[test]
fn an_unknown_ca_is_rejected_by_both_sides() {
    let fixture = Fixture::new();
    let elsewhere = tempfile::tempdir().unwrap();
    let unknown_peer = CertificateAuthority::new("another authority");
    let files = unknown_peer.issue(elsewhere.path(), "stranger", LOCAL);
    // The other side trusts the member, so the member is the one that rejects.
    let trusting = security(&files, &fixture.member.trusted_ca_file);
    let (member, unknown_peer_result) = fixture.connect_from(trusting);
    assert_error(&member, "x509: certificate signed by unknown authority");
    assert_error(
        &unknown_peer_result,
        "remote error: tls: unknown certificate authority",
    );
    let distrusting = security(&files, &unknown_peer.write(elsewhere.path()));
    let (member, unknown_peer_result) = fixture.connect_from(distrusting);
    assert_error(&member, "remote error: tls: unknown certificate authority");
    assert_error(
        &unknown_peer_result,
        "x509: certificate signed by unknown authority",
    );
}

#[test]
fn an_unexpired_client_certificate_is_required() {
    let fixture = Fixture::new();
    let bare = TransportSecurity {
        trusted_ca_file: fixture.member.trusted_ca_file.clone(),
        ..TransportSecurity::default()
    };
    let mut plaintext = Config::default();
    plaintext.peer_transport_security = bare;
    let bare = Credentials::for_peers(&plaintext).unwrap();
    let member = credentials(fixture.member.clone());
    let (outcome, other) = exchange(&member, &bare, "127.0.0.1");
    assert_error(&outcome, "tls: client didn't provide a certificate");
    assert_error(&other, "remote error: tls: certificate required");
    let (outcome, other) = fixture.connect_from(fixture.with(Subject { days: -1, ..LOCAL }));
    assert_error(
        &outcome,
        "x509: certificate has expired or is not yet valid",
    );
    assert_error(&other, "remote error: tls: expired certificate");
}

#[test]
fn the_host_that_is_dialled_must_be_in_the_certificate() {
    let fixture = Fixture::new();
    let member = credentials(fixture.member.clone());
    let other = credentials(fixture.with(LOCAL));
    let (outcome, other) = exchange(&member, &other, "127.0.0.2");
    assert_error(&outcome, "remote error: tls: bad certificate");
    assert_error(
        &other,
        "x509: certificate is valid for 127.0.0.1, not 127.0.0.2",
    );
}

#[test]
fn only_allowed_names_are_accepted() {
    let mut fixture = Fixture::new();
    fixture.member.allowed_names = vec!["other".to_owned(), "member".to_owned()];
    let good = fixture.with(Subject {
        name: "other",
        ..LOCAL
    });
    assert_eq!(fixture.connect_from(good), (Ok(()), Ok(())));
    let bad = fixture.with(Subject {
        name: "nobody",
        ..LOCAL
    });
    let (outcome, other) = fixture.connect_from(bad);
    assert_error(
        &outcome,
        "client certificate authentication failed: the common name \"nobody\"",
    );
    assert_error(&other, "remote error: tls: bad certificate");
    // The dialing side has its own allow list.
    let strict = TransportSecurity {
        allowed_names: vec!["somebody".to_owned()],
        ..fixture.with(Subject {
            name: "other",
            ..LOCAL
        })
    };
    let (_, other) = fixture.connect_from(strict);
    assert_error(
        &other,
        "client certificate authentication failed: the common name \"member\"",
    );
    fixture.member.allowed_names.clear();
    fixture.member.allowed_hostnames = vec!["a.example".to_owned()];
    let hosts = ["127.0.0.1", "a.example"];
    let good = fixture.with(Subject {
        hosts: &hosts,
        ..LOCAL
    });
    assert_eq!(fixture.connect_from(good), (Ok(()), Ok(())));
    let (outcome, _) = fixture.connect_from(fixture.with(LOCAL));
    assert_error(
        &outcome,
        "valid for none of --peer-cert-allowed-hostname (a.example)",
    );
}

#[test]
fn the_last_of_several_common_names_is_used() {
    let mut fixture = Fixture::new();
    fixture.member.allowed_names = vec!["member".to_owned()];
    let two = |earlier_name, name| Subject {
        name,
        earlier_name: Some(earlier_name),
        ..LOCAL
    };
    let good = fixture.with(two("nobody", "member"));
    assert_eq!(fixture.connect_from(good), (Ok(()), Ok(())));
    let (outcome, _) = fixture.connect_from(fixture.with(two("member", "nobody")));
    assert_error(&outcome, "the common name \"nobody\"");
}

#[test]
fn revoked_certificates_are_refused() {
    let mut fixture = Fixture::new();
    let list = fixture.ca.revoke(fixture.folder.path(), &[0x1234, 99]);
    fixture.member.revocation_list_file = list;
    assert_eq!(fixture.connect_from(fixture.with(LOCAL)), (Ok(()), Ok(())));
    let revoked = fixture.with(Subject {
        serial: 0x1234,
        ..LOCAL
    });
    let (outcome, other) = fixture.connect_from(revoked);
    assert_error(&outcome, "transport: certificate serial 1234 revoked");
    assert_error(&other, "remote error: tls: revoked certificate");
}

#[test]
fn a_malformed_certificate_is_rejected_even_if_the_chain_does_not_need_it() {
    let fixture = Fixture::new();
    let other = fixture.with(LOCAL);
    let mut chain = std::fs::read_to_string(&other.cert_file).unwrap();
    chain += "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    std::fs::write(&other.cert_file, chain).unwrap();
    let (outcome, _) = fixture.connect_from(other);
    assert_error(&outcome, "x509: malformed certificate");
}

#[test]
fn one_certificate_may_be_both_ca_and_leaf() {
    let folder = tempfile::tempdir().unwrap();
    let ca = CertificateAuthority::new("both");
    let files = ca.write_as_leaf(folder.path());
    let security = security(&files, &files.certificate);
    let (one, two) = (credentials(security.clone()), credentials(security));
    assert_eq!(exchange(&one, &two, "127.0.0.1"), (Ok(()), Ok(())));
    let (_, other) = exchange(&one, &two, "127.0.0.2");
    assert_error(
        &other,
        "x509: certificate is valid for 127.0.0.1, not 127.0.0.2",
    );
    // A different CA certificate is rejected like any other unknown one.
    let elsewhere = tempfile::tempdir().unwrap();
    let unknown_peer = CertificateAuthority::new("both").write_as_leaf(elsewhere.path());
    let unknown_peer = TransportSecurity {
        trusted_ca_file: files.certificate.clone(),
        ..super::tls_test::security(&unknown_peer, &unknown_peer.certificate)
    };
    let (outcome, _) = exchange(&one, &credentials(unknown_peer), "127.0.0.1");
    assert!(outcome.is_err());
}

#[test]
fn a_trusted_leaf_cannot_sign_other_certificates() {
    let mut fixture = Fixture::new();
    let own = Files {
        certificate: fixture.member.cert_file.clone(),
        key: fixture.member.key_file.clone(),
    };
    let member = CertificateAuthority::from_certificate("member", &own);
    let elsewhere = tempfile::tempdir().unwrap();
    let files = member.issue(elsewhere.path(), "stranger", LOCAL);
    let unknown_peer = credentials(security(&files, &fixture.member.trusted_ca_file));
    // The member's own certificate was added to the CA file.
    let trusted = elsewhere.path().join("trusted.pem");
    std::fs::write(&trusted, fixture.ca.pem.clone() + &member.pem).unwrap();
    fixture.member.trusted_ca_file = trusted;
    let member = credentials(fixture.member.clone());
    let why = "parent certificate cannot sign this kind of certificate";
    let (outcome, other) = exchange(&member, &unknown_peer, "127.0.0.1");
    assert_error(&outcome, why);
    assert_error(&other, "remote error: tls: unknown certificate authority");
    let (_, outcome) = exchange(&unknown_peer, &member, "127.0.0.1");
    assert_error(&outcome, why);
    // The leaf certificate in the CA file is itself still accepted, even if its issuer is unknown.
    let alone = credentials(security(&own, &own.certificate));
    assert_eq!(exchange(&alone, &alone, "127.0.0.1"), (Ok(()), Ok(())));
}

#[test]
fn new_files_take_effect_without_a_restart() {
    let fixture = Fixture::new();
    let member = credentials(fixture.member.clone());
    let other = credentials(fixture.with(LOCAL));
    assert_eq!(exchange(&member, &other, "127.0.0.1"), (Ok(()), Ok(())));
    fixture.with(Subject { days: -1, ..LOCAL });
    let (outcome, _) = exchange(&member, &other, "127.0.0.1");
    assert_error(&outcome, "has expired");
    std::fs::write(&fixture.member.cert_file, "nothing").unwrap();
    let (outcome, _) = exchange(&member, &other, "127.0.0.1");
    // The member still presents its previous certificate.
    assert_error(&outcome, "has expired");
    fixture.with(LOCAL);
    assert_eq!(exchange(&member, &other, "127.0.0.1"), (Ok(()), Ok(())));
}

#[test]
fn members_with_auto_tls_connect() {
    let with_auto_tls = || {
        let folder = tempfile::tempdir().unwrap();
        let security = TransportSecurity {
            auto_tls: true,
            ..TransportSecurity::default()
        };
        let mut config = config(security);
        config.member.data_dir = folder.path().to_owned();
        (Credentials::for_peers(&config).unwrap(), folder)
    };
    let ((one, _one), (two, _two)) = (with_auto_tls(), with_auto_tls());
    assert_eq!(exchange(&one, &two, "localhost"), (Ok(()), Ok(())));
}

/// An established connection between two members: the accepting side, then the dialing side.
async fn connected(fixture: &Fixture) -> (TlsStream, TlsStream) {
    let credentials = credentials(fixture.member.clone());
    let url = Url::parse("https://127.0.0.1:1").unwrap();
    let (near, far) = sockets();
    let far = TlsStream::accepted(socket(far), credentials.server_session().unwrap());
    let near = TlsStream::connected(socket(near), credentials.client_session(&url).unwrap());
    let (one, other) = futures_lite::future::zip(far.handshake(), near.handshake()).await;
    one.unwrap();
    other.unwrap();
    (far, near)
}

#[test]
fn a_short_read_leaves_no_data_buffered() {
    const RECORD: usize = 3000;
    reactor::run_on_thread(|| async {
        let fixture = Fixture::new();
        for (records, capacity) in [(2, 64 << 10), (15, 64 << 10), (15, 20_000)] {
            let (far, near) = connected(&fixture).await;
            for number in 0..records {
                let record = [number as u8; RECORD];
                let written = near.try_write_pieces(&[IoSlice::new(&record)]).unwrap();
                assert_eq!(written, RECORD);
                near.try_flush().unwrap();
            }
            far.readable().await.unwrap();
            reactor::sleep(Duration::from_millis(50)).await;
            // Read like the server does: continue after a read that fills the buffer, and stop after a short read.
            let (mut received, mut piece) = (Vec::new(), vec![0; capacity]);
            loop {
                let count = far.try_read(&mut piece).unwrap();
                received.extend_from_slice(&piece[..count]);
                if count < piece.len() {
                    break;
                }
            }
            assert_eq!(
                received.len(),
                records * RECORD,
                "{records} records, {capacity} bytes of capacity"
            );
            let mut pieces = received.chunks(RECORD).enumerate();
            assert!(pieces.all(|(number, record)| record == [number as u8; RECORD]));
            let nothing = far.try_read(&mut piece).map_err(|error| error.kind());
            assert_eq!(nothing, Err(std::io::ErrorKind::WouldBlock));
            near.close();
            far.readable().await.unwrap();
            assert_eq!(far.try_read(&mut piece).unwrap(), 0);
        }
    });
}

#[test]
fn input_that_is_not_tls_is_rejected() {
    let fixture = Fixture::new();
    let member = credentials(fixture.member.clone());
    reactor::run_on_thread(move || async move {
        let (near, far) = sockets();
        let plain = TransportStream::plain(socket(near));
        plain.write_all(reeve_peer::MAGIC).await.unwrap();
        plain.write_all(&[0xff; 64]).await.unwrap();
        let outcome = TlsStream::accepted(socket(far), member.server_session().unwrap())
            .handshake()
            .await;
        let outcome = outcome.map_err(|error| error.to_string());
        assert_error(
            &outcome,
            "tls: first record does not look like a TLS handshake",
        );
        let (near, far) = sockets();
        drop(near);
        let outcome = TlsStream::accepted(socket(far), member.server_session().unwrap())
            .handshake()
            .await;
        let outcome = outcome.map_err(|error| error.to_string());
        assert_error(
            &outcome,
            "the peer ended the connection during the TLS handshake",
        );
    });
}

#[test]
fn invalid_settings_are_rejected_at_startup() {
    let fixture = Fixture::new();
    let refused = |change: &dyn Fn(&mut TransportSecurity)| {
        let mut security = fixture.member.clone();
        change(&mut security);
        Credentials::for_peers(&config(security)).unwrap_err()
    };
    let missing = || Path::new("/nonexistent").to_owned();
    let unset = || Path::new("").to_owned();
    type Misconfiguration<'a> = &'a dyn Fn(&mut TransportSecurity);
    let cases: [(Misconfiguration<'_>, &str); 8] = [
        (
            &|security| *security = TransportSecurity::default(),
            "KeyFile and CertFile are not presented",
        ),
        (
            &|security| security.key_file = unset(),
            "KeyFile and CertFile must both be present[key: , cert: ",
        ),
        (
            &|security| security.cert_file = missing(),
            "open /nonexistent: ",
        ),
        (
            &|security| security.trusted_ca_file = missing(),
            "open /nonexistent: ",
        ),
        (
            &|security| security.client_cert_file = missing(),
            "must both be present or both absent",
        ),
        (
            &|security| security.revocation_list_file = security.key_file.clone(),
            "not a valid certificate revocation list",
        ),
        (
            &|security| security.key_file = security.cert_file.clone(),
            "failed to find any PEM private key",
        ),
        (
            &|security| {
                security.allowed_names = vec!["a".to_owned()];
                security.allowed_hostnames = vec!["b".to_owned()];
            },
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], hostnames=[\"b\"])",
        ),
    ];
    for (change, text) in cases {
        let outcome = refused(change);
        assert!(
            outcome.contains(text),
            "{outcome:?} does not contain {text:?}"
        );
    }
    // The key file belongs to another certificate.
    let other = fixture.with(LOCAL);
    let outcome = refused(&|security| security.key_file = other.key_file.clone());
    assert!(
        outcome.contains("private key does not match public key"),
        "{outcome}"
    );
}

/// Checks a certificate with these SANs against a connection from `from`.
fn origin(
    fixture: &Fixture,
    hosts: &[&str],
    from: &str,
    names: &NameResolver,
) -> Result<(), String> {
    let files = fixture
        .ca
        .issue(fixture.folder.path(), "peer", Subject { hosts, ..LOCAL });
    let certificate = CertificateDer::from_pem_file(files.certificate).unwrap();
    futures_lite::future::block_on(check_origin(&certificate, from.parse().unwrap(), names))
}

#[test]
fn a_peer_must_connect_from_an_address_that_its_sans_cover() {
    let fixture = Fixture::new();
    let names = NameResolver::with(|_| Ok(vec![([10, 0, 0, 1], 0).into()]))
        .with_reverse(|_| Ok(vec!["a.client.svc".to_owned(), "a.peers.svc".to_owned()]));
    let check = |hosts: &[&str], from| origin(&fixture, hosts, from, &names);
    assert_eq!(check(&[], "10.0.0.9"), Ok(()));
    for from in ["10.0.0.9", "::ffff:10.0.0.9", "::1"] {
        assert_eq!(check(&["10.0.0.9", "::1"], from), Ok(()));
    }
    assert_eq!(check(&["10.0.0.9", "b.example"], "10.0.0.1"), Ok(()));
    for name in ["*.peers.svc", "*.svc", "a.peers.svc"] {
        assert_eq!(check(&[name], "10.0.0.9"), Ok(()));
    }
    assert_error(
        &check(&["10.0.0.9"], "10.0.0.1"),
        "x509: certificate is valid for 10.0.0.9, not 10.0.0.1",
    );
    for name in ["*.eers.svc", "*.a.peers.svc", "peers.svc"] {
        assert_eq!(
            check(&[name], "10.0.0.9").unwrap_err(),
            format!(
                "tls: \"10.0.0.9\" does not match any of DNSNames [{name:?}] \
                 (reverse lookup found [\"a.client.svc\", \"a.peers.svc\"])"
            )
        );
    }
}

#[test]
fn a_hanging_lookup_does_not_delay_a_match_in_the_other_direction() {
    fn hang<T>() -> T {
        loop {
            std::thread::park();
        }
    }
    let fixture = Fixture::new();
    let forward =
        NameResolver::with(|_| Ok(vec![([10, 0, 0, 1], 0).into()])).with_reverse(|_| hang());
    let reverse = NameResolver::with(|_| hang()).with_reverse(|_| Ok(vec!["a.etcd".to_owned()]));
    for names in [forward, reverse] {
        assert_eq!(
            origin(&fixture, &["etcd", "*.etcd"], "10.0.0.1", &names),
            Ok(())
        );
    }
}
