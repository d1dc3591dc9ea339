//! Tests `deploy/Procfile`: runs each command in a shell, as process managers do.

use std::process::Stdio;

use super::host::Host;
use super::{assert_one_cluster, file, folder_with_reeve, path_with};
use reeve_testing::launch::Process;
use reeve_testing::scheduler;

#[test]
fn the_procfile_starts_three_members() {
    let _permit = scheduler::shared();
    let Some(host) = Host::isolated("the_procfile_starts_three_members") else {
        return;
    };
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let path = path_with(&folder_with_reeve(folder.path()));
    let text = file("Procfile");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut processes = Vec::new();
    let mut endpoints = Vec::new();
    for line in lines {
        let (_, command) = line.split_once(": ").expect("expected NAME: COMMAND");
        let url = command
            .split_whitespace()
            .skip_while(|word| *word != "--advertise-client-urls")
            .nth(1);
        let endpoint = url.and_then(|url| url.strip_prefix("http://"));
        endpoints.push(endpoint.expect("no advertised URL").to_string());
        let child = host
            .shell(&format!("exec {command}"))
            .current_dir(folder.path())
            .env("PATH", &path)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        processes.push(Process::from(child.expect("failed to start the shell")));
    }
    assert_eq!(endpoints.len(), 3, "{text}");
    host.within(|| assert_one_cluster(&endpoints));
    drop(processes);
    // Each member has a data directory named after it.
    for name in ["reeve1", "reeve2", "reeve3"] {
        let data = folder.path().join(format!("{name}.etcd"));
        assert!(data.is_dir(), "{} is missing", data.display());
    }
}
