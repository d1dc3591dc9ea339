//! Tests of `make-mirror`.

use crate::servers::{Server, TIMEOUT, with_each};
use reeve_testing::command::Running;
use reeve_testing::{assert_success, wait_until};

#[test]
fn the_initial_copy_is_paged_by_size() {
    with_each(|source, program| {
        let destination = Server::start(program);
        for key in 0..10 {
            let output = source.run_with_stdin(&["put", &format!("a/{key}")], &vec![b'x'; 100_000]);
            assert_success!(output.code, "{output:?}");
        }
        // The ten values do not fit into one response.
        let mirror = Running::start(&mut source.command(&[
            "make-mirror",
            "--max-recv-bytes=500000",
            "--prefix=a/",
            "--report-interval=20ms",
            &destination.client,
        ]));
        mirror.next_stdout_line(|line| line == "10");
        source.ctl("put a/later 1");
        mirror.next_stdout_line(|line| line == "11");
        assert!(source.ctl("get a/ --prefix") == destination.ctl("get a/ --prefix"));
    });
}

#[test]
fn a_mirror_deletes_at_its_start_only_when_told_to() {
    with_each(|source, program| {
        let destination = Server::start(program);
        let line = [
            "make-mirror",
            "--prefix=a/",
            "--dest-prefix=b/",
            "--report-interval=20ms",
            &destination.client,
        ];
        let mirror = |flags: &[&str], changes: &str| {
            let running = Running::start(&mut source.command(&[&line, flags].concat()));
            running.next_stdout_line(|line| line == changes);
            let keys = destination.ctl("get b --from-key --keys-only");
            Vec::from_iter(keys.split_whitespace()).join(" ")
        };
        let assert_refused = |key: &str| {
            let before = destination.ctl("get b --from-key");
            let mut refused = Running::start(&mut source.command(&line));
            wait_until!(
                TIMEOUT,
                refused.process.exit_status().is_some()
                    || destination.ctl("get b --from-key") != before,
                "the mirror did not exit"
            );
            assert_eq!(destination.ctl("get b --from-key"), before);

            let output = refused.finish(TIMEOUT);
            let named = format!("1 key that the source lacks:\n  {key:?}\n");
            assert!(
                output.code == Some(1) && output.stderr.contains(&named),
                "{output:?}"
            );
        };

        // The source once had a key with the name of the destination's own.
        for line in ["put a/own 1", "del a/own", "put a/1 1", "put a/2 1"] {
            source.ctl(line);
        }
        destination.ctl("put other 1");
        destination.ctl("put b/own 1");
        assert_refused("b/own");
        destination.ctl("del b/own");
        assert_eq!(mirror(&[], "2"), "b/1 b/2 other");

        // A key that was deleted and created again is not surplus.
        source.ctl("del a/2");
        source.ctl("put a/2 again");
        assert_eq!(mirror(&[], "2"), "b/1 b/2 other");

        destination.ctl("put b/1 rewritten");
        source.ctl("del a/1");
        assert_refused("b/1");
        assert_eq!(mirror(&["--surplus-keys=keep"], "1"), "b/1 b/2 other");
        assert_eq!(mirror(&["--surplus-keys=delete"], "2"), "b/2 other");
    });
}
