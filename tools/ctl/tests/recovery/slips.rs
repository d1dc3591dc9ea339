//! Operators' slips with `backup`.

use crate::cluster::launch;
use crate::s3::archive_in;
use crate::tools::{Archiver, assert_contains, directory, fails, has_programs, reevectl, succeeds};
use reeve_testing::command::Running;
use reeve_testing::s3_mock::{Mock, error};
use std::time::Duration;

#[test]
fn only_a_new_directory_that_looks_like_a_subcommand_is_refused() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let work = directory();
    let backup = |line: &str| {
        let mut command = reevectl([&server], &["backup"]);
        command.args(line.split(' ')).current_dir(&work);
        command
    };

    for word in ["list", "restore", "verfy", "stauts", "adop"] {
        assert_contains(&fails(backup(word)), &[&format!("./{word}")]);
    }
    fails(backup("status"));
    assert_eq!(work.path().read_dir().unwrap().count(), 0);

    for word in ["./list", "list", "a", "ver", "lists", "status/"] {
        succeeds(backup(&format!("{word} --keep=1")));
        assert!(work.path().join(word).is_dir());
    }
    assert_contains(&succeeds(backup("ver a")), &["ok: "]);
}

#[test]
fn adopt_warns_of_a_recent_backup_by_the_identity_that_doctor_shows() {
    if !has_programs() {
        return;
    }
    let [old, new] = [launch().start(), launch().start()];
    let work = directory();
    let place = work.path().to_str().unwrap();
    succeeds(reevectl([&old], &["backup", place]));

    let report = succeeds(reevectl([&old], &["doctor", "-w=json"]));
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    let identity = report["cluster_identity"].as_str().unwrap();
    assert_contains(&succeeds(reevectl([&old], &["doctor"])), &[identity]);

    let unconfirmed = fails(reevectl([&new], &["backup", "adopt", place]));
    assert_contains(
        &unconfirmed,
        &[&format!("Warning: cluster {identity} was backed up")],
    );
}

#[test]
fn an_archiver_with_another_sse_c_key_exits() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let mock = Mock::start();
    let archive = archive_in(&mock);
    let command = |key: Option<&str>| {
        let mut command = reevectl([&server], &["backup", "--continuous", &archive.place]);
        command.args(&archive.flags);
        if let Some(key) = key {
            command
                .env("AWS_SERVER_SIDE_ENCRYPTION", "sse-c")
                .env("AWS_SSE_CUSTOMER_KEY_BASE64", key);
        }
        command
    };
    mock.inject(|request| {
        request.headers.get("range")?;
        match request
            .headers
            .get("x-amz-server-side-encryption-customer-key")
        {
            Some(key) if key == "b2xk" => None,
            Some(_) => error(403, "AccessDenied"),
            None => error(400, "InvalidRequest"),
        }
    });

    let archiver = Archiver::spawn(command(Some("b2xk")));
    archiver.wait_for_output("Snapshot stored");
    archiver.stop();

    for key in [Some("bmV3"), None] {
        let output = Running::start(&mut command(key)).finish(Duration::from_secs(60));
        assert_eq!(output.code, Some(1));
        assert_contains(&output.stderr, &["To change the SSE-C key"]);
    }
    Archiver::spawn(command(Some("b2xk"))).wait_for_output("Continuing history");
}
