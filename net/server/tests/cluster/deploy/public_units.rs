//! Changes only the package under systemd units like those that etcd's users have published. Each file in `public/units` names its
//! source. A unit with `@N@` runs on three hosts.

use std::path::Path;

use super::client::Client;
use super::host::Host;
use super::machine::{Machine, Product};
use super::systemd::Systemd;
use super::{file, public_file};
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::programs::{Oracle, only_for_reeve};
use reeve_testing::scheduler;

/// The settings of a single member, for the units that read them from a file.
const VARIABLES: &str = "ETCD_NAME=default\nETCD_DATA_DIR=\"/var/lib/etcd/default.etcd\"\n";
const CONFIGURATION: &str = "name: node\ndata-dir: /var/lib/etcd/\n";

fn write_certificates(folder: &Path) {
    let ca = CertificateAuthority::new("ca");
    let hosts = &["::1", "fd00:213::1", "fd00:213::2", "fd00:213::3"];
    ca.write(folder);
    ca.issue(
        folder,
        "member",
        Subject {
            hosts,
            ..Subject::LOCAL
        },
    );
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(folder, readable).expect("chmod failed");
}

/// Starts the unit on all machines, and waits until each has reported that it is ready.
fn start(machines: &[Systemd]) {
    for verb in ["start --no-block", "start"] {
        for systemd in machines {
            systemd.systemctl(verb);
        }
    }
}

/// Reeve must have the members that etcd has, both on etcd's data and without data.
fn change_the_package(test: &str, unit: &str, endpoint: &str) {
    let _permit = scheduler::shared();
    let count = if unit.contains("@N@") { 3 } else { 1 };
    let names = &["node1", "node2", "node3"][..count];
    let oracle = Oracle::find(test).filter(|_| only_for_reeve(test));
    let Some((oracle, hosts)) = oracle.zip(Host::several(test, names)) else {
        return;
    };

    let tls = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("no temp dir");
    write_certificates(tls.path());
    let mut flags = vec![format!("--endpoints={endpoint}")];
    if endpoint.starts_with("https") {
        let files = [
            ("cacert", "ca.pem"),
            ("cert", "member.pem"),
            ("key", "member.key"),
        ];
        let flag = |(name, file)| format!("--{name}={}/{file}", tls.path().display());
        flags.extend(files.map(flag));
    }
    let client = Client {
        oracle: &oracle,
        host: &hosts[0],
        flags,
    };

    let boot = |index: usize| {
        let mut machine = Machine::new(&oracle, Product::Etcd);
        machine.mount(tls.path(), "/etc/tls");
        machine.write("/etc/etcd/etcd.conf", VARIABLES);
        machine.write("/etc/etcd/etcd.conf.yml", CONFIGURATION);
        let unit = unit.replace("@N@", &(index + 1).to_string());
        Systemd::boot(machine, &hosts[index], names[index], &unit)
    };
    let machines: Vec<Systemd> = (0..count).map(boot).collect();
    start(&machines);
    client.run("put key etcd");
    let members = client.members(count);

    for systemd in &machines {
        systemd.machine.install(Product::Reeve);
        systemd.systemctl("kill --signal=KILL");
        systemd.systemctl("stop");
    }
    start(&machines);
    assert_eq!(client.members(count), members);
    assert_eq!(client.value("key"), "etcd");

    for systemd in &machines {
        assert!(systemd.log().contains("switched from etcd"));
        systemd.stop();
        systemd.run("find /var/lib -name member -prune -exec rm -r {} +");
    }
    start(&machines);
    assert_eq!(client.members(count), members);
    assert_eq!(client.value("key"), "");
}

macro_rules! units {
    ($($name:ident: $endpoint:literal),*) => {
        $(#[test]
        fn $name() {
            let unit = public_file(concat!("units/", stringify!($name), ".service"));
            change_the_package(stringify!($name), &unit, $endpoint);
        })*
    };
}

units!(
    dynamic_user: "http://127.0.0.1:2379",
    file_next_to_variables: "http://127.0.0.1:2379",
    machine_id_as_name: "http://127.0.0.1:2379",
    three_in_a_sandbox: "https://[::1]:2379",
    three_with_flags: "http://10.213.0.3:2379",
    through_a_shell: "http://127.0.0.1:2379"
);

#[test]
fn the_unit_of_the_rpm() {
    let unit = file("release/rpm/etcd.service");
    change_the_package("the_unit_of_the_rpm", &unit, "http://127.0.0.1:2379");
}
