//! Tests of `put --ttl`, `export`, `import`, `backup`, `cp`, `mv` and `del`.

use crate::servers::{Server, command, oracle, run_command, with_each};
use reeve_testing::assert_success;
use reeve_testing::timeouts;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

#[test]
fn put_with_ttl_grants_a_lease() {
    with_each(|server, _| {
        let output = server.ctl("put a 1 --ttl=1m30s");
        let (lease, rest) = output.split_once(" granted with TTL(90s)\n").unwrap();
        assert_eq!(rest, "OK\n");
        let id = lease.strip_prefix("lease ").unwrap();
        let keys = server.ctl(&format!("lease timetolive {id} --keys"));
        assert!(keys.contains("attached keys([a])"), "{keys}");
        // With JSON output, stdout contains only the response.
        let json = server.run(&["put", "a", "1", "--ttl", "30", "-w", "json"]);
        assert!(json.stdout.starts_with("{\"header\":"), "{json:?}");
        assert!(json.stderr.contains("TTL(30s)"), "{json:?}");
        let leases = server.ctl("lease list");
        for args in [
            &["put", "", "1", "--ttl=30s"][..],
            &["put", "a", "1", "--ttl=0s"],
            &["put", "a", "1", "--ttl=30s", "--lease=1"],
        ] {
            let refused = server.run(args);
            assert!(
                refused.code != Some(0) && !refused.stderr.is_empty(),
                "{refused:?}"
            );
        }
        assert_eq!(server.ctl("lease list"), leases);
    });
}

#[test]
fn keys_and_values_in_arguments_can_be_binary() {
    with_each(|server, _| {
        let run = |args: &[&[u8]]| {
            let args = args.iter().map(|arg| OsStr::from_bytes(arg));
            let output = server.command(&[]).args(args).output().unwrap();
            assert_success!(output.status.code(), "{output:?}");
            output.stdout
        };
        run(&[b"put", b"a\xfe", b"\xff"]);
        let txn = server.run_with_stdin(&["txn"], b"\nput \"a\\xff\" \"\\x80\"\n\n\n");
        assert_success!(txn.code, "{txn:?}");
        assert_eq!(run(&[b"get", b"a\xfe", b"a\xff"]), b"a\xfe\n\xff\n");
        assert_eq!(run(&[b"del", b"--prefix", b"a\xfe"]), b"1\n");
        assert_eq!(run(&[b"get", b"--prefix", b"a"]), b"a\xff\n\x80\n");
    });
}

#[test]
fn backup_contains_the_servers_data() {
    with_each(|server, _| {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let make = format!("backup --keep=1 {}", directory.path().display());
        server.ctl("put a 1");
        server.ctl(&make);
        server.ctl("put a 2");
        let output = server.ctl(&make);
        assert!(output.contains(": revision 3, 2 changes, "), "{output}");
        let files = std::fs::read_dir(directory.path()).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        let backups: Vec<String> = names.filter(|name| name.ends_with(".db")).collect();
        assert!(
            backups.len() == 1 && backups[0].ends_with("-r3.db"),
            "{backups:?}"
        );
    });
}

/// All keys with their values and leases, for comparison.
fn contents(server: &Server) -> String {
    server.ctl("export")
}

#[test]
fn the_json_output_of_etcdctl_is_imported() {
    let Some(etcdctl) = oracle("etcdctl") else {
        return;
    };
    with_each(|server, _| {
        server.run_with_stdin(&["put", "bytes"], b"\xff\0\n");
        server.ctl("put leased 1 --ttl=1000");
        server.run(&["put", "empty", ""]);
        let mut get = command(&etcdctl);
        get.args(timeouts::CLIENT_FLAGS);
        get.args([
            "--endpoints",
            &server.client,
            "get",
            "",
            "--prefix",
            "-w",
            "json",
        ]);
        let output = run_command(get, b"");
        assert_success!(output.code, "{output:?}");
        let (json, before) = (output.bytes, contents(server));
        server.run(&["del", "", "--prefix"]);
        assert_eq!(
            server.run_with_stdin(&["import"], &json).stdout,
            "3 keys imported\n"
        );
        assert_eq!(contents(server), before);
        let leases = server.ctl("lease list");
        server.ctl(&format!("lease revoke {}", leases.lines().last().unwrap()));
        let imported = server.run_with_stdin(&["import"], &json);
        assert!(
            imported.stdout == "2 keys imported\n" && imported.stderr.contains("skipped 1 key "),
            "{imported:?}"
        );
        assert_eq!(server.ctl("export leased"), "");

        let imported = server.run_with_stdin(&["import", "--drop-missing-leases"], &json);
        assert_eq!(imported.stdout, "3 keys imported\n");
        assert_eq!(
            server.ctl("export leased"),
            "{\"key\":\"leased\",\"value\":\"1\"}\n"
        );
    });
}

#[test]
fn export_and_import_round_trip() {
    with_each(|server, program| {
        let bytes = server.run_with_stdin(&["put", "bytes"], b"\xff\0\n");
        assert_eq!(bytes.code, Some(0));
        server.ctl("put a/text line\n2 --ttl=1000");
        server.ctl("put a/empty 1");
        assert_eq!(
            server
                .run_with_stdin(&["txn"], b"\nput a/empty ''\n\n\n")
                .code,
            Some(0)
        );
        let text = contents(server);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], r#"{"key":"a/empty","value":""}"#);
        assert!(
            lines[1].starts_with(r#"{"key":"a/text","value":"line\n2","lease":""#),
            "{text}"
        );
        assert!(lines[1].ends_with(r#","ttl":1000}"#), "{text}");
        assert_eq!(lines[2], r#"{"key":"bytes","value_base64":"/wAK"}"#);
        assert_eq!(server.ctl("export a/").lines().count(), 2);

        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let file = directory.path().join("keys.jsonl");
        let name = file.to_str().unwrap();
        let output = server.run(&["export", "--output", name]);
        assert!(
            output.stdout.starts_with("3 keys of revision "),
            "{output:?}"
        );
        let copy = Server::start(program);
        assert_eq!(copy.ctl(&format!("import {name}")), "3 keys imported\n");
        assert_eq!(contents(&copy), text);
        let lost = server.run(&["export", "--output", "/nowhere/keys"]);
        assert_eq!(lost.code, Some(6), "{lost:?}");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    });
}

#[test]
fn a_failed_import_reports_where_to_resume() {
    with_each(|server, _| {
        let line = |number: usize| format!("{{\"key\":\"k{number:03}\",\"value\":\"{number}\"}}\n");
        let lines: Vec<String> = (0..300).map(line).collect();
        let broken = [&lines[..290], &["{\"key\":\n".to_owned()], &lines[290..]].concat();
        let failed =
            server.run_with_stdin(&["import", "--max-txn-ops=100"], broken.concat().as_bytes());
        assert_eq!(failed.code, Some(3), "{failed:?}");
        assert!(failed.stderr.contains("line 291: "), "{failed:?}");
        assert!(failed.stderr.contains("--skip 200"), "{failed:?}");
        assert_eq!(
            server.ctl("get k --prefix --keys-only").lines().count(),
            400
        );
        // A duplicate key, a blank line, a byte order mark and a CRLF.
        let rest = format!("\u{feff}{}\r\n\n{}", lines.concat(), line(5));
        let done = server.run_with_stdin(&["import", "--skip=200"], rest.as_bytes());
        assert_eq!(done.stdout, "101 keys imported\n", "{done:?}");
        assert_eq!(server.ctl("export").lines().count(), 300);
        let skip_past_end = server.run_with_stdin(&["import", "--skip=9"], lines[0].as_bytes());
        assert_eq!(skip_past_end.code, Some(128), "{skip_past_end:?}");
    });
}

#[test]
fn cp_and_mv_copy_and_rename_keys() {
    with_each(|server, _| {
        let lines: String = (0..150)
            .map(|number| format!("{{\"key\":\"a/{number:03}\",\"value\":\"{number}\"}}\n"))
            .collect();
        server.run_with_stdin(&["import"], lines.as_bytes());
        server.ctl("put one 1 --ttl=500");
        assert_eq!(server.ctl("cp one two"), "1 key copied\n");
        let leases = server.ctl("get one two --write-out=json") + &server.ctl("export two");
        assert!(leases.contains("\"ttl\":500"), "{leases}");

        let shown = server.ctl("mv a/ b/ --prefix --dry-run");
        assert!(shown.starts_with("a/000 -> b/000\n"), "{shown}");
        assert!(shown.ends_with("150 keys would be moved\n"), "{shown}");
        assert_eq!(server.ctl("cp a/ b/ --prefix"), "150 keys copied\n");
        // Run the copy again, as after an interruption.
        server.ctl("del b/007");
        assert_eq!(
            server.ctl("cp a/ b/ --prefix"),
            "1 key copied, 149 already copied\n"
        );
        // An existing destination key is not overwritten.
        server.ctl("put b/005 theirs");
        let conflicting_move = server.run(&["mv", "a/", "b/", "--prefix"]);
        assert_eq!(conflicting_move.code, Some(1), "{conflicting_move:?}");
        assert_eq!(conflicting_move.stdout, "149 keys moved\n");
        assert!(
            conflicting_move
                .stderr
                .contains("a/005 skipped: b/005 has a different value"),
            "{conflicting_move:?}"
        );
        assert_eq!(server.ctl("get b/005"), "b/005\ntheirs\n");
        assert_eq!(server.ctl("mv a/ b/ --prefix --overwrite"), "1 key moved\n");
        assert_eq!(server.ctl("get b/005"), "b/005\n5\n");
        assert_eq!(server.ctl("get a/ --prefix"), "");
        assert_eq!(server.ctl("export b/").lines().count(), 150);
        for args in [
            &["mv", "b/", "b/c/", "--prefix"][..],
            &["cp", "b/", "b/", "--prefix"],
            &["cp", "", "x"],
            &["cp", "nothing", "x"],
        ] {
            let refused = server.run(args);
            assert!(
                refused.code != Some(0) && !refused.stderr.is_empty(),
                "{refused:?}"
            );
        }
    });
}

/// A client increments the last key until it is moved. No increment may be lost.
#[test]
fn mv_does_not_lose_concurrent_writes() {
    with_each(|server, _| {
        let line = |number| format!("{{\"key\":\"a/{number:04}\",\"value\":\"0\"}}\n");
        let lines: String = (0..10_000).map(line).collect();
        let imported = server.run_with_stdin(&["import"], lines.as_bytes());
        assert_success!(imported.code, "{imported:?}");
        let put_if_present = |value: u64| {
            let input = format!("ver(\"a/9999\") > \"0\"\n\nput a/9999 {value}\n\n\n");
            let output = server.run_with_stdin(&["txn"], input.as_bytes());
            assert_success!(output.code, "{output:?}");
            output.stdout.starts_with("SUCCESS")
        };
        let mut last = 1;
        assert!(put_if_present(last));
        let command = server.command(&["mv", "a/", "b/", "--prefix"]);
        let moving = std::thread::spawn(move || run_command(command, b""));
        // If `mv` fails, the key is never moved.
        while !moving.is_finished() && put_if_present(last + 1) {
            last += 1;
        }
        let moved = moving.join().unwrap();
        assert_success!(moved.code, "{moved:?}");
        assert_eq!(moved.stdout, "10000 keys moved\n", "{moved:?}");
        assert_eq!(server.ctl("get b/9999"), format!("b/9999\n{last}\n"));
        assert_eq!(server.ctl("get a/ --prefix"), "");
    });
}

/// Runs a command on a pseudo-terminal with `typed` as its input.
fn run_on_terminal(server: &Server, args: &[&str], typed: &str) -> (String, Option<i32>) {
    let inner = server.command(args);
    let mut outer = command("python3");
    let script =
        "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
    outer
        .args(["-c", script])
        .arg(inner.get_program())
        .args(inner.get_args());
    let response = run_command(outer, typed.as_bytes());
    // The terminal merges stderr into stdout.
    timeouts::assert_no_timeout(response.code, &response.stdout);
    (response.stdout, response.code)
}

#[test]
fn large_deletions_on_a_terminal_need_confirmation() {
    with_each(|server, _| {
        let lines = |count: usize| -> String {
            let line = |number| format!("{{\"key\":\"k{number}\",\"value\":\"\"}}\n");
            (0..count).map(line).collect()
        };
        server.run_with_stdin(&["import"], lines(101).as_bytes());
        let shown = server.ctl("del k --prefix --dry-run");
        assert!(shown.starts_with("k0\nk1\nk10\n"), "{shown}");
        assert!(shown.ends_with("\n101 keys would be deleted\n"), "{shown}");

        let delete = ["del", "k", "--prefix"];
        let (output, code) = run_on_terminal(server, &delete, "n\n");
        assert!(
            output.contains("101 keys will be deleted. Continue? [y/N]"),
            "{output}"
        );
        assert_eq!((code, server.ctl("export").lines().count()), (Some(1), 101));
        let (output, code) = run_on_terminal(server, &delete, "y\n");
        assert!(output.ends_with("101\r\n") && code == Some(0), "{output}");

        server.run_with_stdin(&["import"], lines(101).as_bytes());
        let (output, _) = run_on_terminal(server, &["del", "k", "--prefix", "--yes"], "");
        assert_eq!(output, "101\r\n");
        server.run_with_stdin(&["import"], lines(100).as_bytes());
        let (output, _) = run_on_terminal(server, &delete, "");
        assert_eq!(output, "100\r\n");
        // Scripts are never prompted.
        server.run_with_stdin(&["import"], lines(101).as_bytes());
        assert_eq!(server.ctl("del k --prefix"), "101\n");
    });
}
