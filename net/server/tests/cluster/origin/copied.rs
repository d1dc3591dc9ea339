//! A single member starts on a copy of its files, which the file system reveals.

use super::jump::{revision, write};
use super::put;
use crate::bad_input::assert_logs;
use crate::data_directory::shell;
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{Launch, Server};
use reeve_testing::watch::WatchStream;
use reeve_testing::{run, scheduler};

const CAUSE: &str = "runs on a copy of its files";

/// Stops the member, and runs a command next to its directory `data`.
fn while_stopped(server: &mut Server, command: &str) {
    server.terminate();
    shell(server.data_dir().parent().expect("no parent"), command);
}

/// A stopped member whose files are an older copy, and a revision that it has lost.
fn rolled_back() -> (Server, i64) {
    let mut server = Launch::under_test().start();
    put(&server, "kept");
    while_stopped(&mut server, "cp -a data copy");

    server.restart();
    (0..5).for_each(|_| put(&server, "lost"));
    let seen = write(&server, "lost");
    while_stopped(&mut server, "rm -r data; mv copy data");
    (server, seen)
}

/// The response after the confirmation to a watcher that begins at `start`, while its key is written up to that revision.
fn first_response(server: &Server, start: i64) -> WatchResponse {
    let writes = start - revision(server);
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let request = WatchCreateRequest {
            key: "watched".into(),
            start_revision: start,
            ..WatchCreateRequest::default()
        };
        let mut watch = WatchStream::begin(&mut client, request).await;
        for _ in 0..writes {
            client.put(b"watched", b"").await.expect("put failed");
        }
        watch.next().await.response
    })
}

#[test]
fn a_watcher_that_has_seen_lost_revisions_is_canceled() {
    let _permit = scheduler::shared();
    if !only_for_reeve("copied::watcher") {
        return;
    }
    let (mut server, seen) = rolled_back();
    server.restart();
    let current = revision(&server);

    let response = first_response(&server, seen + 1);
    assert!(response.canceled, "{response:?}");
    assert_eq!(response.compact_revision, current);
    assert_logs(&server, &[CAUSE, "--force-new-cluster"]);
}
