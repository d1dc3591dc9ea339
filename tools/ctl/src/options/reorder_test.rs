//! Flags that precede their command.

use reeve_cli::reordered;
use std::ffi::{OsStr, OsString};

fn arrange(line: &str) -> String {
    let args = line.split(' ').map(OsString::from).collect();
    let args = reordered(&super::program(), args);
    args.join(OsStr::new(" ")).into_string().unwrap()
}

#[test]
fn flags_may_precede_their_command() {
    for (line, expected) in [
        ("r --consistency s get a", "r get --consistency s a"),
        (
            "r --hex --rev=3 get a -w json",
            "r get --hex --rev=3 a -w json",
        ),
        (
            "r -w json --consistency s member list",
            "r member list -w json --consistency s",
        ),
        (
            "r member --learner=true add m",
            "r member add --learner=true m",
        ),
    ] {
        assert_eq!(arrange(line), expected);
    }
    for line in [
        "r -w json --hex get a --rev 3",
        "r --user root get a",
        "r put -- --consistency get",
        "r --nonsense",
        "r --help get",
        "r",
    ] {
        assert_eq!(arrange(line), line);
    }
}
