//! Certificates, and tunnels through which plaintext clients present them.

use std::sync::Arc;

use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::ports;
use reeve_testing::server::Launch;
use reeve_tls::ClientOptions;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

pub(super) struct Pki {
    folder: TempDir,
    ca: CertificateAuthority,
    /// The flags of a listener that requires certificates. Members and the proxy have the same ones.
    pub(super) flags: Vec<String>,
}

impl Pki {
    pub(super) fn new() -> Self {
        let folder = tempfile::tempdir().expect("failed to create a temp dir");
        let ca = CertificateAuthority::new("ours");
        let server = ca.issue(folder.path(), "server", Subject::LOCAL);
        let files = [
            ("cert-file", server.certificate),
            ("key-file", server.key),
            ("trusted-ca-file", ca.write(folder.path())),
            ("client-crl-file", ca.revoke(folder.path(), &[])),
        ];
        let flags = files.map(|(flag, path)| format!("--{flag}={}", path.display()));
        Pki {
            folder,
            ca,
            flags: flags.into(),
        }
    }

    pub(super) fn revoke(&self, serials: &[u64]) {
        self.ca.revoke(self.folder.path(), serials);
    }

    /// Adds a TLS listener on `tls_port` to the member's plaintext one.
    pub(super) fn listening(&self, launch: Launch, tls_port: u16) -> Launch {
        let port = ports::free();
        let urls =
            format!("--listen-client-urls=http://127.0.0.1:{port},https://127.0.0.1:{tls_port}");
        let launch = launch.client_port(port).argument(urls);
        self.flags.iter().fold(launch, Launch::argument)
    }

    /// Returns a plaintext endpoint whose connections reach `tls_port` with a certificate for `name`.
    pub(super) async fn tunnel(&self, tls_port: u16, name: &str, serial: u64) -> String {
        let subject = Subject {
            name,
            serial,
            ..Subject::LOCAL
        };
        let files = self
            .ca
            .issue(self.folder.path(), &format!("{tls_port}-{serial}"), subject);
        let options = ClientOptions {
            identity: Some((files.certificate, files.key)),
            skip_verification: true,
            ..ClientOptions::default()
        };
        let connector =
            TlsConnector::from(Arc::new(options.config(&[]).expect("invalid certificate")));

        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("no free port");
        let endpoint = listener.local_addr().expect("no address").to_string();
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let connector = connector.clone();
                tokio::spawn(async move {
                    let far = TcpStream::connect(("127.0.0.1", tls_port)).await?;
                    near.set_nodelay(true).and(far.set_nodelay(true))?;
                    let name = "127.0.0.1".try_into().expect("invalid name");
                    let mut far = connector.connect(name, far).await?;
                    tokio::io::copy_bidirectional(&mut near, &mut far).await
                });
            }
        });
        endpoint
    }
}
