//! Files that are deleted, moved or copied while their member runs, and the files that the tools leave behind.

use crate::members::Plan;
use crate::network::Rule;
use reeve_api::etcdserverpb::{DefragmentRequest, DefragmentResponse, maintenance_methods};
use reeve_testing::command::isolated;
use reeve_testing::grpc::Client;
use reeve_testing::programs::{built_program, only_for_reeve};
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler, wait};
use std::fs;
use std::ops::Range;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Puts one key for each number. Sixteen values fill a short WAL segment.
fn put_large(server: &Server, numbers: Range<u64>) {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in numbers {
            let value = Random::new(number).bytes(256 << 10);
            let key = format!("key{number}");
            client
                .put(key.as_bytes(), &value)
                .await
                .expect("put failed");
        }
    });
}

fn put(server: &Server, key: &str) {
    let put = async {
        Client::connect(&server.endpoint())
            .await
            .put(key.as_bytes(), b"")
            .await
    };
    run(put).expect("put failed");
}

fn count(server: &Server) -> i64 {
    run(async {
        Client::connect(&server.endpoint())
            .await
            .count(b"k", b"l")
            .await
    })
    .expect("count failed")
}

/// Ends with two checkpoints.
fn defragment(server: &Server) {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let done = client
            .call::<DefragmentResponse>(maintenance_methods::DEFRAGMENT, &DefragmentRequest {});
        done.await.expect("defragmentation failed");
    });
}

/// Runs a script, in which `$0` is `tool`. Returns its standard output and standard error.
fn shell(folder: &Path, tool: &Path, script: &str) -> String {
    let mut shell = isolated("sh");
    let output = shell
        .current_dir(folder)
        .args(["-ec", script])
        .arg(tool)
        .output();
    let output = output.expect("failed to run sh");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{script}: {text}");
    text
}

/// The segments of a member that has prepared its next one, in order.
fn segments(server: &Server, at_least: usize) -> Vec<PathBuf> {
    wait::until_ok(TIMEOUT, || {
        let entries = fs::read_dir(server.data_dir().join("member/wal")).expect("no WAL");
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
        paths.sort();
        if paths.len() >= at_least {
            Ok(paths)
        } else {
            Err(paths)
        }
    })
}

fn assert_restarts_with(server: &mut Server, keys: i64) {
    assert!(server.is_running(), "{}", server.printed());
    server.kill();
    server.restart();
    assert_eq!(count(server), keys);
}

#[test]
fn a_member_that_loses_a_needed_file_stops_and_names_it() {
    let _permit = scheduler::shared();
    if !only_for_reeve("live_files::loss") {
        return;
    }
    let cases = [
        ("rm -r member", "/member/"),
        ("rm -r member/wal", "/member/wal"),
        ("rm member/snap/db", "/member/snap/db was deleted"),
        (
            "cp member/snap/db x; mv x member/snap/db",
            "/member/snap/db was deleted",
        ),
        (
            "mv member/wal/*01.wal .",
            "0000000000000001.wal was deleted",
        ),
    ];
    let mut servers = Vec::new();
    for (number, (script, expected)) in cases.into_iter().enumerate() {
        let server = Launch::under_test().io_of_member(number).start();
        segments(&server, 2);
        // The member may add a file while its directory is being removed.
        shell(
            server.data_dir(),
            Path::new("sh"),
            &format!("({script}) || ({script})"),
        );
        servers.push((server, expected));
    }

    for (mut server, expected) in servers {
        let exit = server.wait_for_exit();
        let failure = exit.stderr.lines().find(|line| line.contains("has failed"));
        assert_eq!(exit.code, Some(1), "{}", exit.stderr);
        assert!(
            failure.is_some_and(|line| line.contains(expected)),
            "{}",
            exit.stderr
        );
    }
}

#[test]
fn a_moved_directory_and_the_one_restored_in_its_place_both_stay_whole() {
    let _permit = scheduler::shared();
    let tool = built_program("reevectl").filter(|_| only_for_reeve("live_files::move"));
    let Some(tool) = tool else { return };
    for io in ["auto", "epoll"] {
        let mut server = Launch::under_test().io(io).start();
        put(&server, "key");
        let folder = server.data_dir().parent().expect("no parent").to_owned();
        let script = format!(
            r#""$0" --endpoints={} snapshot save saved; mv data moved; "$0" snapshot restore saved --data-dir=data
            cp -a data untouched"#,
            server.endpoint()
        );
        shell(&folder, &tool, &script);

        put_large(&server, 0..40);
        defragment(&server);
        let is_noticed = |lines: &[String]| lines.concat().contains("was moved or deleted");
        assert!(server.stderr.wait(TIMEOUT, is_noticed));
        put(&server, "key after the next check");
        server.terminate();

        shell(&folder, &tool, "diff -r data untouched");
        for (name, keys) in [("moved", 42), ("data", 1)] {
            assert_eq!(
                count(&server.launch().data_dir(folder.join(name)).start()),
                keys
            );
        }
    }
}

#[test]
fn deleted_segments_that_a_restart_does_not_need_do_no_harm() {
    let _permit = scheduler::shared();
    if !only_for_reeve("live_files::spares") {
        return;
    }
    let mut server = Launch::under_test().start();
    let next = segments(&server, 2).remove(1);
    fs::remove_file(&next).expect("no segment");
    assert_eq!(
        segments(&server, 2)[1],
        next,
        "an idle member makes it again"
    );

    // The member has just checked its files, so it needs the segment before the next check.
    shell(
        server.data_dir(),
        Path::new("sh"),
        "rm -f member/wal/*02.wal member/wal/*.spare",
    );
    put_large(&server, 0..40);
    assert_restarts_with(&mut server, 40);

    // The member retains old segments for copies of its page file.
    let mut server = Launch::under_test().start();
    put_large(&server, 0..20);
    defragment(&server);
    let oldest = segments(&server, 3).remove(0);
    fs::remove_file(&oldest).expect("no segment");
    wait::until_ok(TIMEOUT, || {
        let open = fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("no process");
        let mut targets = open.flatten().flat_map(|entry| entry.path().read_link());
        let deleted = targets.find(|target| target.to_string_lossy().ends_with(".wal (deleted)"));
        deleted.map_or(Ok(()), Err)
    });
    put(&server, "key");
    assert_restarts_with(&mut server, 21);
}

#[test]
fn a_restore_from_the_page_file_replays_a_wal_that_continues_it() {
    let _permit = scheduler::shared();
    let tool = built_program("reeveutl").filter(|_| only_for_reeve("live_files::replay"));
    let Some(tool) = tool else { return };
    let (mut server, other) = (Launch::under_test().start(), Launch::under_test().start());
    let folder = server.data_dir().parent().expect("no parent").to_owned();
    put(&server, "key in the checkpoint");
    defragment(&server);
    shell(
        &folder,
        &tool,
        "mkdir -p copy/snap; cp data/member/snap/db copy/snap",
    );
    (0..10).for_each(|number| put(&server, &format!("key{number}")));
    server.kill();

    let foreign = other.data_dir().join("member/wal");
    let foreign = format!("cp -r {} copy", foreign.display());
    let corrupt = "cp -r data/member/wal copy; echo x | dd of=$(echo copy/wal/*01.wal) bs=1 seek=4200 conv=notrunc";
    for (prepare, expected, keys) in [
        (
            "cp -r data/member/wal copy",
            "replayed 10 committed records",
            11,
        ),
        ("cp -r data/member/wal copy/snap", "snap/wal is ignored", 1),
        ("true", "no WAL is next to it", 1),
        (&foreign, "does not continue the page file", 1),
        (corrupt, "it is corrupt", 1),
    ] {
        let script = format!(
            r#"rm -rf copy/wal copy/snap/wal restored before; {prepare}; cp -r copy before
            "$0" snapshot restore copy/snap/db --skip-hash-check --data-dir=restored; diff -r copy before"#
        );
        let text = shell(&folder, &tool, &script);
        assert!(text.contains(expected), "{prepare}: {text}");
        assert_eq!(
            count(&server.launch().data_dir(folder.join("restored")).start()),
            keys
        );
    }
}

#[test]
fn a_page_file_that_was_set_aside_is_restored_without_the_later_writes() {
    let _permit = scheduler::shared();
    let tool = built_program("reeveutl").filter(|_| only_for_reeve("live_files::set_aside"));
    let Some(tool) = tool else { return };
    let mut server = Launch::under_test().start();
    let snap = server.data_dir().join("member/snap");
    put(&server, "key in the checkpoint");
    defragment(&server);
    let set_aside = "cp -r . ../snap.bak; cp db db.bak; cp db ../db";
    shell(&snap, &tool, set_aside);
    put(&server, "key by mistake");
    server.kill();

    let restored = server.data_dir().with_file_name("restored");
    for (file, expected, keys) in [
        ("db.bak", "wal is ignored", 1),
        ("../snap.bak/db", "wal is ignored", 1),
        ("../db", "wal is ignored", 1),
        ("db", "revision 2 to 3", 2),
    ] {
        let script = format!(
            r#"rm -rf {0}; "$0" snapshot restore {file} --skip-hash-check --data-dir={0}"#,
            restored.display()
        );
        let text = shell(&snap, &tool, &script);
        assert!(text.contains(expected), "{file}: {text}");
        assert_eq!(count(&server.launch().data_dir(&restored).start()), keys);
    }
}

#[test]
fn a_restore_from_the_page_file_leaves_out_uncommitted_entries() {
    let _permit = scheduler::shared();
    let tool = built_program("reeveutl").filter(|_| only_for_reeve("live_files::uncommitted"));
    let Some(tool) = tool else { return };
    let mut cluster = Plan::new(3).stable_leader().start();
    let leader = cluster.leader();
    put(&cluster.members[leader], "key");
    cluster.network().isolate(leader, Rule::Cut);

    let server = &cluster.members[leader];
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let put = client.put(b"key without a quorum", b"");
        let outcome = tokio::time::timeout(Duration::from_secs(1), put).await;
        assert!(!matches!(outcome, Ok(Ok(_))));
    });
    let folder = server.data_dir().to_owned();
    cluster.kill(leader);

    let restore = r#""$0" snapshot restore member/snap/db --skip-hash-check --data-dir=restored"#;
    let text = shell(&folder, &tool, restore);
    assert!(text.contains("from the WAL"), "{text}");
    assert_eq!(
        count(
            &Launch::under_test()
                .data_dir(folder.join("restored"))
                .start()
        ),
        1
    );
}

#[test]
fn a_tool_that_is_killed_while_it_writes_leaves_no_file() {
    let _permit = scheduler::shared();
    let tool = built_program("reevectl").filter(|_| only_for_reeve("live_files::signals"));
    let Some(tool) = tool else { return };
    let server = Launch::under_test().start();
    put_large(&server, 0..2);
    let pages = server.data_dir().join("member/snap/db");

    for command in [
        &format!("snapshot status {}", pages.display()),
        "snapshot save file",
        "backup .",
    ] {
        let folder = tempfile::tempdir().expect("failed to create a temp dir");
        // The limit on the size of files sends a signal that no program handles.
        let script = format!(r#"ulimit -c 0; ulimit -f 8; exec "$0" {command}"#);
        let mut shell = isolated("sh");
        shell.current_dir(&folder).env("TMPDIR", folder.path());
        shell.env("ETCDCTL_ENDPOINTS", server.endpoint());
        let status = shell.args(["-c", &script]).arg(&tool).status();
        assert!(
            status.expect("failed to run sh").signal().is_some(),
            "{command}"
        );

        for entry in fs::read_dir(&folder).expect("no directory").flatten() {
            assert_eq!(entry.file_name(), ".reeve-backup.lock", "{command}");
        }
    }
}
