//! The host on which settings are compared. It has the network of an ordinary server, but no link that leaves its namespaces.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::cases::Case;
use super::etcd::{can_create_namespaces, run};
use reeve_testing::programs::{Oracle, only_for_reeve, under_test};
use reeve_testing::{scheduler, tier};

/// The address of the default route.
pub const DEFAULT_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 10));

/// Two interfaces, which are the ends of one cable, with the default routes on the second. The host name resolves to the first.
const SETUP: &str = "
ip -batch - <<END
link set lo up
link add eth1 type veth peer name eth0
link set eth0 up
link set eth1 up
address add 198.51.100.10/24 dev eth0
address add 192.0.2.10/24 dev eth1
address add 192.0.2.11/24 dev eth1
address add 2001:db8::10/64 dev eth1 nodad
route add default via 192.0.2.1
route add default via 2001:db8::1
END
echo node >/proc/sys/kernel/hostname
printf '127.0.0.1 localhost\\n::1 localhost\\n198.51.100.10 node\\n' >hosts
mount --bind hosts /etc/hosts";

/// Runs `program` on a new host, after the shell commands `changes`. The host's files are written to the working directory.
pub fn command(program: &Path, changes: &str) -> Command {
    let script = format!("{SETUP}\n{changes}\nexec \"$0\" \"$@\"");
    let mut command = Command::new("unshare");
    command.args(["--net", "--uts", "--mount", "--", "sh", "-ec", &script]);
    command.arg(program);
    command
}

/// Changes to the routes, and the host that a member then advertises.
#[rustfmt::skip]
const ROUTES: [(&str, &str); 8] = [
    ("", "192.0.2.10"),
    ("ip route replace default via 192.0.2.1 src 192.0.2.11", "192.0.2.11"),
    ("ip route add default via 198.51.100.1 metric 600", "198.51.100.10"),
    ("ip route replace default dev eth0", "198.51.100.10"),
    ("ip route add default via 198.51.100.1 table 7 && ip rule add table 7", "192.0.2.10"),
    ("ip route del default && ip -6 route del default", "localhost"),
    ("ip route replace blackhole default && ip -6 route del default", "localhost"),
    // This table takes several datagrams.
    ("seq 0 1999 | awk '{ print \"route add 10.\" int($1 / 250) \".\" $1 % 250 \".0/24 dev eth0\" }' | ip -batch -", "192.0.2.10"),
];

fn advertised(program: &Path, changes: &str) -> [Value; 2] {
    let case = Case {
        name: "all addresses",
        arguments: &[
            "--name=a",
            "--listen-peer-urls=http://0.0.0.0:2380",
            "--listen-client-urls=http://0.0.0.0:2379",
            "--advertise-client-urls=http://localhost:2379",
        ],
        environment: &[],
        file: Vec::new(),
        warning: "",
    };
    let settings = run(program, changes, &case);
    ["initial-advertise-peer-urls", "advertise-client-urls"].map(|name| settings[name][0].clone())
}

#[test]
fn the_default_host_is_the_one_that_etcd_finds() {
    let _permit = scheduler::shared();
    let test = "the_default_host_is_the_one_that_etcd_finds";
    let oracle = Oracle::find(test).filter(|_| only_for_reeve(test) && can_create_namespaces(test));
    let Some(oracle) = oracle else {
        return;
    };
    let urls = |host: &str| [2380, 2379].map(|port| Value::from(format!("http://{host}:{port}")));

    let all = ROUTES.len() as u64;
    for (changes, host) in &ROUTES[..tier::size(2, all, all) as usize] {
        for program in [oracle.etcd(), under_test()] {
            assert_eq!(
                advertised(&program, changes),
                urls(host),
                "{program:?}: {changes}"
            );
        }
    }

    // etcd omits the brackets, which makes its URLs invalid.
    assert_eq!(
        advertised(&under_test(), "ip route del default"),
        urls("[2001:db8::10]")
    );
}
