//! Tests of `make-mirror`.

use crate::servers::{Server, with_each};
use reeve_testing::assert_success;
use reeve_testing::command::Running;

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
fn a_restarted_mirror_removes_deleted_keys_and_asks_about_others() {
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
        destination.ctl("put other 1");
        for key in 1..=4 {
            source.ctl(&format!("put a/{key} 1"));
        }
        assert_eq!(mirror(&[], "4"), "b/1 b/2 b/3 b/4 other");

        for line in ["del a/1", "del a/2", "put a/2 again"] {
            source.ctl(line);
        }
        assert_eq!(mirror(&[], "4"), "b/2 b/3 b/4 other");

        // Revisions 9 to 12. The compaction hides the first deletion.
        for line in [
            "del a/3",
            "put c 1",
            "put c 2",
            "del a/4",
            "compaction 11 --physical",
        ] {
            source.ctl(line);
        }
        let refused = source.run(&line);
        assert!(
            refused.code == Some(1) && refused.stderr.contains("1 key that"),
            "{refused:?}"
        );
        assert!(refused.stderr.contains("\"b/3\""), "{refused:?}");
        assert_eq!(mirror(&["--surplus-keys=keep"], "2"), "b/2 b/3 other");
        assert_eq!(mirror(&["--surplus-keys=delete"], "2"), "b/2 other");
    });
}
