//! An archiver with a password, while users and passwords change.

use crate::cluster::{Store, launch};
use crate::tools::{Archive, Archiver, TIMEOUT, directory, has_programs, reevectl, succeeds};
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::server::{Launch, Server};

fn archived_server_with_auth(launch: Launch, archive: &Archive) -> (Server, Archiver) {
    let server = launch.start();
    succeeds(reevectl([&server], &["user", "add", "root:secret"]));
    succeeds(reevectl([&server], &["auth", "enable"]));

    let archiver = Archiver::start([&server], archive, &[]);
    archiver.wait_for_output("Snapshot stored");
    (server, archiver)
}

/// The journal accepts root's outdated JWT, like every administrative request. Only the watch refuses it.
#[test]
fn an_outdated_jwt_is_replaced_when_the_watch_is_refused() {
    if !has_programs() {
        return;
    }
    let (keys, place) = (directory(), directory());
    let (key, archive) = (keys.path().join("jwt.key"), Archive::at(place.path()));
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let flag = format!(
        "--auth-token=jwt,sign-method=HS256,priv-key={},ttl=1h",
        key.display()
    );
    let (mut server, _archiver) = archived_server_with_auth(launch().argument(&flag), &archive);

    let add_user = ["--user=root:secret", "user", "add", "worker:secret"];
    succeeds(reevectl([&server], &add_user));
    server.terminate();
    server.restart();

    archive.wait_for(Store::new(&server).put("key", "value"));
}

#[test]
fn a_wrong_password_is_reported_and_ends_a_running_archiver_only_if_it_lasts() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (mut server, archiver) = archived_server_with_auth(launch(), &archive);

    let request = pb::AuthUserChangePasswordRequest {
        name: "root".into(),
        password: "other".into(),
        ..Default::default()
    };
    Store::new(&server).call::<()>(auth_methods::USER_CHANGE_PASSWORD, &request);
    server.terminate();
    server.restart();
    archiver.wait_for_output("authentication failed");

    let restore = [
        "--user=root:other",
        "user",
        "passwd",
        "root",
        "--interactive=false",
    ];
    let mut restore = reevectl([&server], &restore);
    let output = reeve_testing::command::run(&mut restore, b"secret\n", TIMEOUT);
    assert_eq!(output.code, Some(0));
    archive.wait_for(Store::new(&server).put("key", "value"));

    // A pod reads its Secret only when it starts.
    Store::new(&server).call::<()>(auth_methods::USER_CHANGE_PASSWORD, &request);
    archiver.assert_exits_with(1);
}
