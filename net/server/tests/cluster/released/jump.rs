//! The data of a restored member before and after its revision jump.

use std::fs;
use std::path::Path;

use super::{answers, assert_same, dump, unpack, workload};
use crate::data_directory::{reeveutl, shell};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{programs, run, scheduler};

/// The releases whose restores jump.
const RELEASES: [&str; 1] = ["ad4777cb"];

/// The fixture of a member that has never started, so its jump is due.
const RESTORED: &str = "restored";

/// The fixture of a member that was killed after its jump and further writes.
const JUMPED: &str = "jumped";

fn start(data: &Path) -> Server {
    let launch = Launch::under_test().data_dir(data);
    launch.argument("--bcrypt-cost=4").start()
}

/// The lines of a dump that a restore preserves.
fn restorable(dump: &str) -> String {
    let is_preserved = |line: &&str| {
        let kinds = ["key ", "lease ", "user "];
        kinds.iter().any(|kind| line.starts_with(kind))
    };
    dump.split_inclusive('\n').filter(is_preserved).collect()
}

/// Creates the fixtures with the server under test and the `reevectl` next to it.
pub fn record(folder: &Path) {
    let reevectl = programs::under_test().with_file_name("reevectl");
    let write_answers = |fixture: &str, text: String| {
        let path = folder.join(format!("{fixture}.answers"));
        fs::write(path, text).expect("failed to write the file");
    };

    let original = start(&folder.join("original"));
    let endpoint = original.endpoint();
    run(workload::populate(&endpoint));
    let save = format!("--endpoints={endpoint} snapshot save backup");
    reeveutl(&reevectl, folder, &save);
    let restore = format!("snapshot restore backup --data-dir={RESTORED}");
    reeveutl(&reevectl, folder, &restore);
    write_answers(RESTORED, restorable(&run(dump::state(&endpoint))));

    shell(folder, &format!("cp -a {RESTORED} {JUMPED}"));
    let mut jumped = start(&folder.join(JUMPED));
    run(workload::resume(&jumped.endpoint()));
    write_answers(JUMPED, run(dump::state(&jumped.endpoint())));
    jumped.kill();
}

#[test]
fn restored_data_jumps_exactly_once() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("released::jump") {
        return;
    }
    let dump_of = |release, fixture| {
        let folder = unpack(release, fixture);
        let server = start(folder.path());
        run(dump::state(&server.endpoint()))
    };

    for release in RELEASES {
        let jumped = answers(release, JUMPED);
        assert_same(&dump_of(release, JUMPED), &jumped, release);

        let restored = dump_of(release, RESTORED);
        assert_same(&restorable(&restored), &answers(release, RESTORED), release);
        let revision = restored.split_whitespace().nth(3).expect("an empty dump");
        let revision: i64 = revision.parse().expect("no revision");
        assert!(revision > 1_000_000_000, "{release}: {revision}");
    }
}
