//! Rebuilding a member of a production cluster: client certificates are required, and authentication is enabled.

use super::PROMOTION_TIMEOUT;
use crate::members::Plan;
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::{assert_success, programs, scheduler, wait_until};

#[test]
fn a_member_is_rebuilt_with_tls_and_authentication() {
    let test = "a_member_is_rebuilt_with_tls_and_authentication";
    let _permit = scheduler::shared();
    let Some(oracle) = programs::Oracle::find(test).filter(|_| programs::only_for_reeve(test))
    else {
        return;
    };
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let ca = CertificateAuthority::new("ours");
    let files = ca.issue(folder.path(), "member", Subject::LOCAL);
    let [ca_file, certificate, key] = [ca.write(folder.path()), files.certificate, files.key]
        .map(|path| path.display().to_string());
    let plan = Plan::new(3).without_proxies();
    let url = |member: &(u16, u16)| format!("https://127.0.0.1:{}", member.0);
    let urls: Vec<String> = plan.ports.iter().map(url).collect();
    let mut cluster = plan.start_with(|member, launch| {
        launch
            .argument(format!("--listen-client-urls={}", urls[member]))
            .argument(format!("--advertise-client-urls={}", urls[member]))
            .argument(format!("--trusted-ca-file={ca_file}"))
            .argument(format!("--cert-file={certificate}"))
            .argument(format!("--key-file={key}"))
            .argument("--client-cert-auth")
            .argument("--bcrypt-cost=4")
    });
    let etcdctl = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: urls[0].clone(),
    };
    let run_etcdctl = |command: &str| {
        let tls = [("cacert", &ca_file), ("cert", &certificate), ("key", &key)];
        let mut words = tls.map(|(flag, path)| format!("--{flag}={path}")).to_vec();
        let command = format!("--command-timeout=30s --dial-timeout=30s {command}");
        words.extend(command.split(' ').map(str::to_owned));
        let response = etcdctl.run(&words, "");
        assert_success!(response.code, "{}", response.stderr.escape_ascii());
        String::from_utf8_lossy(&response.stdout).into_owned()
    };
    for command in [
        "user add root:hunter2",
        "user grant-role root root",
        "auth enable",
    ] {
        run_etcdctl(command);
    }
    let list = || run_etcdctl("--user=root:hunter2 member list");
    let before = list();
    cluster.members[2].terminate();
    let rebuild = cluster.members[2].launch().subcommand("rebuild");

    let exit = rebuild.clone().run_until_exit();
    assert!(
        exit.code == Some(1) && exit.stderr.contains("--user"),
        "{exit:?}"
    );
    assert_eq!(list(), before);

    let rebuild_exit = rebuild.argument("--user=root:hunter2").run_until_exit();
    assert!(
        rebuild_exit.code == Some(0) && !rebuild_exit.stderr.contains("hunter2"),
        "{rebuild_exit:?}"
    );
    cluster.restart(2);
    let is_voter = |line: &&str| line.ends_with("false");
    wait_until!(
        PROMOTION_TIMEOUT,
        list().lines().filter(is_voter).count() >= 3,
        "{}\n{}",
        list(),
        cluster.printed()
    );
    assert_ne!(list(), before);
}
