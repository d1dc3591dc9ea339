//! Third-party clients: etcd's Go clientv3, the Rust crate etcd-client, and the Python packages etcd3 and etcd3gw. Their sessions
//! are in `net/server/tests/clients`, and `net/server/tests/clients/build` installs their dependencies.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use reeve_testing::command::Running;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, scheduler};

const SESSION_TIMEOUT: Duration = Duration::from_secs(300);

/// A client that `net/server/tests/clients/build` builds. Skips the test if it is missing.
fn built(path: &str, test: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR"))
        .with_file_name("clients")
        .join(path);
    if path.is_file() {
        return Some(path);
    }
    let text = format!("{test}: net/server/tests/clients/build has not been run");
    reeve_testing::skip(&text);
    None
}

/// Runs a session, which must print `ok` last and leave the server running.
fn run(mut session: Command, server: &mut Server) {
    finish(Running::start(&mut session), server);
}

fn finish(mut session: Running, server: &mut Server) {
    let status = session.process.wait(SESSION_TIMEOUT);
    let output = session.output();
    assert!(
        output.code == Some(0) && output.stdout.ends_with("ok\n"),
        "exit status {status:?}: {}\n{}",
        session.printed(),
        server.printed()
    );
    assert!(server.is_running());
}

#[test]
fn rust_crate_etcd_client() {
    let _permit = scheduler::shared();
    let test = "clients::rust_crate_etcd_client";
    let Some(program) = built("rust/debug/etcd-client-session", test) else {
        return;
    };
    let mut server = Launch::under_test().start();
    let mut session = Command::new(program);
    session.arg(server.endpoint());
    run(session, &mut server);
}

/// Runs with and without TLS, and with and without auth.
#[test]
fn go_package_clientv3() {
    let _permit = scheduler::shared();
    let Some(program) = built("clientv3-session", "clients::go_package_clientv3") else {
        return;
    };
    for is_encrypted in [false, true] {
        let mut server = start(is_encrypted);
        let ca = server.data_dir().join("fixtures/client/cert.pem");
        for password in [None, Some("secret")] {
            let mut session = Command::new(&program);
            if is_encrypted {
                session.arg("-cacert").arg(&ca);
            }
            if let Some(password) = password {
                session.args(["-root", password]);
            }
            session.arg(server.endpoint());
            run(session, &mut server);
        }
    }
}

/// The client logs in again for each stream that it reopens, and a refusal can end its watches for good.
#[test]
fn a_thousand_clients_of_one_user_keep_their_watches_and_leases_through_a_restart() {
    let _permit = scheduler::shared();
    let test = "clients::a_thousand_clients_of_one_user";
    // etcd would need minutes for this many hashes.
    let program = built("clientv3-session", test).filter(|_| only_for_reeve(test));
    let Some(program) = program else {
        return;
    };
    let mut server = Launch::under_test().start();
    let mut command = Command::new(program);
    command.args(["-root", "secret", "-crowd", "1000", &server.endpoint()]);
    let mut session = Running::with_stdin(&mut command);
    session.next_stdout_line(|line| line.contains("connected"));
    server.terminate();
    server.restart();
    session.feed_and_close(b"\n");
    finish(session, &mut server);
}

/// Starts a server, with a self-signed certificate if `is_encrypted`.
fn start(is_encrypted: bool) -> Server {
    let mut launch = Launch::under_test();
    if is_encrypted {
        let port = ports::free();
        let url = format!("https://127.0.0.1:{port}");
        launch = launch
            .client_port(port)
            .argument("--auto-tls")
            .argument(format!("--listen-client-urls={url}"))
            .argument(format!("--advertise-client-urls={url}"));
    }
    launch.start()
}

#[test]
fn python_package_etcd3() {
    python("session.py", "clients::python_package_etcd3");
}

#[test]
fn json_gateway() {
    python("gateway_session.py", "clients::json_gateway");
}

/// Runs a session in Python.
fn python(session: &str, test: &str) {
    let _permit = scheduler::shared();
    let Some(python) = built("python/bin/python", test) else {
        return;
    };
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/python/");
    let mut server = Launch::under_test().start();
    let mut command = Command::new(python);
    command
        .arg(format!("{folder}{session}"))
        .arg(server.client_port().to_string())
        .env("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python");
    run(command, &mut server);
}
