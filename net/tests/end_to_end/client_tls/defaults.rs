//! Certificates as openssl makes them unless it is told more: of version 1 (`openssl x509 -req`), or fit to vouch for others
//! (`openssl req -x509 -CA`). Whom etcd lets in with one, and whom it does not.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, SupportedProtocolVersion};

use super::{Scene, flag, openssl, put, servers, shows, start};
use reeve_testing::certificates::{Authority, Files};
use reeve_testing::notice;
use reeve_testing::programs::Oracle;

/// The number that is revoked.
const REVOKED: u32 = 22;

/// What `openssl req -x509 -CA` writes into a certificate.
pub const VOUCHES: &str = "subjectKeyIdentifier=hash\nbasicConstraints=critical,CA:TRUE\n";

/// A request to openssl.
pub struct Made<'a> {
    pub by: &'a Files,
    pub days: i32,
    pub serial: u32,
    pub extensions: &'a str,
}

impl Made<'_> {
    /// Has the certificate made, with a new key, for somebody of this name; its version is 1 unless there are extensions.
    pub fn make(&self, folder: &Path, name: &str) -> Files {
        let at = |ending: &str| folder.join(format!("{name}.{ending}"));
        let files = Files {
            certificate: at("pem"),
            key: at("key"),
        };
        let (key, request) = (files.key.display(), at("csr"));
        let request = request.display();
        let asked = format!(
            "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {key} -out {request}"
        );
        openssl::run(&asked).expect("a request");
        let mut made = format!(
            "x509 -req -in {request} -CA {} -CAkey {} -set_serial {} -days {} -out {}",
            self.by.certificate.display(),
            self.by.key.display(),
            self.serial,
            self.days,
            files.certificate.display()
        );
        if !self.extensions.is_empty() {
            std::fs::write(at("ext"), self.extensions).expect("it is written");
            made += &format!(" -extfile {}", at("ext").display());
        }
        openssl::run(&made).expect("a certificate");
        files
    }
}

pub fn chain(path: &Path) -> Vec<CertificateDer<'static>> {
    let found = CertificateDer::pem_file_iter(path).expect("a file");
    found.map(|it| it.expect("a certificate")).collect()
}

/// Whether somebody is answered at this place who shows this certificate, and signs with this key.
pub fn is_let_in(
    endpoint: &str,
    believed: &CertificateDer<'static>,
    shown: &Files,
    version: &'static SupportedProtocolVersion,
) -> bool {
    ask(endpoint, believed, shown, version).starts_with(b"HTTP/1.1 200")
}

/// What he hears when he asks how the server is; nothing if he is not let in.
pub fn ask(
    endpoint: &str,
    believed: &CertificateDer<'static>,
    shown: &Files,
    version: &'static SupportedProtocolVersion,
) -> Vec<u8> {
    let provider = Arc::new(ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(believed.clone()).expect("an authority");
    let key = PrivateKeyDer::from_pem_file(&shown.key).expect("a key");
    let key = provider.key_provider.load_private_key(key);
    let certified = CertifiedKey::new(chain(&shown.certificate), key.expect("a key"));
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .expect("a version")
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    let name = ServerName::try_from("127.0.0.1").expect("a name");
    let mut session = ClientConnection::new(Arc::new(config), name).expect("a session");
    let mut socket = TcpStream::connect(endpoint).expect("the server listens");
    let patience = Some(Duration::from_secs(20));
    socket.set_read_timeout(patience).expect("a timeout");
    let mut stream = rustls::Stream::new(&mut session, &mut socket);
    // Whoever is refused may hear of it at any time from here on.
    let asked = "GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let _ = stream.write_all(asked.as_bytes());
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    answer
}

/// The same certificate with another signature.
fn forged(of: &Files, folder: &Path, name: &str) -> Files {
    let mut bytes = chain(&of.certificate).remove(0).to_vec();
    *bytes.last_mut().expect("a signature") ^= 1;
    let text = base64::engine::general_purpose::STANDARD.encode(bytes);
    let certificate = folder.join(format!("{name}.pem"));
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    std::fs::write(&certificate, pem).expect("it is written");
    Files {
        certificate,
        key: of.key.clone(),
    }
}

/// Who comes, with what, and whether he is let in.
fn comers(scene: &Scene) -> Vec<(String, Files, bool)> {
    let folder = scene.path();
    let ours = scene.authority.itself(folder);
    let elsewhere = folder.join("elsewhere");
    std::fs::create_dir(&elsewhere).expect("a folder");
    // It has the same name.
    let foreign = Authority::new("ours").itself(&elsewhere);
    let other_use = format!("{VOUCHES}extendedKeyUsage=serverAuth\n");
    let right_use = format!("{VOUCHES}extendedKeyUsage=serverAuth,clientAuth\n");
    let unknown = format!("{VOUCHES}1.2.3.4=critical,DER:0500\n");
    let mut comers = Vec::new();
    for (kind, extensions) in [("version 1", ""), ("CA:TRUE", VOUCHES)] {
        let mut add = |what: &str, by, days, serial, extensions, is_good| {
            let made = Made {
                by,
                days,
                serial,
                extensions,
            };
            let what = format!("{kind}, {what}");
            let files = made.make(folder, &what.replace([' ', ',', ':'], "-"));
            comers.push((what, files.clone(), is_good));
            files
        };
        let good = add("good", &ours, 3, 30, extensions, true);
        add("expired", &ours, -1, 31, extensions, false);
        add("foreign", &foreign, 3, 32, extensions, false);
        add("revoked", &ours, 3, REVOKED, extensions, false);
        // The server's certificate is believed as well, but not what it says of others.
        add("by a server", &scene.server, 3, 33, extensions, false);
        if !extensions.is_empty() {
            add("of another use", &ours, 3, 34, &other_use, false);
            add("of this use", &ours, 3, 35, &right_use, true);
            add("with an unknown demand", &ours, 3, 36, &unknown, false);
        }
        let stolen = Files {
            certificate: good.certificate.clone(),
            key: scene.server.key.clone(),
        };
        comers.push((format!("{kind}, stolen"), stolen, false));
        let forged = forged(&good, folder, &format!("forged-{}", extensions.len()));
        comers.push((format!("{kind}, forged"), forged, false));
    }
    comers
}

/// The authority, and the certificate of a server that is none.
fn believed_with_server(scene: &Scene) -> PathBuf {
    let both = [&scene.believed, &scene.server.certificate].map(std::fs::read);
    let both = both.map(|text| text.expect("a file")).concat();
    let path = scene.path().join("believed.pem");
    std::fs::write(&path, both).expect("it is written");
    path
}

#[test]
fn certificates_of_openssls_defaults_are_judged_as_by_etcd() {
    let Some(oracle) = Oracle::find("certificates of openssl's defaults") else {
        return;
    };
    if openssl::run("version").is_none() {
        return notice("skipped the certificates of openssl: it is not there");
    }
    let scene = Scene::new();
    let comers = comers(&scene);
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &believed_with_server(&scene)),
        flag("client-crl-file", &scene.revoke(&[u64::from(REVOKED)])),
    ];
    let believed = chain(&scene.believed).remove(0);
    for (which, program) in servers(&oracle) {
        let server = start(program, &scene.server, &arguments);
        for (who, files, is_good) in &comers {
            for version in [&TLS12, &TLS13] {
                assert_eq!(
                    is_let_in(&server.endpoint(), &believed, files, version),
                    *is_good,
                    "{which}: {who}, {version:?}\n{}",
                    server.stderr.so_far().concat()
                );
            }
        }
        for (who, files, _) in comers.iter().filter(|(who, ..)| who.ends_with("good")) {
            let mut shown = vec![flag("cacert", &scene.believed)];
            shown.extend(shows(files));
            let answer = put(&oracle, &server, "https", &shown);
            assert_eq!(answer.code, Some(0), "{which}: {who}, by etcdctl");
        }
    }
    // A server may have one as well; it names no host, so that clients have to be told to take it.
    let (_, own, _) = &comers[0];
    let blindly = ["--insecure-skip-tls-verify".to_owned()];
    for (which, program) in servers(&oracle) {
        let server = start(program, own, &[]);
        let answer = put(&oracle, &server, "https", &blindly);
        assert_eq!(answer.code, Some(0), "{which}: a server with version 1");
    }
}
