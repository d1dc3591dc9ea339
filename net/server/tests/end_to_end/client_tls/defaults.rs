//! Certificates that openssl generates by default: X.509 version 1 (`openssl x509 -req`), or with `CA:TRUE` (`openssl req -x509
//! -CA`). Reeve must accept and reject the same ones as etcd.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, SupportedProtocolVersion};

use super::{Fixture, certificate_flags, flag, openssl, put, servers, start};
use reeve_testing::certificates::{CertificateAuthority, Files};
use reeve_testing::programs::Oracle;

/// The revoked serial number.
const REVOKED_SERIAL: u32 = 22;

/// The extensions that `openssl req -x509 -CA` writes into a certificate.
pub const CA_EXTENSIONS: &str = "subjectKeyIdentifier=hash\nbasicConstraints=critical,CA:TRUE\n";

/// The parameters of a certificate that openssl issues.
pub struct CertificateRequest<'a> {
    pub issuer: &'a Files,
    pub days: i32,
    pub serial: u32,
    pub extensions: &'a str,
}

impl CertificateRequest<'_> {
    /// Issues a certificate with a new key and this common name. It has version 1 unless there are extensions.
    pub fn make(&self, folder: &Path, name: &str) -> Files {
        let path_with = |suffix: &str| folder.join(format!("{name}.{suffix}"));
        let files = Files {
            certificate: path_with("pem"),
            key: path_with("key"),
        };
        let (key, request) = (files.key.display(), path_with("csr"));
        let request = request.display();
        let arguments = format!(
            "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {key} -out {request}"
        );
        openssl::run(&arguments).expect("openssl req failed");
        let mut sign_command = format!(
            "x509 -req -in {request} -CA {} -CAkey {} -set_serial {} -days {} -out {}",
            self.issuer.certificate.display(),
            self.issuer.key.display(),
            self.serial,
            self.days,
            files.certificate.display()
        );
        if !self.extensions.is_empty() {
            std::fs::write(path_with("ext"), self.extensions).expect("failed to write the file");
            sign_command += &format!(" -extfile {}", path_with("ext").display());
        }
        openssl::run(&sign_command).expect("openssl x509 failed");
        files
    }
}

pub fn chain(path: &Path) -> Vec<CertificateDer<'static>> {
    let found = CertificateDer::pem_file_iter(path).expect("invalid PEM");
    found
        .map(|item| item.expect("no valid certificate"))
        .collect()
}

/// Whether the endpoint accepts a client with this certificate and key.
pub fn is_accepted(
    endpoint: &str,
    trusted_ca: &CertificateDer<'static>,
    client_cert: &Files,
    version: &'static SupportedProtocolVersion,
) -> bool {
    fetch(endpoint, trusted_ca, client_cert, version).starts_with(b"HTTP/1.1 200")
}

/// Requests `/health` with this certificate. The result is empty if the client is rejected.
pub fn fetch(
    endpoint: &str,
    trusted_ca: &CertificateDer<'static>,
    client_cert: &Files,
    version: &'static SupportedProtocolVersion,
) -> Vec<u8> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(trusted_ca.clone()).expect("invalid CA");
    let key = PrivateKeyDer::from_pem_file(&client_cert.key).expect("invalid PEM");
    let key = provider.key_provider.load_private_key(key);
    let certified = CertifiedKey::new(chain(&client_cert.certificate), key.expect("no valid key"));
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .expect("unsupported TLS version")
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    let name = ServerName::try_from("127.0.0.1").expect("invalid name");
    let mut session = ClientConnection::new(Arc::new(config), name).expect("TLS setup failed");
    let mut socket = TcpStream::connect(endpoint).expect("failed to connect");
    let timeout = Some(Duration::from_secs(20));
    socket
        .set_read_timeout(timeout)
        .expect("failed to set the read timeout");
    let mut stream = rustls::Stream::new(&mut session, &mut socket);
    // A rejection can surface at any point from here on.
    let request = "GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let _ = stream.write_all(request.as_bytes());
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    response
}

/// A copy of the certificate with an invalid signature.
fn forged(of: &Files, folder: &Path, name: &str) -> Files {
    let mut bytes = chain(&of.certificate).remove(0).to_vec();
    *bytes.last_mut().expect("empty certificate") ^= 1;
    let text = base64::engine::general_purpose::STANDARD.encode(bytes);
    let certificate = folder.join(format!("{name}.pem"));
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    std::fs::write(&certificate, pem).expect("failed to write the file");
    Files {
        certificate,
        key: of.key.clone(),
    }
}

/// The test clients: name, certificate, and whether it is accepted.
fn test_clients(fixture: &Fixture) -> Vec<(String, Files, bool)> {
    let folder = fixture.path();
    let ca_files = fixture.ca.write_as_leaf(folder);
    let other_folder = folder.join("elsewhere");
    std::fs::create_dir(&other_folder).expect("mkdir failed");
    // A different CA with the same name.
    let foreign = CertificateAuthority::new("ours").write_as_leaf(&other_folder);
    let other_use = format!("{CA_EXTENSIONS}extendedKeyUsage=serverAuth\n");
    let right_use = format!("{CA_EXTENSIONS}extendedKeyUsage=serverAuth,clientAuth\n");
    let unknown = format!("{CA_EXTENSIONS}1.2.3.4=critical,DER:0500\n");
    let mut test_clients = Vec::new();
    for (kind, extensions) in [("version 1", ""), ("CA:TRUE", CA_EXTENSIONS)] {
        let mut add = |label: &str, issuer, days, serial, extensions, should_accept| {
            let request = CertificateRequest {
                issuer,
                days,
                serial,
                extensions,
            };
            let label = format!("{kind}, {label}");
            let files = request.make(folder, &label.replace([' ', ',', ':'], "-"));
            test_clients.push((label, files.clone(), should_accept));
            files
        };
        let good = add("good", &ca_files, 3, 30, extensions, true);
        add("expired", &ca_files, -1, 31, extensions, false);
        add("foreign", &foreign, 3, 32, extensions, false);
        add("revoked", &ca_files, 3, REVOKED_SERIAL, extensions, false);
        // The server's certificate is in the trusted CA file too, but may not sign other certificates.
        add("by a server", &fixture.server, 3, 33, extensions, false);
        if !extensions.is_empty() {
            add("wrong key usage", &ca_files, 3, 34, &other_use, false);
            add("right key usage", &ca_files, 3, 35, &right_use, true);
            add("unknown extension", &ca_files, 3, 36, &unknown, false);
        }
        let stolen = Files {
            certificate: good.certificate.clone(),
            key: fixture.server.key.clone(),
        };
        test_clients.push((format!("{kind}, stolen"), stolen, false));
        let forged = forged(&good, folder, &format!("forged-{}", extensions.len()));
        test_clients.push((format!("{kind}, forged"), forged, false));
    }
    test_clients
}

/// Writes a trusted CA file with the CA and a server certificate that is not a CA.
fn trusted_with_server(fixture: &Fixture) -> PathBuf {
    let pems = [&fixture.trusted_ca, &fixture.server.certificate].map(std::fs::read);
    let pems = pems
        .map(|text| text.expect("failed to read the file"))
        .concat();
    let path = fixture.path().join("believed.pem");
    std::fs::write(&path, pems).expect("failed to write the file");
    path
}

#[test]
fn default_openssl_certificates_are_validated_as_in_etcd() {
    let Some(oracle) = Oracle::find("default_openssl_certificates_are_validated_as_in_etcd") else {
        return;
    };
    if openssl::run("version").is_none() {
        return reeve_testing::skip("default certificates: openssl is not installed");
    }
    let fixture = Fixture::new();
    let test_clients = test_clients(&fixture);
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &trusted_with_server(&fixture)),
        flag(
            "client-crl-file",
            &fixture.revoke(&[u64::from(REVOKED_SERIAL)]),
        ),
    ];
    let trusted_ca = chain(&fixture.trusted_ca).remove(0);
    for (server_name, program) in servers(&oracle) {
        let server = start(program, &fixture.server, &arguments);
        for (client_name, files, should_accept) in &test_clients {
            for version in [&TLS12, &TLS13] {
                assert_eq!(
                    is_accepted(&server.endpoint(), &trusted_ca, files, version),
                    *should_accept,
                    "{server_name}: {client_name}, {version:?}\n{}",
                    server.stderr.lines_so_far().concat()
                );
            }
        }
        for (client_name, files, _) in test_clients
            .iter()
            .filter(|(client_name, ..)| client_name.ends_with("good"))
        {
            let mut tls_flags = vec![flag("cacert", &fixture.trusted_ca)];
            tls_flags.extend(certificate_flags(files));
            let response = put(&oracle, &server, "https", &tls_flags);
            assert_eq!(
                response.code,
                Some(0),
                "{server_name}: {client_name}, by etcdctl"
            );
        }
    }
    // A server can use a version 1 certificate too. It has no host names, so clients must skip verification.
    let (_, v1_certificate, _) = &test_clients[0];
    let skip_verify = ["--insecure-skip-tls-verify".to_owned()];
    for (server_name, program) in servers(&oracle) {
        let server = start(program, v1_certificate, &[]);
        let response = put(&oracle, &server, "https", &skip_verify);
        assert_eq!(
            response.code,
            Some(0),
            "{server_name}: a server with version 1"
        );
    }
}
