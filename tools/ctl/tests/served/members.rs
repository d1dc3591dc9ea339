//! Tests of `member replace` and `doctor`.

use crate::servers::{
    Program, Server, TIMEOUT, command, free_url, programs, run_command, with_each,
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use reeve_testing::assert_success;
use reeve_testing::command::Running;
use std::path::Path;
use std::time::{Duration, SystemTime};

fn check_replacement(program: &Program) {
    let old = Server::start(program);
    // A joining etcd exits if the cluster has no version yet.
    old.process.wait_for_etcd_versions();
    old.ctl("put a 1");
    let peer = free_url();
    let urls = format!("--peer-urls={peer}");
    let args = ["member", "replace", "m1", "m2", &urls];
    let first = Running::start(&mut old.command(&args));
    let cluster = first.next_stdout_line(|line| line.contains("ETCD_INITIAL_CLUSTER="));
    // Kill the command before the new member starts.
    drop(first);
    let mut second_run = Running::start(&mut old.command(&args));
    second_run.next_stdout_line(|line| line.contains("was already added"));
    let cluster = cluster.split('"').nth(1).unwrap();
    let launch = program.member("m2", &peer, cluster);
    let new = Server::spawn(launch.argument("--initial-cluster-state=existing"));
    second_run.next_stdout_line(|line| line.contains("was promoted"));
    second_run.next_stdout_line(|line| line.contains("replacement complete"));
    assert_eq!(second_run.finish(TIMEOUT).code, Some(0));
    new.wait();
    let members = new.ctl("member list");
    assert!(
        members.contains(", m2, ") && members.lines().count() == 1,
        "{members}"
    );
    assert_eq!(new.ctl("get a"), "a\n1\n");
    // The command is idempotent.
    assert!(new.run(&args).stdout.contains("replacement complete"));
    let same = new.run(&["member", "replace", "m2", "m3", &urls]);
    assert!(
        same.stderr.contains("already has these peer URLs"),
        "{same:?}"
    );
    let unknown = new.run(&[
        "member",
        "replace",
        "m9",
        "m3",
        "--peer-urls=http://127.0.0.1:1",
    ]);
    assert!(
        unknown.stderr.contains("there is no member m9"),
        "{unknown:?}"
    );
}

#[test]
fn member_replace_resumes_after_an_interruption() {
    programs().iter().for_each(check_replacement);
}

#[test]
fn member_replace_keeps_a_standby_a_learner_and_needs_a_place() {
    for program in programs().iter().filter(|program| program.name != "etcd") {
        let (own, limit) = (free_url(), "--max-learners=2");
        let launch = program.member("m1", &own, &format!("m1={own}"));
        let voter = Server::spawn(launch.argument(limit));
        voter.wait();
        let add_learner = |name: &str| {
            let added = voter.ctl(&format!(
                "member add {name} --learner --peer-urls={}",
                free_url()
            ));
            added.split_whitespace().nth(1).unwrap().to_owned()
        };
        let [standby, other] = ["standby", "other"].map(add_learner);

        let peer = free_url();
        let urls = format!("--peer-urls={peer}");
        let args = ["member", "replace", &standby, "m2", &urls];
        let refused = voter.run(&args);
        assert!(refused.stderr.contains("leaves no place"), "{refused:?}");
        voter.ctl(&format!("member remove {other}"));

        let mut replace = Running::start(&mut voter.command(&args));
        let cluster = replace.next_stdout_line(|line| line.contains("ETCD_INITIAL_CLUSTER="));
        let launch = program.member("m2", &peer, cluster.split('"').nth(1).unwrap());
        let _new = Server::spawn(launch.arguments(&["--initial-cluster-state=existing", limit]));
        assert_eq!(replace.finish(TIMEOUT).code, Some(0));

        // A second run does not promote it either.
        assert_eq!(voter.run(&args).code, Some(0));
        let members = voter.ctl("member list");
        let is_learner = |line: &str| line.contains(", m2, ") && line.ends_with("true");
        assert!(
            members.lines().count() == 2 && members.lines().any(is_learner),
            "{members}"
        );
    }
}

#[test]
fn the_advice_for_a_dead_voter_works() {
    reeve_testing::tier::require!(Ci);
    for program in programs().iter().filter(|program| program.name != "etcd") {
        let peers = ["m1", "m2", "m3"].map(|name| (name, free_url()));
        let cluster = (peers.each_ref().map(|(name, url)| format!("{name}={url}"))).join(",");
        let servers = peers.map(|(name, url)| {
            let launch = program.member(name, &url, &cluster);
            Server::spawn(launch.argument("--strict-reconfig-check=true"))
        });
        servers.iter().for_each(Server::wait);
        let [first, _second, dead] = servers;
        drop(dead);
        let list = || first.run(&["member", "list"]).stdout;
        reeve_testing::wait_until!(TIMEOUT, list().contains(", m3, "), "no leader");

        // The advice needs a leader, and the dead member may have been it.
        let advice = || first.run(&["doctor"]).stdout;
        let is_advised = || advice().contains("run `reevectl member remove`");
        reeve_testing::wait_until!(TIMEOUT, is_advised(), "{}", advice());
        let urls = format!("--peer-urls={}", free_url());
        let mut replace =
            Running::start(&mut first.command(&["member", "replace", "m3", "m4", &urls]));
        let refused = replace.finish(3 * TIMEOUT);
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert_eq!(list().lines().count(), 3);

        let mut quoted = refused.stderr.split('`');
        let id = quoted.find_map(|text| text.strip_prefix("reevectl member remove "));
        first.ctl(&format!("member remove {}", id.unwrap()));
        first.ctl(&format!("member add m4 --learner {urls}"));
        assert!(!list().contains(", m3, "));
    }
}

/// Starts m1, and m2 as a learner that advertises the URL of another cluster. Also returns m2's `--peer-urls` flag.
fn misadvertised_learner(program: &Program) -> ([Server; 3], String) {
    let (first, other) = (Server::start(program), Server::start(program));
    first.process.wait_for_etcd_versions();
    let peer = free_url();
    let urls = format!("--peer-urls={peer}");
    let added = first.ctl(&format!("member add m2 --learner {urls}"));
    let mut lines = added.lines();
    let cluster = lines.find(|line| line.contains("ETCD_INITIAL_CLUSTER="));
    let launch = program
        .member("m2", &peer, cluster.unwrap().split('"').nth(1).unwrap())
        .argument("--initial-cluster-state=existing")
        .argument(format!("--advertise-client-urls={}", other.client));
    let second = Server::spawn(launch);
    reeve_testing::wait_until!(
        TIMEOUT,
        first.ctl("member list").contains(&other.client),
        "m2 did not publish its URL"
    );
    ([first, second, other], urls)
}

#[test]
fn member_replace_sends_no_removal_to_another_cluster() {
    for program in programs().iter().filter(|program| program.name != "etcd") {
        let ([old, new, _other], urls) = misadvertised_learner(program);
        // The old member may stop before it responds, so the exit code varies.
        let output = old
            .command(&["member", "replace", "m1", "m2", &urls])
            .output();
        reeve_testing::wait_until!(
            TIMEOUT,
            new.run(&["member", "list"]).stdout.lines().count() == 1,
            "m1 was not removed: {output:?}"
        );
    }
}

#[test]
fn an_advertised_url_of_another_cluster_is_reported() {
    for program in programs().iter().filter(|program| program.name != "etcd") {
        let (servers, _) = misadvertised_learner(program);
        let output = servers[0].run(&["defrag", "--cluster"]);
        assert!(
            output.stderr.contains("leads to another cluster"),
            "{output:?}"
        );
        let output = servers[0].run(&["doctor"]);
        assert!(
            output.stdout.contains("belongs to another member"),
            "{output:?}"
        );
    }
}

/// The concatenated contents of an archive.
fn unpacked(archive: &Path) -> String {
    let mut tar = command("tar");
    let output = tar.arg("-xzOf").arg(archive).output().unwrap();
    assert!(output.status.success());
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn doctor_reports_problems_and_omits_secrets() {
    with_each(|server, program| {
        for args in [
            "put name-of-key value-of-key",
            "user add root:password-of-root",
            "user grant-role root root",
            "auth enable",
        ] {
            server.ctl(args);
        }
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let file = directory.path().join("report.tar.gz");
        let bundle = format!("--bundle={}", file.display());
        let login = "--user=root:password-of-root";
        // If a busy host's disk has been slow, that is reported for a minute.
        let output = reeve_testing::wait::until_ok(Duration::from_secs(180), || {
            let output = server.run(&[login, "doctor", &bundle]);
            if output.stdout.contains("the disk of m1 is slow") {
                return Err(output);
            }
            Ok(output)
        });
        assert_success!(output.code, "{output:?}");
        assert!(output.stdout.contains("leader"), "{output:?}");
        let shows_reeve = output
            .stdout
            .contains(concat!("Reeve ", env!("CARGO_PKG_VERSION")));
        assert_eq!(shows_reeve, program.name == "reeve", "{output:?}");
        assert!(output.stdout.contains("there is one voter"), "{output:?}");
        assert!(
            output.stdout.ends_with("No problems found.\n"),
            "{output:?}"
        );
        let text = unpacked(&file);
        assert!(text.contains("No problems found.") && text.contains("etcd_server_has_leader 1"));
        for secret in ["name-of-key", "value-of-key", "password-of-root"] {
            assert!(!text.contains(secret), "{secret}");
        }
        // A member that was added but never started is reported.
        server.ctl(&format!(
            "{login} member add m2 --peer-urls={} --learner",
            free_url()
        ));
        let output = server.run(&[login, "doctor", "-w", "json"]);
        assert_eq!(output.code, Some(1), "{output:?}");
        assert!(
            output.stdout.contains("it has never been started"),
            "{output:?}"
        );
    });
}

/// Starts m2 as a learner of `first`.
fn join_as_learner(first: &Server, program: &Program) -> Server {
    first.process.wait_for_etcd_versions();
    let peer = free_url();
    let added = first.ctl(&format!("member add m2 --learner --peer-urls={peer}"));
    let mut lines = added.lines();
    let cluster = lines.find(|line| line.contains("ETCD_INITIAL_CLUSTER="));
    let launch = program.member("m2", &peer, cluster.unwrap().split('"').nth(1).unwrap());
    let learner = Server::spawn(launch.argument("--initial-cluster-state=existing"));
    reeve_testing::wait_until!(
        TIMEOUT,
        first.ctl("member list").contains(&learner.client),
        "m2 did not publish its URL"
    );
    learner
}

const LOGIN: &str = "--user=root:password";

fn enable_authentication(server: &Server) {
    for args in [
        "user add root:password",
        "user grant-role root root",
        "auth enable",
    ] {
        server.ctl(args);
    }
}

#[test]
fn a_password_reaches_a_learner_and_a_dead_member_hides_no_other() {
    with_each(|first, program| {
        let learner = join_as_learner(first, program);
        enable_authentication(first);

        let rows = first.ctl(&format!("{LOGIN} endpoint status --cluster"));
        assert!(
            rows.contains(&learner.client) && rows.contains(&first.client),
            "{rows}"
        );
        // The learner refuses a token until it has applied the login.
        let report = || first.run(&[LOGIN, "doctor"]);
        let is_healthy = || {
            let output = report();
            output.code == Some(0) && output.stdout.contains("learner")
        };
        reeve_testing::wait_until!(TIMEOUT, is_healthy(), "{}", report().stdout);

        let endpoints = format!("--endpoints={},{}", learner.client, first.client);
        drop(learner);
        for args in [&["endpoint", "status"][..], &["defrag"]] {
            let mut ctl = command(env!("CARGO_BIN_EXE_reevectl"));
            ctl.args([LOGIN, &endpoints, "--command-timeout=60s"])
                .args(args);
            let output = run_command(ctl, b"");
            assert!(
                output.code == Some(1) && output.stdout.contains(&first.client),
                "{output:?}"
            );
        }
    });
}

#[test]
fn doctor_says_that_a_login_needs_a_quorum() {
    with_each(|server, _| {
        server.process.wait_for_etcd_versions();
        enable_authentication(server);
        server.ctl(&format!("{LOGIN} member add m2 --peer-urls={}", free_url()));

        let mut ctl = command(env!("CARGO_BIN_EXE_reevectl"));
        let endpoints = format!("--endpoints={}", server.client);
        ctl.args([LOGIN, &endpoints, "--command-timeout=1s", "doctor"]);
        let output = run_command(ctl, b"");
        assert!(
            output.stderr.contains("a login needs a quorum"),
            "{output:?}"
        );
    });
}

#[test]
fn doctor_reports_expiring_certificates() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = write("authority", params.self_signed(&key).unwrap().pem());
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    params.not_after = (SystemTime::now() + Duration::from_secs(10 * 86_400 + 3600)).into();
    let certificate = write(
        "certificate",
        params.signed_by(&key, &issuer).unwrap().pem(),
    );
    let key = write("key", key.serialize_pem());
    for program in programs() {
        let server = Server::start_with_tls(&program, &ca, &certificate, &key);
        let output = server.run(&["doctor"]);
        assert_success!(output.code, "{output:?}");
        assert!(
            output
                .stdout
                .contains("a certificate of m1 expires in 10 days"),
            "{output:?}"
        );
        assert!(
            !output.stdout.contains("cannot read the metrics"),
            "{output:?}"
        );
    }
}

#[test]
fn doctor_reports_v2_keys_until_authentication_is_enabled() {
    for program in programs().iter().filter(|program| program.name != "etcd") {
        let server = Server::start(program);
        let has_finding = |login: &str| {
            server
                .ctl(&format!("{login}doctor"))
                .contains("the v2 keys")
        };
        server.ctl("put /_etcd/v20 1");
        assert!(!has_finding(""));
        server.ctl("put /_etcd/v2/a/ 1");
        assert!(has_finding(""));
        server.ctl("user add root:secret");
        server.ctl("user grant-role root root");
        server.ctl("auth enable");
        assert!(!has_finding("--user=root:secret "));
    }
}
