//! Compares `reevectl` with etcdctl by running the same scripts with both.

use super::path_of;
use reeve_bbolt::Database;
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::programs::{Oracle, built_program};
use reeve_testing::server::Launch;
use reeve_testing::session::run::{Transcript, run};
use reeve_testing::session::script::Script;
use reeve_testing::{scheduler, wait_until};
use std::time::Duration;

/// Each entry is a script name and a fragment of the reported difference.
const INTENDED_DIFFERENCES: &[(&str, &str)] = &[
    // reevectl also prints Reeve's version.
    ("put_and_get", "$ version"),
    // etcdctl exits with a stack trace.
    ("transactions", "Unknown result op"),
    // etcdctl prints the available subcommands and exits with 0.
    ("leases", "$ lease nonsense"),
    ("endpoint_and_members", "$ endpoint nonsense"),
    ("endpoint_and_members", "$ alarm nonsense"),
    ("downgrade", "$ downgrade nonsense"),
];

fn compare_clients(names: &[&str]) {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("session::clients") else {
        return;
    };
    let Some(reevectl) = built_program("reevectl") else {
        return;
    };
    let mut differences = Vec::new();
    for name in names {
        let script = Script::read(&path_of(name));
        let run_with = |client| -> Transcript {
            let launch = Launch::under_test().argument("--bcrypt-cost=4");
            run(&script, launch.start(), client)
        };
        let (expected, actual) = std::thread::scope(|scope| {
            let etcdctl_run = scope.spawn(|| run_with(oracle.etcdctl()));
            let reevectl_run = scope.spawn(|| run_with(reevectl.clone()));
            (etcdctl_run.join(), reevectl_run.join())
        });
        let expected = expected.expect("the etcdctl session panicked");
        let actual = actual.expect("the reevectl session panicked");
        let found = expected.differences_of_clients(&actual).into_iter();
        let is_intended = |text: &String| {
            let matches_entry =
                |(script, line): &(&str, &str)| script == name && text.contains(line);
            INTENDED_DIFFERENCES.iter().any(matches_entry)
        };
        let found = found.filter(|text| !is_intended(text));
        differences.extend(found.map(|text| format!("{name}.session, {text}")));
    }
    assert!(
        differences.is_empty(),
        "{} steps differ (- etcdctl, + reevectl):\n\n{}",
        differences.len(),
        differences.join("\n")
    );
}

#[test]
fn keys_and_watches() {
    compare_clients(&[
        "put_and_get",
        "delete",
        "transactions",
        "watch",
        "compaction",
    ]);
}

#[test]
fn leases_members_and_users() {
    compare_clients(&[
        "leases",
        "endpoint_and_members",
        "members",
        "downgrade",
        "users_and_roles",
        "turns",
        "authorization",
    ]);
}

/// Covers the commands that need two clusters or write a file.
#[test]
fn make_mirror_and_snapshot_save_work() {
    let _permit = scheduler::shared();
    let Some(program) = built_program("reevectl") else {
        return;
    };
    let servers = [(); 2].map(|()| Launch::under_test().start());
    let [source, copy] = servers.each_ref().map(|server| Etcdctl {
        program: program.clone(),
        endpoint: server.endpoint(),
    });
    let run = |client: &Etcdctl, words: &str| {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        let response = client.request(&words);
        let stderr = String::from_utf8_lossy(&response.stderr);
        assert_eq!(response.code, Some(0), "{words:?}: {stderr}");
        String::from_utf8(response.stdout).expect("invalid UTF-8")
    };
    for key in ["m/1", "m/2", "other"] {
        run(&source, &format!("put {key} before"));
    }
    let words = [
        "make-mirror",
        &copy.endpoint,
        "--prefix=m/",
        "--dest-prefix=c/",
    ];
    let mirror = source.start(&words.map(str::to_owned));
    let await_copy = |expected: &str| {
        let copied = || run(&copy, "get a --from-key");
        wait_until!(
            Duration::from_secs(30),
            copied() == expected,
            "{}",
            copied()
        );
    };
    await_copy("c/1\nbefore\nc/2\nbefore\n");
    run(&source, "put m/1 after");
    run(&source, "del m/2");
    run(&source, "put other after");
    run(&source, "put m/3 after");
    await_copy("c/1\nafter\nc/3\nafter\n");
    drop(mirror);
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let file = folder.path().join("snapshot");
    let printed = run(&source, &format!("snapshot save {}", file.display()));
    let expected = format!(
        "Snapshot saved at {}\nServer version 3.7.0\n",
        file.display()
    );
    assert_eq!(printed, expected);
    let database = Database::open(std::fs::read(&file).expect("failed to read the file"))
        .expect("invalid snapshot");
    assert!(database.has_hash());
    assert_eq!(
        folder
            .path()
            .read_dir()
            .expect("failed to list the directory")
            .count(),
        1
    );
}
