//! Tests which certificates may sign client certificates. Being in the trusted CA file is not enough: the signer must be a valid
//! CA. The results must match etcd's.

use std::path::PathBuf;

use rustls::version::TLS13;

use super::defaults::{CA_EXTENSIONS, CertificateRequest, chain, is_accepted};
use super::{Fixture, flag, launch, openssl, servers};
use reeve_testing::certificates::{CertificateAuthority, Files};
use reeve_testing::programs::Oracle;

/// The extensions of a leaf certificate.
const LEAF_EXTENSIONS: &str = "basicConstraints=CA:FALSE\n";

/// Name constraints limit a CA to certain addresses.
const LOOPBACK_ONLY: &str = "nameConstraints=critical,permitted;IP:127.0.0.0/255.0.0.0\n";
const OTHER_SUBNET_ONLY: &str = "nameConstraints=critical,permitted;IP:10.0.0.0/255.0.0.0\n";

/// Trusted signers: name, validity in days, extensions, and whether etcd accepts the certificates that they sign.
const SIGNERS: [(&str, i32, &str, bool); 9] = [
    ("a CA", 3, "", true),
    (
        "a keyCertSign CA",
        3,
        "keyUsage=critical,keyCertSign\n",
        true,
    ),
    ("a cRLSign CA", 3, "keyUsage=critical,cRLSign\n", false),
    ("a clientAuth CA", 3, "extendedKeyUsage=clientAuth\n", true),
    ("a serverAuth CA", 3, "extendedKeyUsage=serverAuth\n", false),
    (
        "a CA with an unknown extension",
        3,
        "1.2.3.4=critical,DER:0500\n",
        false,
    ),
    ("an expired CA", -1, "", false),
    ("a CA for loopback", 3, LOOPBACK_ONLY, true),
    ("a CA for another subnet", 3, OTHER_SUBNET_ONLY, false),
];

const PATH_LENGTH_1: &str = "basicConstraints=critical,CA:TRUE,pathlen:1\n";
const PATH_LENGTH_0: &str = "basicConstraints=critical,CA:TRUE,pathlen:0\n";
const CAN_SIGN: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n";
const CANNOT_SIGN: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,digitalSignature\n";

/// Intermediate CAs that clients present: name, the root's extensions, the intermediate's extensions, and whether etcd accepts the
/// chain.
const INTERMEDIATES: [(&str, &str, &str, bool); 4] = [
    ("a sub-CA", PATH_LENGTH_1, CA_EXTENSIONS, true),
    (
        "a sub-CA beyond pathlen",
        PATH_LENGTH_0,
        CA_EXTENSIONS,
        false,
    ),
    ("a signing sub-CA", CA_EXTENSIONS, CAN_SIGN, true),
    ("a non-signing sub-CA", CA_EXTENSIONS, CANNOT_SIGN, false),
];

/// The trusted certificates and the test clients.
struct Table<'a> {
    fixture: &'a Fixture,
    /// The issuer of the trusted certificates. The issuer itself is not in the trusted CA file.
    unknown: Files,
    trusted: Vec<PathBuf>,
    test_clients: Vec<(String, Files, bool)>,
    made: u32,
}

impl Table<'_> {
    fn make(&mut self, name: &str, issuer: &Files, days: i32, extensions: &str) -> Files {
        self.made += 1;
        let made = CertificateRequest {
            issuer,
            days,
            serial: 100 + self.made,
            extensions,
        };
        made.make(self.fixture.path(), &name.replace([' ', ',', ':'], "-"))
    }

    /// Creates a certificate and adds it to the trusted ones.
    fn trust(&mut self, name: &str, days: i32, extensions: &str) -> Files {
        let issuer = self.unknown.clone();
        let files = self.make(name, &issuer, days, extensions);
        self.trusted.push(files.certificate.clone());
        files
    }

    /// Adds a client with a leaf certificate signed by `issuer`.
    fn add_client(&mut self, name: &str, issuer: &Files, should_accept: bool) {
        let loopback_leaf = format!("{LEAF_EXTENSIONS}subjectAltName=IP:127.0.0.1\n");
        let files = self.make(name, issuer, 3, &loopback_leaf);
        self.test_clients
            .push((name.to_owned(), files, should_accept));
    }

    /// Adds a client that presents a leaf certificate and the intermediate CA that signed it.
    fn add_client_with_chain(&mut self, name: &str, intermediate: &Files, should_accept: bool) {
        self.add_client(name, intermediate, should_accept);
        let (_, files, _) = self.test_clients.last().expect("no test client");
        let pems = [&files.certificate, &intermediate.certificate].map(std::fs::read);
        let pems = pems
            .map(|text| text.expect("failed to read the file"))
            .concat();
        std::fs::write(&files.certificate, pems).expect("failed to write the file");
    }

    /// Writes all trusted certificates to one file.
    fn trusted(&self) -> PathBuf {
        let files = self.trusted.iter().map(std::fs::read);
        let texts: Vec<Vec<u8>> = files
            .map(|text| text.expect("failed to read the file"))
            .collect();
        let path = self.fixture.path().join("trusted.pem");
        std::fs::write(&path, texts.concat()).expect("failed to write the file");
        path
    }
}

fn table(fixture: &Fixture) -> Table<'_> {
    let other_folder = fixture.path().join("elsewhere");
    std::fs::create_dir(&other_folder).expect("mkdir failed");
    let mut table = Table {
        fixture,
        unknown: CertificateAuthority::new("unknown").write_as_leaf(&other_folder),
        trusted: vec![
            fixture.trusted_ca.clone(),
            fixture.server.certificate.clone(),
        ],
        test_clients: Vec::new(),
        made: 0,
    };
    for (name, days, extra_extensions, should_accept) in SIGNERS {
        let signer = table.trust(name, days, &format!("{CA_EXTENSIONS}{extra_extensions}"));
        table.add_client(&format!("by {name}"), &signer, should_accept);
    }
    for (name, root_extensions, ca_extensions, should_accept) in INTERMEDIATES {
        let ca = table.trust(&format!("root of {name}"), 3, root_extensions);
        table.add_client(&format!("by the root of {name}"), &ca, true);
        let intermediate = table.make(name, &ca, 3, ca_extensions);
        table.add_client_with_chain(&format!("by {name}"), &intermediate, should_accept);
    }
    let old = table.trust("a version 1 CA", 3, "");
    table.add_client("by a version 1 CA", &old, true);
    // Trusted server certificates: one has `CA:FALSE`, and the other has no basic constraints.
    let server = table.trust("a server", 3, LEAF_EXTENSIONS);
    table.add_client("by a server", &server, false);
    table.add_client("by this server", &fixture.server, false);
    table
        .test_clients
        .push(("a server".to_owned(), server, true));
    let expired = table.trust("an expired server", -1, LEAF_EXTENSIONS);
    table
        .test_clients
        .push(("an expired server".to_owned(), expired, false));
    let server_only = format!("{LEAF_EXTENSIONS}extendedKeyUsage=serverAuth\n");
    let other = table.trust("a serverAuth leaf", 3, &server_only);
    table
        .test_clients
        .push(("a serverAuth leaf".to_owned(), other, false));
    table
}

#[test]
fn only_cas_can_sign_client_certificates() {
    let Some(oracle) = Oracle::find("only_cas_can_sign_client_certificates") else {
        return;
    };
    if openssl::run("version").is_none() {
        return reeve_testing::skip("client certificate signers: openssl is not installed");
    }
    let fixture = Fixture::new();
    let table = table(&fixture);
    let trusted = table.trusted();
    let trusted_ca = chain(&fixture.trusted_ca).remove(0);
    let auth_flag = "--client-cert-auth".to_owned();
    for (server_name, program) in servers(&oracle) {
        let arguments = [auth_flag.clone(), flag("trusted-ca-file", &trusted)];
        let server = launch(program, &fixture.server, &arguments).start();
        for (client_name, files, should_accept) in &table.test_clients {
            assert_eq!(
                is_accepted(&server.endpoint(), &trusted_ca, files, &TLS13),
                *should_accept,
                "{server_name}: {client_name}\n{}",
                server.stderr.lines_so_far().concat()
            );
        }
    }
}
