//! Tests `deploy/Dockerfile`: runs its default command in a network namespace, under a container engine's default seccomp
//! restrictions.

use std::path::Path;
use std::process::{Command, Stdio};

use super::host::Host;
use super::profile::run_confined;
use super::seccomp::container_default_profile;
use super::{assert_one_cluster, file, path_with};
use reeve_testing::launch::Process;
use reeve_testing::server::Launch;
use reeve_testing::{ports, programs, scheduler};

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
        let _process = Process::from(child.expect("failed to run the server"));
        // Traffic to a published port arrives at a different address than the advertised one.
        assert_one_cluster(&["127.0.0.2:2379".to_owned()]);
    });
    assert!(volume.path().join("data").is_dir(), "no data directory");
}

/// Runs the image's command with these variables, in place of the server. The image's directories are below `folder`.
fn start_script(folder: &Path, variables: &[(&str, &str)]) -> Launch {
    let directories = [
        "/var/lib/",
        "/opt/bitnami/",
        " /bitnami/",
        "=/bitnami/",
        "/etcd-data",
        "-/snapshots",
    ];
    let script = directories
        .iter()
        .fold(file("image/reeve-start"), |script, path| {
            let moved = path.replacen('/', &format!("{}/", folder.display()), 1);
            script.replace(path, &moved)
        });
    // The script sets the data directory and the URLs through variables, which conflict with the flags of a `Launch`.
    let wrapper = folder.join("start");
    let text = script.replacen(
        "set -eu",
        &format!("set -eu --\ncd '{}'", folder.display()),
        1,
    );
    programs::write_script(&wrapper, &text);
    let server = programs::under_test();
    let path = path_with(server.parent().expect("no parent directory"));
    let peer_url = format!("http://127.0.0.1:{}", ports::free());
    let launch = Launch::program(wrapper)
        .environment("PATH", &path)
        .environment("ETCD_DATA_DIR", &folder.join("data").to_string_lossy())
        .environment("ETCD_LISTEN_PEER_URLS", &peer_url);
    let set = |launch: Launch, (name, value): &(&str, &str)| launch.environment(name, value);
    variables.iter().fold(launch, set)
}

#[test]
fn the_root_password_of_the_image_applies_with_any_tls_settings() {
    let _permit = scheduler::shared();
    let Some(reevectl) = programs::built_program("reevectl") else {
        return;
    };
    if !programs::only_for_reeve("the_root_password_of_the_image_applies_with_any_tls_settings") {
        return;
    }
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let url = format!("https://127.0.0.1:{}", ports::free());
    let password = "it's a $ecret";
    let variables = [
        ("ETCD_ROOT_PASSWORD", password),
        ("ETCD_LISTEN_CLIENT_URLS", &url),
        ("ETCD_CFG_CLIENT_AUTO_TLS", "true"),
        ("ETCD_CFG_BCRYPT_COST", "4"),
    ];
    let server = start_script(folder.path(), &variables).start();
    let put = |user: &str| {
        let output = Command::new(&reevectl)
            .args(["--insecure-skip-tls-verify", "--endpoints", &url])
            .args(["--command-timeout=60s", "--user", user, "put", "k", "v"])
            .output()
            .expect("failed to run reevectl");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    assert!(put("").contains("user name is empty"));
    assert_eq!(put(&format!("root:{password}")), "OK\n");
    assert!(!server.stderr.lines_so_far().concat().contains(password));
    drop(server);

    for (variable, error) in [
        (("ETCD_ROOT_PASSWORD", ""), "the root password is empty"),
        (("ALLOW_NONE_AUTHENTICATION", "no"), "ETCD_ROOT_PASSWORD"),
        (("ETCD_START_FROM_SNAPSHOT", "yes"), "is not a file"),
    ] {
        let empty = tempfile::tempdir_in(folder.path()).expect("failed to create a temp dir");
        let exit = start_script(empty.path(), &[variable]).run_until_exit();
        assert_eq!(exit.code, Some(2), "{}", exit.stderr);
        assert!(exit.stderr.contains(error), "{}", exit.stderr);
    }

    let empty = tempfile::tempdir_in(folder.path()).expect("failed to create a temp dir");
    let config = empty.path().join("etcd.yaml");
    std::fs::write(&config, "data-dir: /elsewhere\n").expect("failed to write the file");
    let config = config.display().to_string();
    let variables = [
        ("ETCD_START_FROM_SNAPSHOT", "yes"),
        ("ETCD_CONFIG_FILE", config.as_str()),
    ];
    let exit = start_script(empty.path(), &variables).run_until_exit();
    assert_eq!(exit.code, Some(2), "{}", exit.stderr);
    assert!(exit.stderr.contains("the same path"), "{}", exit.stderr);
}

#[test]
fn the_image_serves_no_other_cluster_in_place_of_a_snapshot() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("the_image_serves_no_other_cluster_in_place_of_a_snapshot") {
        return;
    }
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let assert_refused = |variable: (&str, &str), error: &str| {
        let variables = [("ETCD_START_FROM_SNAPSHOT", "yes"), variable];
        let exit = start_script(folder.path(), &variables).run_until_exit();
        assert_eq!(exit.code, Some(2), "{}", exit.stderr);
        assert!(exit.stderr.contains(error), "{}", exit.stderr);
    };
    let (data, config) = (folder.path().join("data"), folder.path().join("etcd.yaml"));
    let members = "name: a\ninitial-cluster: a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    let text = format!("data-dir: {}\n{members}\n", data.display());
    std::fs::write(&config, text).expect("failed to write the file");
    let config = config.display().to_string();
    assert_refused(("ETCD_CONFIG_FILE", &config), "of one member");
    assert_refused(("ETCD_DISCOVERY_TOKEN", "token"), "of one member");

    std::fs::create_dir_all(data.join("member/snap")).expect("failed to create the directory");
    assert_refused(("ETCD_NAME", "a"), "holds no data");
}

#[test]
fn the_image_serves_no_empty_store_next_to_a_directory_on_its_volume() {
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let snap = folder.path().join("var/lib/reeve/mine/member/snap");
    std::fs::create_dir_all(&snap).expect("failed to create the directory");
    std::fs::write(snap.join("db"), "").expect("failed to write the file");

    let exit = start_script(folder.path(), &[("ETCD_DATA_DIR", "")]).run_until_exit();
    for text in ["mine/ holds a member's data", "--renew-anon-volumes"] {
        assert!(exit.stderr.contains(text), "{}", exit.stderr);
    }
}

#[test]
fn the_image_drops_no_setting_and_no_data_of_bitnamis() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("the_image_drops_no_setting_and_no_data_of_bitnamis") {
        return;
    }
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let write = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().expect("no parent")).expect("mkdir failed");
        std::fs::write(&path, text).expect("failed to write the file");
        path.display().to_string()
    };
    let url = format!("https://127.0.0.1:{}", ports::free());
    let assert_refused = |variable: (&str, &str), error: &str| {
        let variables = [
            ("ETCD_LISTEN_CLIENT_URLS", &*url),
            ("ETCD_AUTO_TLS", "true"),
            variable,
        ];
        let mut server = start_script(folder.path(), &variables).spawn();
        assert!(
            !server.wait_until_ready(),
            "{variable:?}: the member serves"
        );
        let exit = server.wait_for_exit();
        assert!(exit.stderr.contains(error), "{}", exit.stderr);
    };
    let (yes, nothing) = (write("yes", "true\n"), ("ETCD_NAME", ""));
    assert_refused(
        ("ETCD_CLIENT_CERT_AUTH_FILE", &yes),
        "accepts any certificate",
    );
    assert_refused(("ETCD_TRUSTED_CA_FILE_FILE", "missing"), "cannot read");
    assert_refused(("ETCD_CFG_CLIENT_ALLOWED_CN", "a"), "restricts access");
    assert_refused(("ETCD_ON_K8S", "yes"), "Helm chart");
    write("snapshots/db", "");
    assert_refused(("ETCD_DISASTER_RECOVERY", "yes"), "restore a file");

    // Only a server that has read the file can object to this setting.
    let config = "opt/bitnami/etcd/conf/etcd.yaml";
    let urls = format!(
        "listen-client-urls: {url}\nlisten-peer-urls: http://127.0.0.1:{}\n",
        ports::free()
    );
    write(
        config,
        &format!("{urls}client-transport-security: {{auto-tls: true, client-cert-auth: true}}\n"),
    );
    assert_refused(nothing, "accepts any certificate");
    assert_refused(("ETCD_CFG_NAME", "a"), "move their settings");
    assert_refused(("ETCD_CONFIG_FILE", &yes), "names another file");

    write(config, &urls);
    write("bitnami/etcd/data/member/snap/db", "");
    assert_refused(nothing, "an empty store in default.etcd");
    std::fs::remove_file(folder.path().join(config)).expect("failed to remove the file");
    assert_refused(nothing, "/bitnami/etcd/data holds a member's data");
}
