//! TLS between members, with certificates from a CA, self-signed certificates and invalid certificates.

use std::io::Read as _;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reeve_api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberPromoteRequest, MemberPromoteResponse,
    cluster_methods,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tempfile::TempDir;

use crate::bad_input::{LeaderView, assert_logs};
use crate::history::{Workload, assert_consistent};
use crate::members::{Cluster, Plan, name};
use reeve_testing::cluster::membership;
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::server::Launch;
use reeve_testing::{notice, ports, run, scheduler, wait};

use reeve_testing::certificates::{CertificateAuthority, Files, Subject};

const CLIENTS: usize = 6;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A CA and a directory for the certificates that it issues.
struct Pki {
    folder: TempDir,
    ca: CertificateAuthority,
    trusted: PathBuf,
}

impl Pki {
    fn new() -> Pki {
        let folder =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
        let ca = CertificateAuthority::new("ours");
        let trusted = ca.write(folder.path());
        Pki {
            folder,
            ca,
            trusted,
        }
    }

    /// Issues a certificate for a member and returns its TLS flags.
    fn arguments(&self, member: usize) -> Vec<String> {
        let files = self
            .ca
            .issue(self.folder.path(), &name(member), Subject::LOCAL);
        self.with_trusted_ca(certificate_flags(&files))
    }

    /// Like `arguments`, but with separate server and client certificates.
    fn with_separate_client_certificate(&self, member: usize) -> Vec<String> {
        let issue = |file: &str, client_auth| {
            let subject = Subject {
                client_auth,
                ..Subject::LOCAL
            };
            let file = format!("{}-{file}", name(member));
            self.ca.issue(self.folder.path(), &file, subject)
        };
        let mut arguments = certificate_flags(&issue("listening", false));
        let Files { certificate, key } = issue("dialling", true);
        arguments.push(format!("--peer-client-cert-file={}", certificate.display()));
        arguments.push(format!("--peer-client-key-file={}", key.display()));
        self.with_trusted_ca(arguments)
    }

    /// Appends the flags that trust only this CA.
    fn with_trusted_ca(&self, mut arguments: Vec<String>) -> Vec<String> {
        arguments.push(format!("--peer-trusted-ca-file={}", self.trusted.display()));
        arguments.push("--peer-client-cert-auth".to_string());
        arguments
    }
}

/// The flags that select this peer certificate.
fn certificate_flags(files: &Files) -> Vec<String> {
    vec![
        format!("--peer-cert-file={}", files.certificate.display()),
        format!("--peer-key-file={}", files.key.display()),
    ]
}

fn url(port: u16) -> String {
    format!("https://127.0.0.1:{port}")
}

/// Configures a member of the TLS cluster with these peer ports.
fn tls_launch(launch: Launch, member: usize, ports: &[u16], arguments: Vec<String>) -> Launch {
    let peer_urls = Vec::from_iter(ports.iter().copied().map(url));
    let launch = launch
        .peer_port(ports[member])
        .membership(membership(member, &peer_urls, name))
        .argument(format!("--listen-peer-urls={}", url(ports[member])));
    let add_argument = |launch: Launch, argument: String| launch.argument(argument);
    arguments.into_iter().fold(launch, add_argument)
}

/// Starts three members, and returns the cluster and its peer ports.
fn start(arguments: impl Fn(usize) -> Vec<String>) -> (Cluster, Vec<u16>) {
    let mut plan = Plan::new(3).stable_leader();
    plan.through_network = false;
    let ports: Vec<u16> = plan.ports.iter().map(|(_, peer)| *peer).collect();
    let cluster =
        plan.start_with(|member, launch| tls_launch(launch, member, &ports, arguments(member)));
    (cluster, ports)
}

fn assert_puts(cluster: &Cluster, member: usize) {
    run(async {
        let mut client = Client::connect(&cluster.members[member].endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
    });
}

/// Kills and restarts the leader under client load.
fn assert_survives_a_kill(test: &str, cluster: &mut Cluster) {
    let mut random = Random::with_logged_seed(test);
    let workload = Workload::start(cluster.endpoints(), CLIENTS, &mut random);
    assert!(workload.await_writes(20, WAIT_TIMEOUT), "timed out");
    let leader = cluster.leader();
    cluster.kill(leader);
    assert!(workload.await_writes(20, WAIT_TIMEOUT), "timed out");
    cluster.restart(leader);
    assert!(workload.await_writes(20, WAIT_TIMEOUT), "timed out");
    assert_consistent(test, &workload.finish(), cluster);
}

#[test]
fn members_with_certificates_from_one_ca() {
    let _permit = scheduler::shared();
    let test = "members_with_certificates_from_one_ca";
    let pki = Pki::new();
    let (mut cluster, mut ports) = start(|member| {
        // Every quorum includes one of the first two members.
        let mut arguments = match member {
            0 | 1 => pki.with_separate_client_certificate(member),
            _ => pki.arguments(member),
        };
        // Allow adding a member right after another was killed.
        arguments.push("--strict-reconfig-check=false".to_string());
        arguments
    });
    assert_survives_a_kill(test, &mut cluster);
    // A new member fetches the member list over TLS. It is promoted through a follower, which has to contact the leader.
    ports.push(ports::free());
    let follower = cluster.follower();
    let endpoint = cluster.members[follower].endpoint();
    let learner = run(async {
        let mut client = Client::connect(&endpoint).await;
        let request = MemberAddRequest {
            peer_ur_ls: vec![url(ports[3])],
            is_learner: true,
        };
        let added: MemberAddResponse = client
            .call(cluster_methods::MEMBER_ADD, &request)
            .await
            .expect("member add failed");
        added.member.expect("no member in the response").id
    });
    // The new member exits if it fetches the member list from a member that has not applied the change.
    cluster.await_caught_up();
    let launch = tls_launch(Launch::under_test(), 3, &ports, pki.arguments(3));
    let launch = launch.argument("--initial-cluster-state=existing");
    cluster.members.push(launch.spawn());
    // A learner becomes ready only after it has heard from the leader.
    assert!(
        cluster.members[3].wait_until_ready(),
        "timed out: {}",
        cluster.printed()
    );
    let promoted: MemberPromoteResponse = wait::until_ok(WAIT_TIMEOUT, || {
        run(async {
            let mut client = Client::connect(&endpoint).await;
            let request = MemberPromoteRequest { id: learner };
            client.call(cluster_methods::MEMBER_PROMOTE, &request).await
        })
    });
    assert!(promoted.members.iter().all(|member| !member.is_learner));
    // The new member rejects requests as a learner until it has applied its promotion.
    cluster.await_caught_up();
    assert_puts(&cluster, 3);
}

#[test]
fn members_with_auto_tls() {
    let _permit = scheduler::shared();
    let test = "members_with_auto_tls";
    let (mut cluster, _) = start(|_| vec!["--peer-auto-tls".to_string()]);
    assert_survives_a_kill(test, &mut cluster);
    for member in &cluster.members {
        let generated = member.data_dir().join("fixtures/peer/cert.pem");
        assert!(generated.is_file(), "{}", generated.display());
    }
}

/// Repeats TLS handshakes without a client certificate until `stop` is set. Returns the number of handshakes.
fn repeat_handshakes(port: u16, trusted: &[u8], stop: &AtomicBool) -> u64 {
    let mut authorities = rustls::RootCertStore::empty();
    let certificate = CertificateDer::from_pem_slice(trusted).expect("invalid PEM");
    authorities.add(certificate).expect("invalid CA");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("unsupported TLS version")
        .with_root_certificates(authorities)
        .with_no_client_auth();
    let config = Arc::new(config);
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else {
            continue;
        };
        let name = ServerName::try_from("127.0.0.1").expect("invalid name");
        let session = rustls::ClientConnection::new(Arc::clone(&config), name);
        let mut session = session.expect("TLS setup failed");
        let _ = stream.set_read_timeout(Some(Duration::from_secs(5)));
        let mut encrypted = rustls::Stream::new(&mut session, &mut stream);
        let refused = encrypted.read(&mut [0; 100]).is_err();
        assert!(refused, "a peer without a certificate must be rejected");
        count += 1;
    }
    count
}

#[test]
fn repeated_handshakes_do_not_disturb_the_cluster() {
    let _permit = scheduler::exclusive();
    let test = "repeated_handshakes_do_not_disturb_the_cluster";
    let pki = Pki::new();
    let (mut cluster, ports) = start(|member| pki.arguments(member));
    cluster.leader();
    let mut random = Random::with_logged_seed(test);
    let workload = Workload::start(cluster.endpoints(), CLIENTS, &mut random);
    assert!(workload.await_writes(20, WAIT_TIMEOUT), "timed out");
    let before = LeaderView::of(&cluster, &[0, 1, 2]);
    let stop = AtomicBool::new(false);
    let trusted = pki.ca.pem.as_bytes();
    let count: u64 = std::thread::scope(|scope| {
        let stop = &stop;
        let handshakers: Vec<_> = ports
            .iter()
            .map(|port| scope.spawn(move || repeat_handshakes(*port, trusted, stop)))
            .collect();
        std::thread::sleep(Duration::from_secs(1));
        let has_writes = workload.await_writes(20, WAIT_TIMEOUT);
        stop.store(true, Ordering::Relaxed);
        assert!(has_writes, "timed out: no writes during the handshakes");
        let counts = handshakers.into_iter().map(|thread| thread.join());
        counts.map(|count| count.expect("the task panicked")).sum()
    });
    notice(&format!("{test}: {count} handshakes were refused"));
    assert!(count > 0);
    assert_eq!(LeaderView::of(&cluster, &[0, 1, 2]), before);
    assert_consistent(test, &workload.finish(), &cluster);
}

/// Restarts the third member with extra arguments. Checks that both sides log why the connection fails, and that the other members
/// are unaffected.
fn assert_refused(
    cluster: &mut Cluster,
    arguments: Vec<String>,
    own_message: &[&str],
    peer_message: &[&str],
) {
    cluster.kill(2);
    cluster.leader_other_than(Some(2));
    let before = LeaderView::of(cluster, &[0, 1]);
    let launch = cluster.members[2].launch();
    let add_argument = |launch: Launch, argument: String| launch.argument(argument);
    cluster.members[2] = arguments.into_iter().fold(launch, add_argument).spawn();
    for text in own_message {
        assert_logs(&cluster.members[2], &[text]);
    }
    for other in [0, 1] {
        for text in peer_message {
            assert_logs(&cluster.members[other], &[text]);
        }
    }
    assert_puts(cluster, 0);
    assert_eq!(LeaderView::of(cluster, &[0, 1]), before);
}

#[test]
fn a_certificate_from_another_ca() {
    let _permit = scheduler::shared();
    let pki = Pki::new();
    let (mut cluster, _) = start(|member| pki.arguments(member));
    let other_ca = CertificateAuthority::new("theirs");
    let files = other_ca.issue(pki.folder.path(), "stranger", Subject::LOCAL);
    assert_refused(
        &mut cluster,
        certificate_flags(&files),
        &["remote error: tls: unknown certificate authority"],
        &[
            "certificate signed by unknown authority",
            "rejected connection on peer endpoint",
        ],
    );
    // New files take effect without a restart.
    pki.ca.issue(pki.folder.path(), "stranger", Subject::LOCAL);
    assert!(
        cluster.members[2].wait_until_ready(),
        "timed out: {}",
        cluster.printed()
    );
    assert_puts(&cluster, 2);
}

#[test]
fn a_certificate_with_another_name() {
    let _permit = scheduler::shared();
    let pki = Pki::new();
    let (mut cluster, _) = start(|member| {
        let mut arguments = pki.arguments(member);
        arguments.push("--peer-cert-allowed-cn=member".to_string());
        arguments
    });
    let subject = Subject {
        name: "nobody",
        ..Subject::LOCAL
    };
    let files = pki.ca.issue(pki.folder.path(), "nobody", subject);
    assert_refused(
        &mut cluster,
        certificate_flags(&files),
        &["remote error: tls: bad certificate"],
        &["client certificate authentication failed"],
    );
}

/// Unlike etcd, Reeve tells a peer why it is rejected if its certificate does not match its source address.
#[test]
fn a_certificate_for_another_address() {
    let _permit = scheduler::shared();
    let test = "a_certificate_for_another_address";
    if !reeve_testing::programs::only_for_reeve(test) {
        return;
    }
    let pki = Pki::new();
    let (mut cluster, _) = start(|member| pki.arguments(member));
    let subject = Subject {
        hosts: &["10.1.2.3"],
        ..Subject::LOCAL
    };
    let files = pki.ca.issue(pki.folder.path(), "elsewhere", subject);
    let text = "x509: certificate is valid for 10.1.2.3, not 127.0.0.1";
    assert_refused(&mut cluster, certificate_flags(&files), &[text], &[text]);
}

#[test]
fn a_member_without_tls() {
    let _permit = scheduler::shared();
    let test = "a_member_without_tls";
    if !reeve_testing::programs::only_for_reeve(test) {
        return;
    }
    let pki = Pki::new();
    let (mut cluster, ports) = start(|member| pki.arguments(member));
    let plain = ports
        .iter()
        .enumerate()
        .map(|(member, port)| format!("{}=http://127.0.0.1:{port}", name(member)))
        .collect::<Vec<_>>();
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    assert_refused(
        &mut cluster,
        vec![
            format!("--listen-peer-urls=http://127.0.0.1:{}", ports[2]),
            format!(
                "--initial-advertise-peer-urls=http://127.0.0.1:{}",
                ports[2]
            ),
            "--peer-client-cert-auth=false".to_owned(),
            format!("--initial-cluster={}", plain.join(",")),
            format!("--data-dir={}", folder.path().join("data").display()),
        ],
        &[
            "it accepts only TLS, so its peer URL must start with https",
            "the client uses TLS, but this port does not",
        ],
        &["first record does not look like a TLS handshake"],
    );
}
