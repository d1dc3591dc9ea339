//! Where the image's command `etcd` keeps its data. Each container is a directory tree, with the `ENV` and `WORKDIR` of the Dockerfile.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::file;
use reeve_testing::command::Running;
use reeve_testing::{ports, programs, scheduler};

const READY: &str = "serving client traffic";

struct Container {
    root: tempfile::TempDir,
}

impl Container {
    fn new() -> Self {
        let root =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
        let container = Container { root };
        for directory in ["var/lib/etcd", "var/lib/reeve", "mounted"] {
            std::fs::create_dir_all(container.path(directory)).expect("mkdir failed");
        }
        container
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path.trim_start_matches('/'))
    }

    /// Runs the server, with the directory `mounted` as a volume at `mount_point`.
    fn start(&self, mount_point: &str, flags: &[&str]) -> Running {
        let image = file("Dockerfile");
        let instructions = |name| {
            image
                .lines()
                .filter_map(move |line| line.strip_prefix(name))
        };
        let workdir = instructions("WORKDIR ").next_back().expect("no WORKDIR");
        let variables = instructions("ENV ").filter_map(|line| line.strip_suffix("=/"));
        std::fs::create_dir_all(self.path(mount_point)).expect("mkdir failed");

        let script = r#"mount --bind "$1" "$2" && cd "$3" && shift 3 && exec "$@""#;
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--map-root-user", "sh", "-c", script, "sh"])
            .args(["mounted", mount_point, workdir].map(|path| self.path(path)))
            .arg(programs::under_test())
            .args(flags)
            .envs(variables.map(|name| (name, self.root.path())));
        for flag in ["listen-client", "advertise-client", "listen-peer"] {
            command.arg(format!("--{flag}-urls=http://127.0.0.1:{}", ports::free()));
        }
        Running::start(&mut command)
    }
}

fn has_data(directory: &Path) -> bool {
    directory.join("member/snap/db").exists()
}

#[test]
fn the_command_etcd_keeps_its_data_on_the_mounted_volume() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("the_command_etcd_keeps_its_data_on_the_mounted_volume") {
        return;
    }
    for (mount_point, flags, expected) in [
        ("/var/lib/reeve", &[][..], "data"),
        ("/var/lib/reeve", &["--data-dir=mine"], "mine"),
        ("/var/lib/etcd", &[], "default.etcd"),
        ("/default.etcd", &[], ""),
        ("/bitnami/etcd", &[], "data"),
    ] {
        let container = Container::new();
        container.start(mount_point, flags).wait_for_log(READY);
        let data = container.path("mounted").join(expected);
        assert!(has_data(&data), "{mount_point} {flags:?}");
    }
}

#[test]
fn the_command_etcd_serves_no_empty_store_next_to_data() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("the_command_etcd_serves_no_empty_store_next_to_data") {
        return;
    }
    let container = Container::new();
    container.start("/default.etcd", &[]).wait_for_log(READY);

    for (mount_point, flags) in [
        ("/etcd-data", &[][..]),
        ("/default.etcd", &["--name=renamed"]),
        ("/var/lib/reeve/default.etcd", &[]),
        ("/var/lib/etcd/data", &[]),
        ("/bitnami/etcd/data", &["--data-dir=other"]),
    ] {
        let refusal = format!("{mount_point} holds a member's data");
        container.start(mount_point, flags).wait_for_log(&refusal);
    }
    // A member that names its own directory may share the volume.
    container
        .start("/default.etcd", &["--data-dir=second"])
        .wait_for_log(READY);
}

#[test]
fn the_refusal_names_the_flag_that_drops_an_anonymous_volume() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("the_refusal_names_the_flag_that_drops_an_anonymous_volume") {
        return;
    }
    // Compose keeps the volume that the image declares when another one is added.
    let container = Container::new();
    container.start("/unused", &[]).wait_for_log(READY);

    let flag = format!("--data-dir={}", container.path("/etcd-data").display());
    let refused = container.start("/etcd-data", &[&flag]);
    refused.wait_for_log("docker compose up --renew-anon-volumes");
}
