//! Tests `deploy/Dockerfile`: runs its default command in a network namespace, under a container engine's default seccomp
//! restrictions.

use std::process::{Command, Stdio};

use super::host::Host;
use super::profile::run_confined;
use super::seccomp::container_default_profile;
use super::{Processes, assert_one_cluster, file};
use reeve_testing::{programs, scheduler};

#[test]
fn the_command_of_the_image_serves_and_keeps_its_data_in_the_volume() {
    let test = "the_command_of_the_image_serves_and_keeps_its_data_in_the_volume";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let Some(host) = Host::isolated(test) else {
        return;
    };
    let text = file("Dockerfile");
    let instruction = |name: &str| {
        let found = text.lines().find_map(|line| line.strip_prefix(name));
        found.unwrap_or_else(|| panic!("the image has no {name}"))
    };
    let words: Vec<String> =
        serde_json::from_str(instruction("CMD ")).expect("invalid argument list");
    assert_eq!(words, ["reeve-start"]);
    let volume =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let (mounted, volume_path) = (instruction("VOLUME "), volume.path().to_string_lossy());
    let server = programs::under_test();
    let binaries = server.parent().expect("no parent directory");
    let mut command = Command::new("/bin/sh");
    command
        .args([
            "-c",
            &file("image/reeve-start").replace(mounted, &volume_path),
        ])
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", binaries.display()))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    host.within(|| {
        let child = run_confined(&container_default_profile(), || command.spawn());
        let _processes = Processes(vec![child.expect("failed to run the server")]);
        // Traffic to a published port arrives at a different address than the advertised one.
        assert_one_cluster(&["127.0.0.2:2379".to_owned()]);
    });
    assert!(volume.path().join("data").is_dir(), "no data directory");
}
