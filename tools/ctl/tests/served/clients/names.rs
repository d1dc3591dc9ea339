//! Clients' names in the terminal and in the log.

use super::Site;
use crate::servers::{Server, TIMEOUT};
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::command::Running;
use reeve_testing::server::Launch;
use reeve_testing::watch::WatchStream;

#[test]
fn hostile_names_and_keys_stay_text() {
    const USER: &str = "a\x1b[2J\u{9b}\n\u{202e}z";
    let site = Site::start(1, &[]).with_users(&[USER]);
    let mut client = site.connect(0, USER);
    let request = super::watch_request("/\x1b]0;title\x07\n/");
    let _watch = site
        .runtime
        .block_on(WatchStream::begin(&mut client, request));

    let mut printed = site.ctl(&format!("client log --name={USER}"));
    printed += &site.ctl(&format!("client limit --name={USER} --requests=1000"));
    site.put(&client, "/\x1b[2J").unwrap();
    site.await_log(0, &["request stats", "KV/Put", r"a\u001b[2J\u009b\n"]);
    for command in [
        "client list --interval=100ms".to_owned(),
        "client limits".to_owned(),
        format!("client show --name={USER}"),
        format!("client close --dry-run --name={USER}"),
    ] {
        for format in ["simple", "json"] {
            let output = site.ctl(&format!("{command} -w {format}"));
            assert!(output.contains("[2J"), "{command}: {output}");
            printed += &output;
        }
    }
    printed += &site.members[0].run(&[super::ROOT, "doctor"]).stdout;

    assert!(
        !printed.contains('\u{202e}') && !printed.contains("\nz"),
        "{printed:?}"
    );
    printed += &site.members[0].process.stderr.lines_so_far().concat();
    assert!(!printed.contains(['\x1b', '\x07', '\u{9b}']), "{printed:?}");
}

#[test]
fn the_log_changes_for_a_time_and_never_enables_profiles() {
    let site = Site::start(1, &[]).with_users(&["logged", "other"]);
    let (logged, other) = (site.connect(0, "logged"), site.connect(0, "other"));

    // A client's lines are written even while the level would hide them.
    site.ctl("log-level error");
    site.ctl("client log --name=logged");
    site.put(&other, "/hidden/1").unwrap();
    site.put(&logged, "/shown/1").unwrap();
    site.await_log(0, &["request stats", "/shown/1", r#""user":"logged""#]);
    site.ctl("client log --name=logged --for=0");
    site.put(&logged, "/hidden/2").unwrap();

    site.ctl("log-level debug");
    site.put(&other, "/shown/2").unwrap();
    site.await_log(0, &[r#""level":"debug""#, "/shown/2"]);
    let token = format!("Authorization: {}", site.token(0, "root"));
    assert_eq!(
        site.http(0)
            .request("GET", "/debug/pprof/", &[&token], "")
            .status,
        404
    );

    site.ctl("log-level debug --for=1s");
    site.await_log(0, &["log level restored"]);
    site.put(&other, "/hidden/3").unwrap();
    site.ctl("client log --name=last --for=1s");
    site.await_log(0, &["client access log ended"]);

    // The slow request log may name any key, but no user.
    let lines = site.members[0].process.stderr.lines_so_far();
    let is_leak = |line: &&String| line.contains("/hidden/") && line.contains(r#""user":"#);
    assert_eq!(lines.iter().find(is_leak), None);
}

#[test]
fn a_certificate_names_a_client_without_authentication() {
    let (folder, authority) = (
        tempfile::tempdir().unwrap(),
        CertificateAuthority::new("ca"),
    );
    let issue = |name| {
        let subject = Subject {
            name,
            ..Subject::LOCAL
        };
        authority.issue(folder.path(), name, subject)
    };
    let (ca, own) = (authority.write(folder.path()), issue("member"));
    let launch = Launch::under_test()
        .client_scheme("https")
        .argument("--client-cert-auth")
        .argument(format!("--trusted-ca-file={}", ca.display()))
        .argument(format!("--cert-file={}", own.certificate.display()))
        .argument(format!("--key-file={}", own.key.display()));
    let server = Server::from(launch.start_serving());
    let [batch, operator] = ["batch", "operator"].map(|name| {
        let files = issue(name);
        let (certificate, key) = (files.certificate.display(), files.key.display());
        format!("--cacert={} --cert={certificate} --key={key}", ca.display())
    });

    server.ctl(&format!(
        "{operator} client limit --common-name=batch --requests=0"
    ));
    server.ctl(&format!("{operator} put other 1"));
    let put = format!("{batch} --command-timeout=2m put held 1");
    let mut put = Running::start(&mut server.command(&Vec::from_iter(put.split(' '))));
    let show = || server.ctl(&format!("{operator} client show --common-name=batch"));
    let is_held = |shown: String| shown.contains("CN=batch") && shown.contains("KV/Put");
    reeve_testing::wait_until!(TIMEOUT, is_held(show()), "{}", show());
    assert_eq!(server.ctl(&format!("{operator} get held")), "");

    server.ctl(&format!("{operator} client unlimit --common-name=batch"));
    assert_eq!(put.finish(TIMEOUT).code, Some(0));
}
