//! Runs the command of the RPM's `etcd.service`, with a mock server that prints the configuration file that it would use.

use std::process::Command;

use super::file;

#[test]
fn the_unit_ignores_neither_kind_of_settings() {
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let unit = file("release/rpm/etcd.service").replace("\\\n", " ");
    let line = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart="));
    let script = (line.expect("no command").replace("$$", "$"))
        .replace("/etc/etcd/", "")
        .replace("/usr/bin/etcd", "echo uses $ETCD_CONFIG_FILE");
    let start = |variable: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", &script]).current_dir(&folder);
        let output = command.env("ETCD_CONFIG_FILE", variable).output();
        let output = output.expect("failed to run sh");
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    };
    let write = |name, text| std::fs::write(folder.path().join(name), text).expect("write failed");
    write("etcd.conf", "#ETCD_NAME=a\n");
    assert_eq!(start(""), (Some(0), "uses\n".to_owned()));
    write("etcd.conf.yaml", "name: a\n");
    assert_eq!(start(""), (Some(0), "uses etcd.conf.yaml\n".to_owned()));
    write("etcd.conf", "ETCD_NAME=a\n");
    assert_eq!(start(""), (Some(2), String::new()));
    assert_eq!(start("other"), (Some(0), "uses other\n".to_owned()));
}
