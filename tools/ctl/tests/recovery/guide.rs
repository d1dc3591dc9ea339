//! Runs the command blocks of `docs/operating/backup.md` in their order, on one member, with its paths and addresses replaced.

use crate::cluster::{Store, launch};
use crate::tools::{Archive, Archiver, directory, has_programs, now, succeeds};
use age::secrecy::ExposeSecret as _;
use reeve_testing::s3_mock::Mock;
use std::path::Path;
use std::process::Command;

const GUIDE: &str = include_str!("../../../../docs/operating/backup.md");

/// The commands of all `sh` blocks, without comments. Lines that `&&` joins are separate commands.
fn commands() -> Vec<String> {
    let blocks = GUIDE.split("```sh\n").skip(1);
    let text: String = blocks
        .map(|rest| rest.split("```").next().unwrap())
        .collect();
    let without_comment = |line: &str| line.split(" #").next().unwrap().trim().to_owned();
    text.replace("\\\n", "")
        .replace(" &&\n", "\n")
        .lines()
        .map(without_comment)
        .collect()
}

fn localized(line: &str, peer_url: &str, bucket: &Mock) -> String {
    line.replace("/var/backups/", "")
        .replace("/var/lib/reeve/", "")
        .replace(",m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380", "")
        .replace("http://10.0.0.1:2380", peer_url)
        .replace("https://minio.example.org:9000", &bucket.url)
        .replace("my-bucket", "backups")
}

fn shell(line: &str, folder: &Path, endpoint: &str, bucket: &Mock) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_reevectl")).parent().unwrap();
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", &format!("exec {line}")])
        .current_dir(folder);
    command.env_clear().envs([
        ("PATH", &*format!("{}:/usr/bin:/bin", programs.display())),
        ("TMPDIR", folder.to_str().unwrap()),
        ("ETCDCTL_ENDPOINTS", endpoint),
        ("ETCDCTL_DIAL_TIMEOUT", "60s"),
        ("ETCDCTL_COMMAND_TIMEOUT", "60s"),
        ("AWS_ENDPOINT_URL", &bucket.url),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    command
}

#[test]
#[allow(deprecated, reason = "age-keygen generates X25519 keys by default")]
fn the_commands_of_the_guide_work() {
    if !has_programs() {
        return;
    }
    let (temporary, bucket, key) = (
        directory(),
        Mock::start(),
        age::x25519::Identity::generate(),
    );
    let (folder, launch) = (temporary.path(), launch());
    let url = launch.cluster_config().peer_url;
    let launch = launch.member("m1", &url, &format!("m1={url}"));
    let mut server = launch.data_dir(folder.join("data")).start();
    let endpoint = server.endpoint();
    let (mut archivers, mut time) = (Vec::<Archiver>::new(), String::new());
    for line in commands() {
        let line = localized(&line, &url, &bucket)
            .replace("age1...", &key.to_public().to_string())
            .replace("2026-12-30 14:30", &time);
        let mut urls = line.split("http").skip(1);
        assert!(urls.all(|rest| rest.contains("://127.0.0.1:")), "{line}");
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["systemctl", "stop", "reeve"] => server.terminate(),
            ["systemctl", "start", .., "reeve"] => server.restart(),
            ["systemctl", "stop", "reeve-backup"] => archivers.remove(0).stop(),
            ["systemctl", "start", "reeve-backup"] => {
                let restored = Archive::at(&folder.join("restored.db")).restore(&[]).0;
                assert_eq!(Store::new(&restored).contents(), ["key=good"]);
                archivers.clear();
            }
            ["age-keygen", "-o", file] => {
                std::fs::write(folder.join(file), key.to_string().expose_secret()).unwrap();
            }
            ["reevectl", "backup", "adopt", ..] => {
                let line = format!("{line} <<END\ny\nEND");
                let printed = succeeds(shell(&line, folder, &endpoint, &bucket));
                assert!(printed.contains("Adopted."), "{printed}");
            }
            ["chown" | "export", ..] => {}
            [
                "reevectl",
                "backup",
                flag @ ("--continuous" | "--every=6h"),
                ..,
            ] => {
                let archiver = Archiver::spawn(shell(&line, folder, &endpoint, &bucket));
                let is_continuous = flag == "--continuous";
                archiver.wait_for_output(if is_continuous {
                    "Snapshot stored"
                } else {
                    "Backup saved"
                });
                archivers.push(archiver);
            }
            ["reevectl", "snapshot", "save", ..] => {
                Store::new(&server).put("key", "good");
                time = now();
                let mistake = Store::new(&server).put("key", "mistake");
                Archive::at(&folder.join("reeve")).wait_for(mistake);
                succeeds(shell(&line, folder, &endpoint, &bucket));
            }
            _ => _ = succeeds(shell(&line, folder, &endpoint, &bucket)),
        }
        // The archiver has run through the restore of the cluster.
        if line.ends_with("--no-block reeve") {
            let revision = Store::new(&server).put("key", "restored");
            Archive::at(&folder.join("reeve")).wait_for(revision);
        }
    }
    assert!(folder.join("drill/member").is_dir() && bucket.count("PUT") >= 2);
}
