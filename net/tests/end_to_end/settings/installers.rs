//! Starts a member on the settings that installers write. The files in `installers` have flags, variables or a configuration file.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::command::Running;
use reeve_testing::programs::{only_for_reeve, under_test};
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

/// Fills in the placeholders, and returns the arguments and the variables.
fn settings(name: &str, folder: &Path) -> (Vec<String>, Vec<String>) {
    let fixtures =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/end_to_end/settings/installers");
    let mut text = std::fs::read_to_string(fixtures.join(name)).expect("failed to read the file");
    let ca = CertificateAuthority::new("ca");
    let files = ca.issue(folder, "member", Subject::LOCAL);
    for (placeholder, path) in [
        ("@DIR@", folder),
        ("@CA@", &ca.write(folder)),
        ("@CERT@", &files.certificate),
        ("@KEY@", &files.key),
    ] {
        text = text.replace(placeholder, &path.display().to_string());
    }
    for placeholder in ["@CLIENT@", "@HTTP@", "@METRICS@", "@PEER@"] {
        text = text.replace(placeholder, &ports::free().to_string());
    }
    let lines = text.lines().map(str::to_owned).collect();
    match name.rsplit('.').next() {
        Some("flags") => (lines, Vec::new()),
        Some("env") => (Vec::new(), lines),
        _ => {
            let path = folder.join(name);
            std::fs::write(&path, text).expect("failed to write the file");
            let flag = format!("--config-file={}", path.display());
            (vec![flag], Vec::new())
        }
    }
}

#[test]
fn a_member_starts_on_the_settings_of_each_installer() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_member_starts_on_the_settings_of_each_installer") {
        return;
    }
    for (name, is_checked) in INSTALLERS {
        let folder =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
        let (arguments, variables) = settings(name, folder.path());
        let loaded = load(&arguments, &variables).unwrap_or_else(|error| panic!("{name}: {error}"));
        let config = &loaded.config;
        assert_eq!(
            config.feature_gates.initial_corrupt_check(),
            is_checked,
            "{name}"
        );
        let interval = config.watch_progress_notify_interval;
        assert_eq!(interval == Duration::from_secs(5), is_checked, "{name}");
        // Bitnami's scripts have six variables of their own.
        let expected = if name == "bitnami.env" { 6 } else { 0 };
        let warnings = warnings(&loaded);
        assert_eq!(warnings.len(), expected, "{name}: {warnings:?}");

        let mut command = Command::new(under_test());
        command
            .args(arguments)
            .env_clear()
            .envs(variables.iter().filter_map(|line| line.split_once('=')));
        Running::start(&mut command).wait_for_log("\"ready to serve client requests\"");
    }
}
