//! A member that requires certificates does not start with a URL that bypasses them.

use super::{Fixture, flag};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{ports, scheduler};

#[test]
fn required_certificates_need_a_tls_listener_and_no_open_plaintext_one() {
    let _permit = scheduler::shared();
    if !only_for_reeve("client_tls::plaintext") {
        return;
    }
    let fixture = Fixture::new();
    #[rustfmt::skip]
    let cases = [
        // The prefix of the TLS flags, the URLs without their ports, further flags, and whether the member starts.
        ("", "client", "http://0.0.0.0", "", false),
        ("", "client", "http://127.0.0.1", "", false),
        ("", "client", "https://127.0.0.1 http://0.0.0.0", "", false),
        ("", "client-http", "https://127.0.0.1 http://0.0.0.0", "", false),
        ("", "client", "http://0.0.0.0", "--peer-allow-plaintext", false),
        ("peer-", "peer", "http://0.0.0.0", "", false),
        ("peer-", "peer", "https://127.0.0.1 http://0.0.0.0", "", false),
        ("", "client", "https://127.0.0.1 http://localhost", "", true),
        ("", "client", "http://127.0.0.1", "--allow-plaintext", true),
        ("peer-", "peer", "http://127.0.0.1", "", true),
        ("peer-", "peer", "http://0.0.0.0", "--peer-allow-plaintext", true),
    ];
    for (prefix, listener, urls, more, starts) in cases {
        let urls = urls
            .split(' ')
            .map(|url| format!("{url}:{}", ports::free()));
        let urls = format!(
            "--listen-{listener}-urls={}",
            Vec::from_iter(urls).join(",")
        );
        let mut server = Launch::under_test()
            .argument(&urls)
            .argument(format!("--{prefix}client-cert-auth"))
            .argument(flag(
                &format!("{prefix}trusted-ca-file"),
                &fixture.trusted_ca,
            ))
            .argument(flag(
                &format!("{prefix}cert-file"),
                &fixture.server.certificate,
            ))
            .argument(flag(&format!("{prefix}key-file"), &fixture.server.key))
            .arguments(&Vec::from_iter(more.split_terminator(' ')))
            .spawn();

        assert_eq!(
            server.wait_until_ready(),
            starts,
            "{urls} {more}: {}",
            server.printed()
        );
        if !starts {
            let error = server.wait_for_exit().stderr;
            assert!(
                error.contains(&format!("--{prefix}allow-plaintext")),
                "{error}"
            );
            assert!(!server.data_dir().join("member").exists(), "{urls}");
        }
    }
}
