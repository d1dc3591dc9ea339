//! An etcd cluster with client and peer certificates, and with authentication enabled.

use std::path::PathBuf;
use std::time::Duration;

use reeve_client::Connection;
use tempfile::TempDir;

use super::{READY, ctl};
use crate::members::{Cluster, Plan, name};
use reeve_testing::certificates::{CertificateAuthority, Files, Subject};
use reeve_testing::cluster::membership;
use reeve_testing::ports;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Server};

/// etcd reads its whole database at startup, which can take minutes with a large one.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// kubeadm sets this flag, which makes a starting member hash its whole store.
pub(super) const INITIAL_CHECK: &str = "--feature-gates=InitialCorruptCheck=true";

/// The certificates and metrics ports of a cluster.
pub(super) struct Secured {
    folder: TempDir,
    authority: CertificateAuthority,
    ca: PathBuf,
    /// The client certificate. Its common name is `root`.
    root: Files,
    metrics_ports: Vec<u16>,
}

fn issue(authority: &CertificateAuthority, folder: &TempDir, name: &str) -> Files {
    let subject = Subject {
        name,
        ..Subject::LOCAL
    };
    authority.issue(folder.path(), name, subject)
}

impl Secured {
    pub(super) fn new(size: usize) -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let authority = CertificateAuthority::new("ca");
        Secured {
            ca: authority.write(folder.path()),
            root: issue(&authority, &folder, "root"),
            metrics_ports: (0..size).map(|_| ports::free()).collect(),
            folder,
            authority,
        }
    }

    /// Starts etcd, after `prepare` has adjusted each launch, and adds the user `root` with the password `secret`.
    pub(super) fn start(&self, oracle: &Oracle, prepare: impl Fn(Launch) -> Launch) -> Cluster {
        let size = self.metrics_ports.len();
        let ports = Plan::new(size).ports;
        let url = |port: u16| format!("https://127.0.0.1:{port}");
        let peer_urls = Vec::from_iter(ports.iter().map(|(_, peer)| url(*peer)));
        let launch = |member: usize| {
            let files = issue(&self.authority, &self.folder, &name(member));
            let (client, peer) = ports[member];
            let launch = Launch::program(oracle.etcd()).io_of_member(member);
            let mut launch = launch
                .client_port(client)
                .peer_port(peer)
                .membership(membership(member, &peer_urls, name));
            for side in ["--", "--peer-"] {
                launch = launch
                    .argument(format!("{side}cert-file={}", files.certificate.display()))
                    .argument(format!("{side}key-file={}", files.key.display()))
                    .argument(format!("{side}trusted-ca-file={}", self.ca.display()))
                    .argument(format!("{side}client-cert-auth"));
            }
            let metrics = self.metrics_endpoint(member);
            let launch = launch
                .argument(format!("--listen-peer-urls={}", url(peer)))
                .argument(format!("--listen-client-urls={}", url(client)))
                .argument(format!("--advertise-client-urls={}", url(client)))
                .argument(format!("--listen-metrics-urls=http://{metrics}"))
                .argument("--bcrypt-cost=4");
            prepare(launch)
        };
        let launches: Vec<Launch> = (0..size).map(launch).collect();
        let mut cluster = Cluster::start(oracle.etcd(), Vec::new(), None);
        cluster.members = launches.into_iter().map(Launch::spawn).collect();
        for server in &mut cluster.members {
            let is_ready = |line: &String| line.contains(READY);
            let is_ready = server
                .stderr
                .wait(START_TIMEOUT, |lines| lines.iter().any(is_ready));
            assert!(is_ready, "timed out: {}", server.printed());
        }
        for command in [
            "user add root:secret",
            "user grant-role root root",
            "auth enable",
        ] {
            self.ctl(oracle, &cluster.members[0], command);
        }
        cluster
    }

    pub(super) fn metrics_endpoint(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.metrics_ports[member])
    }

    /// Runs etcdctl as root.
    pub(super) fn ctl(&self, oracle: &Oracle, server: &Server, command: &str) -> String {
        let (
            ca,
            Files {
                certificate, key, ..
            },
        ) = (self.ca.display(), &self.root);
        let (certificate, key) = (certificate.display(), key.display());
        let command = format!("--cacert={ca} --cert={certificate} --key={key} {command}");
        ctl(oracle, server, &command)
    }

    /// The settings of a client that authenticates with root's password.
    pub(super) fn connection(&self) -> Connection {
        Connection {
            is_secure: true,
            cacert: Some(self.ca.clone()),
            identity: Some((self.root.certificate.clone(), self.root.key.clone())),
            login: Some(("root".to_owned(), "secret".to_owned())),
            ..Connection::default()
        }
    }
}
