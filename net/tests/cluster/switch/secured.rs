//! An etcd cluster with client and peer certificates, and with authentication enabled.

use std::path::PathBuf;

use reeve_client::Connection;
use tempfile::TempDir;

use super::ctl;
use crate::members::{Cluster, Plan, name};
use reeve_testing::certificates::{CertificateAuthority, Files, Subject};
use reeve_testing::ports;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Membership, Server};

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
        let plan = Plan::new(size).program(oracle.etcd()).without_proxies();
        let ports = plan.ports.clone();
        let url = |port: u16| format!("https://127.0.0.1:{port}");
        let peer = |member| format!("{}={}", name(member), url(ports[member].1));
        let peers: Vec<String> = (0..size).map(peer).collect();
        let cluster = plan.start_with(|member, launch| {
            let files = issue(&self.authority, &self.folder, &name(member));
            let (client, peer) = ports[member];
            let mut launch = launch.membership(Membership {
                name: name(member),
                peer_url: url(peer),
                initial_cluster: peers.join(","),
            });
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
        });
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
