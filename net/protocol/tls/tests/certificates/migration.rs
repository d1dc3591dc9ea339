//! Tests `reeveutl migrate` against a running etcd that uses TLS.

use crate::identities::{PUT, start};
use crate::pki::{Identity, Pki, leaf, root};
use crate::programs::programs;

/// Checks that a migration from an etcd with `server_flags` fails verification by default, and succeeds with `client_flags`.
fn check(server_flags: &str, client_flags: &str) {
    let [etcd, etcdctl, reeveutl] = &programs(&["etcd", "etcdctl", "reeveutl"])[..] else {
        return;
    };
    let (_member, url) = start(etcd, server_flags).unwrap();
    let (works, output) = etcdctl.run(&format!("{PUT} --endpoints={url} {client_flags}"));
    assert!(works, "{output}");
    let migrate = format!("migrate --from={url} --data-dir=copy --cut-over");
    let (works, output) = reeveutl.run(&migrate);
    assert!(!works && output.contains("x509: "), "{output}");
    let (works, output) = reeveutl.run(&format!("{migrate} {client_flags}"));
    assert!(works, "{output}");
}

#[test]
fn verification_can_be_skipped_for_auto_tls() {
    check("--auto-tls", "--insecure-skip-tls-verify");
}

#[test]
fn a_self_signed_server_certificate_can_be_the_ca() {
    let pki = Pki::new();
    pki.openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd -addext subjectAltName=IP:127.0.0.1 -keyout own.key -out own.pem");
    let own = Identity {
        certificate: pki.path("own.pem"),
        key: pki.path("own.key"),
    };
    check(
        &own.flags("--"),
        &format!("--cacert={}", own.certificate.display()),
    );
}

#[test]
fn a_pinned_server_certificate_works_with_a_v1_client_certificate() {
    let mut pki = Pki::new();
    let [own, client] = [leaf(), leaf().v1()].map(|leaf| pki.issue(&[root(), leaf]));
    check(
        &format!("{} --trusted-ca-file={}", own.flags("--"), pki.ca_file()),
        &format!(
            "--cacert={} {}",
            own.certificate.display(),
            client.client_flags()
        ),
    );
}
