//! Starts a member on the settings that installers and guides write, with etcd as the control. The files in `installers` have
//! flags, variables, a configuration file or a systemd unit.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::command::{self, Running};
use reeve_testing::programs::{Oracle, only_for_reeve, under_test};
use reeve_testing::{ports, scheduler};

use super::sources::{load, warnings};

/// Each installer's file, and whether it asks for the initial corruption check and for progress notifications every 5 s.
const INSTALLERS: [(&str, bool); 9] = [
    ("bitnami.env", false),
    ("debian.env", false),
    ("kubeadm-etcd-3.4.flags", false),
    ("kubeadm-etcd-3.5.flags", true),
    ("kubeadm-etcd-3.6.flags", true),
    ("kubespray.env", true),
    ("patroni.env", false),
    ("rke2.yaml", true),
    ("talos.flags", true),
];

const READY: &str = "\"ready to serve client requests\"";

/// An installer's files and certificates in a directory of their own.
struct Installation {
    folder: tempfile::TempDir,
    arguments: Vec<String>,
    variables: Vec<String>,
    /// The client port and the peer port.
    ports: [u16; 2],
}

impl Installation {
    /// Writes the files with their placeholders filled in, after replacing the first text of each edit with the second.
    fn new(name: &str, edits: &[(&str, &str)]) -> Installation {
        let folder =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
        let root = folder.path();
        let ca = CertificateAuthority::new("ca");
        ca.issue(root, "member", Subject::LOCAL);
        std::fs::copy(ca.write(root), root.join("copy-of-ca.pem")).expect("failed to copy the CA");
        std::os::unix::fs::symlink(root, root.join("link")).expect("failed to create the link");
        let ports = [ports::free(), ports::free()];
        let install = |name: &str| {
            let fixtures =
                Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/end_to_end/settings/installers");
            let text =
                std::fs::read_to_string(fixtures.join(name)).expect("failed to read the file");
            let text = edits
                .iter()
                .fold(text, |text, (old, new)| text.replace(old, new))
                .replace("@CA@", "@DIR@/ca.pem")
                .replace("@CERT@", "@DIR@/member.pem")
                .replace("@KEY@", "@DIR@/member.key")
                .replace("@DIR@", &root.to_string_lossy())
                .replace("@CLIENT@", &ports[0].to_string())
                .replace("@PEER@", &ports[1].to_string())
                .replace("@HTTP@", &ports::free().to_string())
                .replace("@METRICS@", &ports::free().to_string());
            std::fs::write(root.join(name), &text).expect("failed to write the file");
            text
        };
        // A unit refers to this file.
        install("binary-install.yaml");
        let text = install(name).replace("\\\n", " ");
        let lines = |prefix: &str| -> Vec<String> {
            text.lines()
                .filter_map(|line| line.strip_prefix(prefix))
                .map(str::to_owned)
                .collect()
        };
        let (arguments, variables) = match name.rsplit('.').next() {
            Some("flags") => (lines(""), Vec::new()),
            Some("env") => (Vec::new(), lines("")),
            Some("service") => {
                let command = lines("ExecStart=").concat();
                (
                    command
                        .split_whitespace()
                        .skip(1)
                        .map(str::to_owned)
                        .collect(),
                    lines("Environment="),
                )
            }
            _ => (
                vec![format!("--config-file={}", root.join(name).display())],
                Vec::new(),
            ),
        };
        Installation {
            folder,
            arguments,
            variables,
            ports,
        }
    }

    fn start(&self, program: &Path) -> Running {
        let variables = self
            .variables
            .iter()
            .filter_map(|line| line.split_once('='));
        Running::start(
            Command::new(program)
                .args(&self.arguments)
                .current_dir(&self.folder)
                .env_clear()
                .envs(variables),
        )
    }

    /// Starts a member, and returns whether each port serves a request without a certificate. Both must serve one with it.
    fn open_ports(&self, program: &Path, scheme: &str) -> [bool; 2] {
        let member = self.start(program);
        member.wait_for_log(READY);
        self.ports.map(|port| {
            let is_served = |identity: &[&str]| {
                let mut curl = Command::new("curl");
                curl.current_dir(&self.folder)
                    .args([
                        "--fail",
                        "--http1.1",
                        "--noproxy",
                        "*",
                        "--cacert",
                        "ca.pem",
                    ])
                    .args(identity);
                curl.arg(format!("{scheme}://127.0.0.1:{port}/version"));
                command::run(&mut curl, b"", Duration::from_secs(60)).code == Some(0)
            };
            assert!(
                is_served(&["--cert", "member.pem", "--key", "member.key"]),
                "port {port}: {}",
                member.printed()
            );
            is_served(&[])
        })
    }
}

#[test]
fn what_starts_etcd_starts_reeve_and_admits_the_same_clients() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("what_starts_etcd_starts_reeve_and_admits_the_same_clients")
    else {
        return;
    };
    let check = |name: &str| {
        for program in [oracle.etcd(), under_test()] {
            let open = Installation::new(name, &[]).open_ports(&program, "https");
            assert_eq!(open, [false; 2], "{name}: {program:?}");
        }
    };
    std::thread::scope(|scope| {
        for name in [
            "binary-install.yaml",
            "hard-way.service",
            "kubeadm-etcd-3.6.flags",
            "kubespray.env",
            "leftovers.service",
        ] {
            scope.spawn(move || check(name));
        }
    });
}

#[test]
fn a_file_that_leaves_etcds_peer_port_open_is_refused() {
    let _permit = scheduler::shared();
    let test = "a_file_that_leaves_etcds_peer_port_open_is_refused";
    let Some(oracle) = Oracle::find(test).filter(|_| only_for_reeve(test)) else {
        return;
    };
    let without_ca = (
        "peer-client-cert-auth: true\n  trusted-ca-file: '@CA@'",
        "peer-client-cert-auth: true",
    );
    let installation = Installation::new("binary-install.yaml", &[without_ca]);
    let refused = installation
        .start(&under_test())
        .finish(Duration::from_secs(60));
    assert!(refused.stderr.contains("restricts access"), "{refused:?}");
    assert_eq!(
        installation.open_ports(&oracle.etcd(), "https"),
        [false, true]
    );
}

#[test]
fn a_member_starts_on_the_settings_of_each_installer() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_member_starts_on_the_settings_of_each_installer") {
        return;
    }
    for (name, is_checked) in INSTALLERS {
        let installation = Installation::new(name, &[]);
        let loaded = load(&installation.arguments, &installation.variables)
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        let config = &loaded.config;
        assert_eq!(
            config.member.feature_gates.initial_corrupt_check(),
            is_checked,
            "{name}"
        );
        let interval = config.api.watch_progress_notify_interval;
        assert_eq!(interval == Duration::from_secs(5), is_checked, "{name}");
        // Bitnami's scripts have six variables of their own.
        let expected = if name == "bitnami.env" { 6 } else { 0 };
        let warnings = warnings(&loaded);
        assert_eq!(warnings.len(), expected, "{name}: {warnings:?}");

        installation.start(&under_test()).wait_for_log(READY);
    }
}
