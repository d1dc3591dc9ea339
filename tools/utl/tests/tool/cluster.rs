//! Restores several members from one snapshot, then adds another.

use crate::servers::{Oracle, Program, Server, free_url, reeveutl};
use reeve_bbolt::schema::{self, RevisionKey};
use reeve_bbolt::{FileWriter, WriteError};
use reeve_engine::mvcc::KeyValue;

/// A snapshot in etcd's format, with one key per revision starting at 2.
fn snapshot(revisions: i64) -> Vec<u8> {
    let fill = |writer: &mut FileWriter| -> Result<(), WriteError> {
        writer.bucket(schema::KEY)?;
        for main in 2..=revisions {
            let (mut value, key) = (Vec::new(), format!("key/{main:05}"));
            let kv = KeyValue {
                key: key.as_bytes(),
                create_revision: main,
                mod_revision: main,
                version: 1,
                lease: 0,
                value: b"value",
                value_length: 5,
            };
            kv.encode(&mut value);
            let revision = RevisionKey {
                main,
                ..RevisionKey::default()
            };
            writer.put(&revision.encode(), &value)?;
        }
        writer.bucket(schema::META)
    };
    let mut measuring = FileWriter::measuring();
    fill(&mut measuring).unwrap();
    let mut writer = FileWriter::writing(measuring.finish().unwrap());
    fill(&mut writer).unwrap();
    writer.finish().unwrap();
    writer.take()
}

#[test]
fn members_restore_from_one_snapshot_and_another_joins() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::fs::write(path("snapshot"), snapshot(3000)).unwrap();
    let peers = [free_url(), free_url()];
    let cluster = format!("a={},b={}", peers[0], peers[1]);
    let begin = |(name, peer): (&str, &String)| {
        let restored = reeveutl(&[
            "snapshot",
            "restore",
            path("snapshot").to_str().unwrap(),
            "--skip-hash-check",
            &format!("--name={name}"),
            &format!("--data-dir={}", path(name).display()),
            &format!("--initial-cluster={cluster}"),
            &format!("--initial-advertise-peer-urls={peer}"),
        ]);
        assert_eq!(restored.code, Some(0), "{}", restored.stderr);
        Server::spawn(
            &oracle,
            Program::Reeve,
            &path(name),
            name,
            peer,
            &cluster,
            "new",
        )
    };
    let mut members: Vec<Server> = ["a", "b"].into_iter().zip(&peers).map(begin).collect();
    members.iter_mut().for_each(Server::wait);
    members[0].ctl("put key/later value");
    // The restored history is not in any Raft log, so the new member must receive a snapshot.
    let peer = free_url();
    members[1].ctl(&format!("member add c --peer-urls={peer}"));
    let cluster = format!("{cluster},c={peer}");
    let mut joined = Server::spawn(
        &oracle,
        Program::Reeve,
        &path("c"),
        "c",
        &peer,
        &cluster,
        "existing",
    );
    joined.wait();
    members.push(joined);
    let hashes = members.iter().map(|member| {
        let count = member.ctl("get key/ --prefix --count-only -w fields");
        assert!(count.ends_with("\"Count\" : 3000\n"), "{count}");
        // After that linearizable read, the member has the last write.
        let hash = member.ctl("endpoint hashkv -w json");
        hash.split("\"hash\":").nth(1).unwrap().to_owned()
    });
    let hashes: Vec<String> = hashes.collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}
