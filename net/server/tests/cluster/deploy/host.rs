//! Simulated hosts: network namespaces (ip-netns(8)) connected by a bridge.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Where ip-netns(8) looks for per-namespace configuration, such as `/etc/hosts`.
const NETNS_CONFIG: &str = "/etc/netns";

/// Makes namespace names unique. Tests run concurrently, and the names are global to the machine.
static NEXT_GROUP: AtomicU32 = AtomicU32::new(0);

/// A network namespace, which is removed on drop.
pub struct Host {
    name: String,
}

impl Host {
    /// Creates a host with only a loopback interface. Prints a skip notice and returns `None` if that is not permitted.
    pub fn isolated(test: &str) -> Option<Host> {
        let mut hosts = Host::several(test, &[])?;
        hosts.pop()
    }

    /// Creates one host per name, plus a last host that holds the bridge and can reach them all. The hosts resolve each other's
    /// names, and have IPv6 and default routes, which end at the bridge.
    /// Prints a skip notice and returns `None` if namespaces are not permitted.
    pub fn several(test: &str, names: &[&str]) -> Option<Vec<Host>> {
        let (process, group) = (
            std::process::id(),
            NEXT_GROUP.fetch_add(1, Ordering::Relaxed),
        );
        let hosts: Vec<Host> = (0..=names.len())
            .map(|number| Host {
                name: format!("reeve-{process}-{group}-{number}"),
            })
            .collect();
        if !hosts.iter().all(|host| ip(&["netns", "add", &host.name])) {
            reeve_testing::skip(&format!(
                "{test}: network namespaces are not permitted here, or iproute2 is missing"
            ));
            return None;
        }
        join(&hosts, names);
        Some(hosts)
    }

    /// The name of the namespace.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A command that runs on this host.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = reeve_testing::command::isolated("ip");
        command.args(["netns", "exec", &self.name]).arg(program);
        command
    }

    /// A shell command that runs on this host.
    pub fn shell(&self, script: &str) -> Command {
        let mut command = self.command(Path::new("sh"));
        command.args(["-c", script]);
        command
    }

    /// Runs `work` on a thread in this host's network namespace.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let namespace =
            File::open(format!("/run/netns/{}", self.name)).expect("failed to open the file");
        thread::scope(|scope| {
            let worker = scope.spawn(|| {
                let kind = Some(LinkNameSpaceType::Network);
                move_into_link_name_space(namespace.as_fd(), kind).expect("setns failed");
                work()
            });
            worker
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn config_dir(&self) -> PathBuf {
        PathBuf::from(NETNS_CONFIG).join(&self.name)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        ip(&["netns", "del", &self.name]);
        let _ = std::fs::remove_dir_all(self.config_dir());
    }
}

/// The address of a named host.
pub fn address(number: usize) -> String {
    format!("10.213.0.{}", number + 1)
}

/// Connects each host by a veth pair to a bridge on the last host.
fn join(hosts: &[Host], names: &[&str]) {
    let hub = &hosts[names.len()];
    let run = |host: &Host, arguments: &[&str]| {
        let succeeded = ip(&[&["-n", &host.name], arguments].concat());
        assert!(succeeded, "ip -n {} {arguments:?}", host.name);
    };
    for host in hosts {
        run(host, &["link", "set", "lo", "up"]);
    }
    if names.is_empty() {
        return;
    }
    run(hub, &["link", "add", "bridge", "type", "bridge"]);
    let bridge_address = format!("{}/24", address(names.len()));
    run(hub, &["address", "add", &bridge_address, "dev", "bridge"]);
    run(hub, &["link", "set", "bridge", "up"]);
    let mut hosts_file = String::from("127.0.0.1 localhost\n");
    for (number, name) in names.iter().enumerate() {
        hosts_file.push_str(&format!("{} {name}\n", address(number)));
    }
    for (number, host) in hosts[..names.len()].iter().enumerate() {
        let port = format!("port{number}");
        let add_veth = ["link", "add", "eth0", "type", "veth", "peer", "name", &port];
        run(host, &[&add_veth[..], &["netns", &hub.name]].concat());
        run(
            host,
            &[
                "address",
                "add",
                &format!("{}/24", address(number)),
                "dev",
                "eth0",
            ],
        );
        let ipv6 = format!("fd00:213::{}/64", number + 1);
        run(host, &["address", "add", &ipv6, "dev", "eth0", "nodad"]);
        run(host, &["link", "set", "eth0", "up"]);
        for gateway in [&*address(names.len()), "fd00:213::ffff"] {
            run(host, &["route", "add", "default", "via", gateway]);
        }
        run(hub, &["link", "set", &port, "master", "bridge"]);
        run(hub, &["link", "set", &port, "up"]);
        std::fs::create_dir_all(host.config_dir()).expect("mkdir failed");
        std::fs::write(host.config_dir().join("hosts"), &hosts_file)
            .expect("failed to write the file");
    }
}

fn ip(arguments: &[&str]) -> bool {
    let output = Command::new("ip").args(arguments).output();
    output.is_ok_and(|output| output.status.success())
}
