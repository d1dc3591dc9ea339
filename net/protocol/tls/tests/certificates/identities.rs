//! Tests how programs load their own certificate and key, with various key types, PEM labels and file layouts.

use crate::matrix::Verdict::{self, Accept, Insecure, Reject};
use crate::pki::{Identity, Pki, leaf, read, root};
use crate::programs::{Process, Program, Vendor, assert_none, free_port, member_flags, programs};
use crate::wire::is_listening;

pub(crate) const PUT: &str = "put key value --dial-timeout=60s --command-timeout=60s";

/// Starts a member with TLS on its client port. Returns the process and its client URL, or the process's output if it fails to
/// start.
pub(crate) fn start(server: &Program, tls_flags: &str) -> Result<(Process, String), String> {
    let port = free_port();
    let url = format!("https://127.0.0.1:{port}");
    let flags = member_flags(&url, &format!("http://127.0.0.1:{}", free_port()));
    let mut member = server.spawn(&format!("{flags} {tls_flags}"));
    let is_ready = || is_listening(port);
    // An open port is not enough: etcd listens before it loads its certificate.
    let has_started = member.starts(is_ready)
        && member.wait_for(|member| {
            let serves = server.vendor == Vendor::Reeve
                || member.output().contains("serving client traffic securely");
            member
                .try_exit_success()
                .map(|_| false)
                .or(serves.then_some(true))
        });
    if has_started {
        Ok((member, url))
    } else {
        Err(member.output())
    }
}

/// Rewrites the texts of the certificate file and the key file.
type Edit = fn(&Pki, String, String) -> (String, String);

const UNCHANGED: Edit = |_, certificate, key| (certificate, key);

fn convert(pki: &Pki, key: &str, options: &str) -> String {
    pki.write("input.key", key);
    pki.openssl(&format!("pkey -in input.key {options}"))
}

const CASES: [(&str, &str, Edit, Verdict); 12] = [
    ("PKCS#8", "P-521", UNCHANGED, Accept),
    ("PKCS#8", "RSA-6144", UNCHANGED, Accept),
    (
        "PKCS#8",
        "RSA-1024",
        UNCHANGED,
        Insecure("RSA key of 1024 bits"),
    ),
    (
        "PKCS#1",
        "RSA-2560",
        |pki, cert, key| (cert, convert(pki, &key, "-traditional")),
        Accept,
    ),
    (
        "SEC1 after EC PARAMETERS",
        "P-384",
        |pki, cert, key| {
            (
                cert,
                pki.openssl("ecparam -name secp384r1") + &convert(pki, &key, "-traditional"),
            )
        },
        Accept,
    ),
    (
        "SEC1 labelled as PKCS#8",
        "P-256",
        |pki, cert, key| {
            (
                cert,
                convert(pki, &key, "-traditional").replace("EC PRIVATE", "PRIVATE"),
            )
        },
        Accept,
    ),
    (
        "nonstandard key label",
        "Ed25519",
        |_, cert, key| (cert, key.replace("PRIVATE KEY", "ED25519 PRIVATE KEY")),
        Accept,
    ),
    (
        "one file with text and CRLF",
        "P-256",
        |_, cert, key| {
            let both = format!("Bag Attributes\n{key}subject=a\n{cert}").replace('\n', "\r\n");
            (both.clone(), both)
        },
        Accept,
    ),
    (
        "encrypted",
        "P-256",
        |pki, cert, key| (cert, convert(pki, &key, "-aes128 -passout pass:secret")),
        Reject("private key is encrypted"),
    ),
    (
        "mismatched key",
        "P-256",
        |pki, cert, _| (cert, read(&pki.path("P-256.0.key"))),
        Reject("private key does not match public key"),
    ),
    (
        "swapped files",
        "P-256",
        |_, cert, key| (key, cert),
        Reject("failed to find any PEM certificate"),
    ),
    (
        "TRUSTED CERTIFICATE label",
        "P-256",
        |_, cert, key| (cert.replace(" CERTIFICATE", " TRUSTED CERTIFICATE"), key),
        Reject("failed to find any PEM certificate"),
    ),
];

fn client_flags(identity: &Identity, ca: &str, url: &str) -> String {
    format!(
        "{PUT} --endpoints={url} --cacert={ca} {}",
        identity.client_flags()
    )
}

/// Each certificate and key is used as the server certificate of etcd and reeve, and as the client certificate of etcdctl and
/// reevectl.
#[test]
fn servers_and_clients_load_the_same_files_as_etcd() {
    let (servers, clients) = (
        programs(&["etcd", "reeve"]),
        programs(&["etcdctl", "reevectl"]),
    );
    let mut pki = Pki::new();
    let mut failures = Vec::new();
    for (layout, key_type, edit, verdict) in CASES {
        let issued = pki.issue(&[root(), leaf().key(key_type)]);
        let (certificate, key) = edit(&pki, read(&issued.certificate), read(&issued.key));
        let identity = Identity {
            certificate: pki.write("own.pem", &certificate),
            key: pki.write("own.key", &key),
        };
        // etcd ignores the labels in a CA file.
        let ca = read(&pki.path("ca.pem")).replace(" CERTIFICATE", " X509 CERTIFICATE");
        let ca = pki.write("labelled.pem", &ca).display().to_string();
        let mut check = |program: &Program, works: bool, output: &str| {
            let lacks_cause = program.vendor == Vendor::Reeve
                && verdict.cause().is_some_and(|cause| !output.contains(cause));
            if works != verdict.is_accepted_by(program.vendor) || lacks_cause {
                let last = output.lines().last().unwrap_or_default();
                failures.push(format!(
                    "{}: {key_type}, {layout}: works = {works}: {last}",
                    program.path.display()
                ));
            }
        };
        for server in &servers {
            let started = start(
                server,
                &format!("{} --trusted-ca-file={ca}", identity.flags("--")),
            );
            check(
                server,
                started.is_ok(),
                started.as_ref().err().map_or("", String::as_str),
            );
            let Ok((_member, url)) = started else {
                continue;
            };
            for client in &clients {
                let (works, output) = client.run(&client_flags(&identity, &ca, &url));
                check(client, works, &output);
            }
        }
    }
    assert_none(&failures);
}

#[test]
fn reevectl_presents_a_v1_certificate_and_reports_a_rejection() {
    let mut pki = Pki::new();
    let own = pki.issue(&[root(), leaf()]);
    let [old, expired] = [leaf().v1(), leaf().expired()].map(|leaf| pki.issue(&[root(), leaf]));
    // Some Windows editors save a byte order mark.
    let ca = pki.write("bom.pem", &format!("\u{feff}{}", read(&pki.path("ca.pem"))));
    let ca = ca.display().to_string();
    for server in programs(&["etcd", "reeve"]) {
        let flags = format!("{} --trusted-ca-file={}", own.flags("--"), pki.ca_file());
        let (_member, url) = start(&server, &flags).unwrap();
        for client in programs(&["reevectl"]) {
            assert_eq!(
                client.run(&client_flags(&old, &ca, &url)),
                (true, "OK\n".to_owned())
            );
            let (works, output) = client.run(&client_flags(&expired, &ca, &url));
            assert!(
                !works && output.contains("remote error: tls: expired certificate"),
                "{output}"
            );
        }
    }
}

#[test]
fn auto_tls_interoperates_with_etcd() {
    let servers = programs(&["etcd", "reeve"]);
    for server in &servers {
        let (member, url) = start(server, "--auto-tls").unwrap();
        let generated = member.directory.path().join("data/fixtures/client");
        let generated = Identity {
            certificate: generated.join("cert.pem"),
            key: generated.join("key.pem"),
        };
        let pinned = format!("--cacert={}", generated.certificate.display());
        for client in programs(&["etcdctl", "reevectl"]) {
            for trust in ["--insecure-skip-tls-verify", &pinned] {
                let (works, output) = client.run(&format!("{PUT} --endpoints={url} {trust}"));
                assert!(works, "{client:?} with {server:?}, {trust}: {output}");
            }
        }
        // After a migration between etcd and Reeve, the other server must be able to load the generated certificate.
        for other in servers.iter().filter(|other| other.vendor != server.vendor) {
            start(other, &generated.flags("--")).unwrap();
        }
    }
}
