//! Tests of `du`, `top` and `history`.

use crate::servers::{TIMEOUT, with_each};
use reeve_testing::command::Running;
use std::time::Instant;

#[test]
fn usage_is_shown_by_prefix() {
    with_each(|server, program| {
        // etcd cannot measure the history.
        let du = if program.name == "etcd" {
            "du"
        } else {
            "du --no-history"
        };
        for (key, value) in [
            ("/r/pods/a", "123456"),
            ("/r/pods/b", "1"),
            ("/r/svc/a", "1"),
            ("x", "1"),
        ] {
            server.ctl(&format!("put {key} {value}"));
        }
        server.ctl("put x 22");
        let shown = server.ctl(&format!("{du} /r/"));
        let expected = "KEYS  BYTES  VERSIONS  PREFIX\n   2   25 B         2  /r/pods/\n   1   9 B         1  /r/svc/\n   3   34 B         3  total\n";
        let words =
            |text: &str| -> Vec<String> { text.split_whitespace().map(str::to_owned).collect() };
        assert_eq!(words(&shown), words(expected), "{shown}");
        let json = server.ctl(&format!("{du} --limit=1 -w json"));
        let expected = concat!(
            r#"{"prefixes":[{"keys":3,"bytes":34,"versions":3,"prefix":"/r/"}],"#,
            r#""others":{"keys":1,"bytes":3,"versions":2,"prefixes":1},"#,
            r#""total":{"keys":4,"bytes":37,"versions":5}}"#,
        );
        assert_eq!(json.trim_end(), expected);
        assert_eq!(server.run(&["du", "-w", "table"]).code, Some(4));
    });
}

#[test]
fn top_lists_clients_by_user_for_root_only() {
    with_each(|server, program| {
        if program.name == "etcd" {
            for command in [
                "top --clients",
                "quota list",
                "setting set compact-by-space true --yes",
            ] {
                let error = server.run(&Vec::from_iter(command.split(' '))).stderr;
                assert!(error.contains("the endpoint is etcd"), "{command}: {error}");
            }
            return;
        }
        for command in [
            "user add root:pw",
            "user grant-role root root",
            "user add app:pw",
            "role add writer",
            "role grant-permission writer write a",
            "user grant-role app writer",
            "auth enable",
        ] {
            server.ctl(command);
        }
        let denied = server.run(&["--user=app:pw", "top", "--clients"]);
        assert!(denied.stderr.contains("permission denied"));

        let args = "--user=root:pw top --clients --cluster --interval=300ms -w json";
        let top = Running::start(&mut server.command(&args.split(' ').collect::<Vec<_>>()));
        let end = Instant::now() + TIMEOUT;
        loop {
            server.ctl(&format!("--user=app:pw put a {}", "x".repeat(50_000)));
            let sample: serde_json::Value =
                serde_json::from_str(&top.next_stdout_line(|_| true)).unwrap();
            let mut clients = sample["clients"].as_array().unwrap().iter();
            let is_writer = |client: &serde_json::Value| {
                let rate = |name: &str| client[name].as_f64().unwrap();
                client["user"] == "app"
                    && client["address"]
                        .as_str()
                        .unwrap()
                        .starts_with("127.0.0.1:")
                    && rate("writes") > 0.0
                    && rate("received_bytes") > 45_000.0 * rate("writes")
            };
            if clients.any(is_writer) {
                break;
            }
            assert!(Instant::now() < end, "timed out waiting for the writer");
        }
    });
}

#[test]
fn top_counts_live_writes() {
    with_each(|server, _| {
        let mut command = server.command(&["top", "a/", "--interval=300ms", "-w", "json"]);
        let top = Running::start(&mut command);
        let empty = top.next_stdout_line(|_| true);
        assert!(empty.starts_with(r#"{"prefixes":[],"#), "{empty}");
        // `top` prints even before its watch is open, so write until a write is counted.
        let end = Instant::now() + TIMEOUT;
        let busy = loop {
            server.ctl("put a/b/1 1");
            server.ctl("put other/b/1 1");
            let line = top.next_stdout_line(|_| true);
            if !line.contains("[]") {
                break line;
            }
            assert!(
                Instant::now() < end,
                "timed out waiting for a counted write"
            );
        };
        assert!(
            busy.contains(r#""prefix":"a/b/""#) && !busy.contains("other/"),
            "{busy}"
        );
    });
}

#[test]
fn history_shows_all_versions() {
    with_each(|server, _| {
        server.ctl("put k one");
        server.ctl("put k two");
        server.ctl("del k");
        server.ctl("put k one\ntwo\n");
        server.ctl("put other 1");
        server.run_with_stdin(&["put", "k"], b"\xff");
        // Only Reeve knows the times.
        let time = regex::Regex::new(r#" at \S+Z|"time":"[^"]+","#).unwrap();
        let history = |line| time.replace_all(&server.ctl(line), "").into_owned();
        let output = history("history k");
        let expected = "revision 2, version 1: 3 bytes\n+one\n\
                        revision 3, version 2: 3 bytes\n-one\n+two\n\
                        revision 4: deleted\n\
                        revision 5, version 1: 8 bytes\n+one\n+two\n\
                        revision 7, version 2: 1 byte, binary\n";
        assert_eq!(output, expected);
        // Of the compacted history, only the last state remains.
        server.ctl("compaction 3");
        let output = history("history k -w json");
        let lines: Vec<&str> = output.lines().collect();
        let first =
            r#"{"revision":3,"type":"PUT","version":2,"lease":"0000000000000000","value":"two"}"#;
        assert_eq!((lines.len(), lines[0]), (4, first));
        assert_eq!(lines[1], r#"{"revision":4,"type":"DELETE"}"#);
        assert!(lines[3].ends_with(r#""value_base64":"/w=="}"#), "{output}");
        server.ctl("compaction 7");
        assert_eq!(server.ctl("history k").lines().count(), 1);
        let unknown = server.run(&["history", "nothing"]);
        assert_eq!(unknown.code, Some(1), "{unknown:?}");
    });
}
