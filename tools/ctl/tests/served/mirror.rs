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
