//! Four hosts with the systemd unit, on which a guide's command blocks run in bash as they are written.
//!
//! Only paths and addresses are replaced. The test plays systemd: `systemctl` asks it through stdout, and waits for a line on stdin.

use crate::tools::{TIMEOUT, directory};
use reeve_testing::server::Log;
use reeve_testing::{etcdctl, ports, process};
use rustix::process::Signal;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const CLUSTERING: &str = include_str!("../../../../docs/operating/clustering.md");

const PRELUDE: &str = "set -euo pipefail
systemctl() { echo \"systemctl $*\"; read -r _; }
chown() { :; }
";

/// The `sh` blocks between a heading and the next one.
pub fn blocks<const N: usize>(guide: &'static str, heading: &str) -> [&'static str; N] {
    let (_, rest) = guide.split_once(&format!("# {heading}\n")).unwrap();
    let section = rest.split("\n##").next().unwrap();
    let blocks = section.split("```sh\n").skip(1);
    let blocks: Vec<&str> = blocks
        .map(|rest| rest.split("```").next().unwrap())
        .collect();
    blocks.try_into().unwrap()
}

/// A running `reeve.service`; killed when dropped.
struct Service {
    process: Child,
    log: Log,
    notifications: UnixDatagram,
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            println!("member:\n{}", self.log.lines_so_far().join("\n"));
        }
    }
}

struct Host {
    /// The ports that replace 10.0.0.N:2379, 10.0.0.N:2380 and 127.0.0.1:2379.
    ports: [u16; 3],
    service: Option<Service>,
}

/// The hosts m1 to m4. Methods take the number in the name.
pub struct Hosts {
    hosts: [Host; 4],
    folder: tempfile::TempDir,
}

impl Hosts {
    /// Configures all hosts as the clustering guide says, and starts m1 to m3.
    pub fn with_cluster() -> Hosts {
        let mut hosts = Hosts {
            hosts: [(); 4].map(|()| Host {
                ports: [(); 3].map(|()| ports::free()),
                service: None,
            }),
            folder: directory(),
        };
        let [settings] = blocks(CLUSTERING, "Static membership");
        let (own, shared) = settings.split_at(settings.find("ETCD_INITIAL_CLUSTER=").unwrap());
        for host in 1..=4 {
            let own = own.replace("m1", &format!("m{host}"));
            let own = own.replace("10.0.0.1", &format!("10.0.0.{host}"));
            for folder in ["etc/reeve", "var/lib/reeve", "var/backups"] {
                fs::create_dir_all(hosts.root(host).join(folder)).unwrap();
            }
            let settings = hosts.localized(host, &(own + shared));
            fs::write(hosts.root(host).join("etc/reeve/reeve.env"), settings).unwrap();
        }
        (1..=3).for_each(|host| hosts.spawn(host));
        (1..=3).for_each(|host| hosts.await_ready(host));
        hosts
    }

    pub fn root(&self, host: usize) -> PathBuf {
        self.folder.path().join(format!("m{host}"))
    }

    fn localized(&self, host: usize, text: &str) -> String {
        let local = |port: u16| format!("127.0.0.1:{port}");
        let mut text = text.replace("127.0.0.1:2379", &local(self.hosts[host - 1].ports[2]));
        for (number, Host { ports, .. }) in (1..).zip(&self.hosts) {
            text = text.replace(&format!("10.0.0.{number}:2379"), &local(ports[0]));
            text = text.replace(&format!("10.0.0.{number}:2380"), &local(ports[1]));
        }
        assert!(!text.contains("10.0."), "an unknown address in:\n{text}");

        // The root may itself contain one of these paths, so it is inserted last.
        for path in ["/etc/reeve", "/var/lib/reeve", "/var/backups"] {
            text = text.replace(path, &format!("\0{path}"));
        }
        text.replace('\0', self.root(host).to_str().unwrap())
    }

    /// The command that runs `block` on a host.
    pub fn shell(&self, host: usize, block: &str) -> Command {
        let programs = Path::new(env!("CARGO_BIN_EXE_reevectl")).parent().unwrap();
        let mut command = Command::new("bash");
        command.arg("-c");
        command.arg(PRELUDE.to_owned() + &self.localized(host, block));
        command.current_dir(self.root(host)).env_clear().envs([
            ("PATH", &*format!("{}:/usr/bin:/bin", programs.display())),
            ("TMPDIR", self.folder.path().to_str().unwrap()),
            ("ETCDCTL_DIAL_TIMEOUT", "60s"),
            ("ETCDCTL_COMMAND_TIMEOUT", "60s"),
        ]);
        command
    }

    /// Runs a block, which must succeed, and returns its stdout.
    #[track_caller]
    pub fn run(&mut self, host: usize, block: &str) -> String {
        // The limit ends a loop that never succeeds.
        let shell = self.shell(host, block);
        let mut command = Command::new("/usr/bin/timeout");
        command.args(["--signal=KILL", "300", "bash"]);
        command.args(shell.get_args());
        let variables = shell.get_envs();
        let variables = variables.filter_map(|(name, value)| Some((name, value?)));
        command.env_clear().envs(variables);
        let command = command.current_dir(self.root(host)).stdin(Stdio::piped());
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();

        let errors = Log::read(child.stderr.take().unwrap());
        let (mut replies, mut output) = (child.stdin.take().unwrap(), String::new());
        for line in BufReader::new(child.stdout.take().unwrap()).lines() {
            let line = line.unwrap();
            match line.strip_prefix("systemctl ") {
                Some(arguments) => {
                    self.systemctl(host, arguments);
                    writeln!(replies).unwrap();
                }
                None => output += &(line + "\n"),
            }
        }
        let status = child.wait().unwrap();
        assert!(
            status.success(),
            "m{host}:\n{block}\n{output}{:#?}",
            errors.lines_so_far()
        );
        output
    }

    fn systemctl(&mut self, host: usize, arguments: &str) {
        let (stops, starts) = match arguments {
            "stop reeve" => (true, false),
            "start reeve" => (false, true),
            "restart reeve" => (true, true),
            _ => panic!("unknown command: systemctl {arguments}"),
        };
        if stops && let Some(mut service) = self.hosts[host - 1].service.take() {
            if service.process.try_wait().unwrap().is_none() {
                process::signal(service.process.id(), Signal::TERM);
            }
            assert!(etcdctl::wait(&mut service.process, TIMEOUT).is_some());
        }
        if starts {
            self.spawn(host);
            self.await_ready(host);
        }
    }

    fn spawn(&mut self, host: usize) {
        static STARTS: AtomicUsize = AtomicUsize::new(0);
        assert!(self.hosts[host - 1].service.is_none(), "m{host} is running");
        let root = self.root(host);
        // A name is never reused, because another test's child holds a closed socket from its fork until its exec.
        let (port, start) = (self.hosts[host - 1].ports[0], STARTS.fetch_add(1, Relaxed));
        let socket = format!("reeve-guide-{port}-{start}");
        let address = SocketAddr::from_abstract_name(&socket);
        let notifications = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        notifications.set_read_timeout(Some(TIMEOUT)).unwrap();

        let settings = fs::read_to_string(root.join("etc/reeve/reeve.env")).unwrap();
        let settings = settings.lines().filter_map(|line| line.split_once('='));
        let program = Path::new(env!("CARGO_BIN_EXE_reevectl")).with_file_name("reeve");
        let mut process = Command::new(program)
            .env_clear()
            .env("NOTIFY_SOCKET", format!("@{socket}"))
            .env("ETCD_DATA_DIR", root.join("var/lib/reeve/data"))
            .env("ETCD_BCRYPT_COST", "4")
            .envs(settings.map(|(name, value)| (name, value.trim_matches('"'))))
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        self.hosts[host - 1].service = Some(Service {
            log: Log::read(process.stderr.take().unwrap()),
            process,
            notifications,
        });
    }

    fn await_ready(&self, host: usize) {
        let service = self.hosts[host - 1].service.as_ref().unwrap();
        let (mut message, deadline) = ([0; 256], std::time::Instant::now() + TIMEOUT);
        loop {
            let length = service.notifications.recv(&mut message).unwrap();
            if String::from_utf8_lossy(&message[..length]).contains("READY=1") {
                return;
            }
            assert!(std::time::Instant::now() < deadline, "m{host} is not ready");
        }
    }

    /// Kills the members on these hosts.
    pub fn lose(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.hosts[host - 1].service = None;
        }
    }
}
