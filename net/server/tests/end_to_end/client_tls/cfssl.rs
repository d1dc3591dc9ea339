//! Certificates generated with cfssl as etcd's documentation describes. See `cfssl/make`.

use std::path::Path;

use rustls::version::{TLS12, TLS13};

use super::defaults::{chain, is_accepted};
use super::{flag, start};
use reeve_testing::certificates::Files;
use reeve_testing::programs::under_test;

#[test]
fn cfssl_certificates_are_accepted() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/end_to_end/client_tls/cfssl");
    let [server, client] = ["server", "client"].map(|name| Files {
        certificate: folder.join(format!("{name}.pem")),
        key: folder.join(format!("{name}-key.pem")),
    });
    let ca = folder.join("ca.pem");
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &ca),
        "--tls-min-version=TLS1.3".to_owned(),
    ];
    let running = start(under_test(), &server, &arguments);
    let trusted_ca = chain(&ca).remove(0);
    for (version, is_supported) in [(&TLS12, false), (&TLS13, true)] {
        // A server certificate is not valid for client authentication.
        let accepted = [&client, &server]
            .map(|files| is_accepted(&running.endpoint(), &trusted_ca, files, version));
        assert_eq!(
            accepted,
            [is_supported, false],
            "{version:?}: {}",
            running.stderr.lines_so_far().concat()
        );
    }
}
