//! A continuous backup in a mock of S3 on loopback.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::tools::{
    Archive, assert_contains, directory, fails, has_programs, reevectl, succeeds, wait_until,
};
use reeve_testing::http1::Http;
use reeve_testing::s3_mock::{Mock, error};
use reeve_testing::server::Server;

/// An archive in the mock's bucket.
pub fn archive_in(mock: &Mock) -> Archive {
    Archive {
        place: "s3://backups/reeve".to_owned(),
        flags: vec![format!("--s3-endpoint={}", mock.url)],
    }
}

fn archived_seconds(server: &Server) -> f64 {
    let metrics = Http::connect(&server.endpoint())
        .request("GET", "/metrics", &[], "")
        .body;
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix("reeve_backup_archived_timestamp_seconds "));
    value.unwrap().parse().unwrap()
}

#[test]
fn an_outage_of_s3_shows_in_the_metric_and_loses_nothing() {
    if !has_programs() {
        return;
    }
    let mock = Mock::start();
    let archive = archive_in(&mock);
    let (server, store, archiver) = archived_server(&archive, &[]);
    archive.wait_for(store.put("before", "1"));

    mock.inject(|_| error(403, "AccessDenied"));
    let outage_began = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    store.put("during", "2");
    archiver.wait_for_output("failed to store changes");
    let revision = store.put("during", "3");
    assert!(archived_seconds(&server) <= outage_began);

    mock.inject(|_| None);
    archive.wait_for(revision);
    wait_until("the metric", || archived_seconds(&server) > outage_began);
    wait_until("a merge", || {
        store.put("after", "4");
        mock.count("DELETE") > 1
    });
    archiver.stop();
    assert_eq!(archive.histories().len(), 1);
    assert_eq!(Store::new(&archive.restore(&[]).0).state(), store.state());
}

#[test]
fn keep_deletes_only_after_reading_back_the_new_backup() {
    if !has_programs() {
        return;
    }
    let (mock, server, work) = (Mock::start(), launch().start(), directory());
    let (archive, store) = (archive_in(&mock), Store::new(&server));
    let backup_command = || {
        store.put("key", "value");
        let mut command = reevectl([&server], &["backup", "--keep=1", &archive.place]);
        command
            .args(&archive.flags)
            .arg("--work-dir")
            .arg(work.path());
        command
    };
    let back_up = || succeeds(backup_command());
    let backups = || {
        mock.state()
            .objects
            .keys()
            .filter(|key| key.ends_with(".db"))
            .count()
    };
    back_up();
    mock.inject(|request| {
        request.body.reverse();
        None
    });
    assert_contains(&fails(backup_command()), &["differs from what was stored"]);
    assert_eq!(backups(), 1);
    mock.inject(|request| {
        error(403, "AccessDenied").filter(|_| request.headers.contains_key("range"))
    });
    assert_contains(
        &back_up(),
        &["failed to delete old backups", "AccessDenied"],
    );
    assert_eq!(backups(), 2);
    mock.inject(|_| None);
    mock.state().is_versioned = true;
    assert_contains(&back_up(), &["versioning enabled"]);
    assert_eq!((backups(), mock.state().objects.len()), (1, 2));
}
