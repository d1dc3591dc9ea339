//! A root file system of its own for a container, or for a host that runs systemd. `enter-root` mounts it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::host::Host;
use reeve_testing::command::Running;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::wait;

/// Time limit for killed processes to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The server that a machine has installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    Etcd,
    Reeve,
}

/// The files of a machine, which are deleted on drop.
pub struct Machine {
    root: tempfile::TempDir,
    /// As `SOURCE:TARGET`.
    mounts: Vec<String>,
}

/// The running processes of a machine, which are killed on drop.
pub struct Processes {
    init: Running,
    cgroup: PathBuf,
}

impl Machine {
    pub fn new(oracle: &Oracle, product: Product) -> Machine {
        let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"));
        let mut machine = Machine {
            root: root.expect("failed to create a temp dir"),
            mounts: Vec::new(),
        };

        machine.mount(&oracle.etcd(), "/opt/Etcd");
        machine.mount(&programs::under_test(), "/opt/Reeve");
        for name in ["bin/etcd", "bin/reeve", "local/bin/etcd", "local/bin/reeve"] {
            machine.link(&format!("/usr/{name}"), "/opt/installed");
        }
        machine.install(product);
        machine
    }

    /// Replaces the server's program, as a package does.
    pub fn install(&self, product: Product) {
        self.link("/opt/installed", &format!("/opt/{product:?}"));
    }

    pub fn mount(&mut self, source: &Path, target: &str) {
        self.mounts.push(format!("{}:{target}", source.display()));
    }

    /// Where the test finds one of the machine's files.
    pub fn path(&self, inside: &str) -> PathBuf {
        self.root.path().join(inside.trim_start_matches('/'))
    }

    pub fn write(&self, inside: &str, text: &str) {
        fs::write(self.new_path(inside), text).expect("failed to write the file");
    }

    fn link(&self, inside: &str, target: &str) {
        symlink(target, self.new_path(inside)).expect("failed to create the link");
    }

    fn new_path(&self, inside: &str) -> PathBuf {
        let path = self.path(inside);
        fs::create_dir_all(path.parent().expect("no parent")).expect("mkdir failed");
        let _ = fs::remove_file(&path);
        path
    }

    /// Runs `command` as process 1, on the network of `host`.
    pub fn start(&self, host: &Host, hostname: &str, command: &[String]) -> Processes {
        let name = self.root.path().file_name().expect("no name").display();
        let cgroup = unified_hierarchy().join(format!("reeve-machine{name}"));
        fs::create_dir(&cgroup).expect("failed to create a cgroup");

        // `ip netns exec` replaces /sys, so the cgroup is entered before it.
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#])
            .arg(&cgroup)
            .args(["ip", "netns", "exec", host.name(), "unshare"])
            .args("--mount --pid --uts --ipc --cgroup --fork --kill-child".split(' '))
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/deploy/enter-root"))
            .arg(self.root.path())
            .arg(hostname)
            .args(&self.mounts)
            .arg("--")
            .args(command);
        Processes {
            init: Running::start(&mut shell),
            cgroup,
        }
    }
}

impl Processes {
    /// The ID that process 1 has outside the machine, once it exists.
    fn init_pid(&self) -> Option<String> {
        let unshare = self.init.process.pid();
        let children = fs::read_to_string(format!("/proc/{unshare}/task/{unshare}/children"));
        Some(children.ok()?.split_whitespace().next()?.to_owned())
    }

    /// The name of the program that process 1 runs.
    pub fn init_name(&self) -> Option<String> {
        fs::read_to_string(format!("/proc/{}/comm", self.init_pid()?)).ok()
    }

    /// A command that runs its arguments on the machine.
    pub fn command(&self) -> Command {
        let init = self.init_pid().expect("process 1 has exited");
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &init, "--"]);
        command
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.init.printed());
        }

        // A cgroup can be removed once its processes have exited.
        self.init.process.kill();
        for delay in wait::delays(EXIT_TIMEOUT) {
            if remove_cgroup(&self.cgroup).is_ok() {
                break;
            }
            std::thread::sleep(delay);
        }
    }
}

fn remove_cgroup(path: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(path)?.flatten() {
        if entry.path().is_dir() {
            remove_cgroup(&entry.path())?;
        }
    }
    fs::remove_dir(path)
}

/// The mount point of cgroup v2, which is below that of v1 on a host with both.
fn unified_hierarchy() -> &'static Path {
    let paths = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new);
    let mut mounted = paths.into_iter();
    mounted
        .find(|path| path.join("cgroup.controllers").exists())
        .expect("cgroup v2 is not mounted")
}
