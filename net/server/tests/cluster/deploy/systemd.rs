//! A machine on which the real systemd runs one unit, `etcd.service`.

use std::os::unix::fs::chown;
use std::time::Duration;

use super::host::Host;
use super::machine::{Machine, Processes};
use reeve_testing::command::{self, Output};
use reeve_testing::wait_until;

/// Time limit for the boot, and for a job.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The ID of the user and the group `etcd`.
const ETCD_USER: u32 = 990;

const UNITS: &str = "/etc/systemd/system";

pub struct Systemd {
    /// Must be dropped before the machine.
    processes: Processes,
    pub machine: Machine,
}

impl Systemd {
    /// Boots the machine, without starting the unit.
    pub fn boot(machine: Machine, host: &Host, hostname: &str, unit: &str) -> Systemd {
        let id = ETCD_USER;
        let users = format!("root:x:0:0::/:/bin/sh\netcd:x:{id}:{id}::/var/lib/etcd:/bin/false\n");
        machine.write("/etc/passwd", &users);
        machine.write("/etc/group", &format!("root:x:0:\netcd:x:{id}:\n"));
        machine.write("/etc/machine-id", &format!("{:032x}\n", 0xe7cd));
        let home = machine.path("/var/lib/etcd");
        std::fs::create_dir_all(&home).expect("mkdir failed");
        chown(home, Some(id), Some(id)).expect("chown failed");

        for target in ["default", "sysinit", "basic"] {
            let empty = "[Unit]\nDefaultDependencies=no\nAllowIsolate=yes\n";
            machine.write(&format!("{UNITS}/{target}.target"), empty);
        }
        machine.write(&format!("{UNITS}/etcd.service"), unit);
        let settings = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nStandardOutput=append:/log\n";
        machine.write(&format!("{UNITS}/etcd.service.d/log.conf"), settings);

        // These paths hide the host's own units and generators.
        let line = format!(
            "env -i container=test SYSTEMD_UNIT_PATH={UNITS} SYSTEMD_GENERATOR_PATH=/none \
             SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/none /lib/systemd/systemd"
        );
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let processes = machine.start(host, hostname, &words);

        // Until systemd is process 1, `systemctl` could still find the host's own.
        wait_until!(
            TIMEOUT,
            processes.init_name().as_deref() == Some("systemd\n"),
            "systemd has not started"
        );
        let systemd = Systemd { processes, machine };
        wait_until!(
            TIMEOUT,
            systemd.run("systemctl is-active default.target").code == Some(0),
            "systemd has not booted"
        );
        systemd
    }

    /// Runs a command on the machine. Spaces separate the arguments.
    pub fn run(&self, line: &str) -> Output {
        let mut command = self.processes.command();
        command::run(command.args(line.split(' ')), b"", TIMEOUT)
    }

    /// Runs a command such as `start` on the unit, and returns its output.
    #[track_caller]
    pub fn systemctl(&self, verb: &str) -> String {
        let output = self.run(&format!("systemctl {verb} etcd"));
        assert_eq!(output.code, Some(0), "systemctl {verb}: {output:?}");
        output.stdout
    }

    /// Replaces the unit's drop-in.
    pub fn edit(&self, settings: &str) {
        let path = format!("{UNITS}/etcd.service.d/override.conf");
        self.machine
            .write(&path, &format!("[Service]\n{settings}\n"));
        assert_eq!(self.run("systemctl daemon-reload").code, Some(0));
    }

    /// Stops the unit, which must not have failed since its start.
    #[track_caller]
    pub fn stop(&self) {
        let state = self.systemctl("show --property=ActiveState,NRestarts");
        assert_eq!(state, "NRestarts=0\nActiveState=active\n");
        self.systemctl("stop");
        assert_eq!(self.systemctl("show --property=Result"), "Result=success\n");
    }

    /// The unit's output since the boot.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.machine.path("/log")).unwrap_or_default()
    }
}

impl Drop for Systemd {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}
