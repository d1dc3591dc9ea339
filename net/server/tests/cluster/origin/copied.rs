//! A single member starts on a copy of its files, which is either a move or a rollback.

use super::jump::{assert_jumped, revision, write};
use super::{Operator, contents, put};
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

/// A stopped member whose files are an older copy, the contents of that copy, and a revision that it has lost.
fn rolled_back() -> (Server, String, i64) {
    let mut server = Launch::under_test().start();
    put(&server, "kept");
    let saved = contents(&server);
    while_stopped(&mut server, "cp -a data copy");

    server.restart();
    (0..5).for_each(|_| put(&server, "lost"));
    let seen = write(&server, "lost");
    while_stopped(&mut server, "rm -r data; mv copy data");
    (server, saved, seen)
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
fn a_forced_copy_jumps() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("copied::forced") else {
        return;
    };
    let (server, saved, seen) = rolled_back();

    let forced = server.launch().argument("--force-new-cluster").start();
    assert_jumped(&operator, &forced, seen);
    assert_eq!(contents(&forced), saved);
}

#[test]
fn a_watcher_that_has_seen_lost_revisions_is_canceled() {
    let _permit = scheduler::shared();
    if !only_for_reeve("copied::watcher") {
        return;
    }
    let (mut server, _, seen) = rolled_back();
    server.restart();
    let current = revision(&server);

    let response = first_response(&server, seen + 1);
    assert!(response.canceled, "{response:?}");
    assert_eq!(response.compact_revision, current);
    assert_logs(&server, &[CAUSE, "--force-new-cluster"]);
}

#[test]
fn a_moved_member_keeps_its_revisions_and_watchers() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("copied::moved") else {
        return;
    };
    let mut server = Launch::under_test().start();
    put(&server, "kept");
    let seen = write(&server, "later");
    while_stopped(&mut server, "cp -a data copy; rm -r data; mv copy data");

    server.restart();
    assert_eq!(revision(&server), seen);
    assert_eq!(operator.ctl(&server, "get kept --rev=2"), "kept\nv\n");
    assert_eq!(first_response(&server, seen + 1).events.len(), 1);
    assert!(!server.stderr.lines_so_far().concat().contains(CAUSE));

    // On its own files, a member accepts a watcher at any future revision.
    server.terminate();
    server.restart();
    assert_eq!(first_response(&server, seen + 5).events.len(), 1);
}
