//! Runs a scenario on one server program.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::scenario::{Disturbance, Fault, Scenario};
use crate::faults::volume::Volume;
use crate::members::{Cluster, Plan, name};
use crate::network::Rule;
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::command::Running;
use reeve_testing::server::Server;
use reeve_testing::slow_disk::SlowDisk;
use reeve_testing::small_disk::SmallDisk;

const TEST: &str = "twin runs";
const SLOW_IOPS: u64 = 20;
/// A throttled member runs for the first time and is stopped for the second, like a cgroup that uses up its quota in every period.
const CPU_SLICE: Duration = Duration::from_millis(20);
const CPU_THROTTLE: Duration = Duration::from_millis(80);
/// The clients get this long to catch up, plus the duration of the disturbance, because TCP and gRPC back off exponentially.
const SETTLE_SECONDS: u64 = 20;
/// Time limit for the clients to report. It only detects hangs.
const REPORT_TIMEOUT: Duration = Duration::from_secs(600);

/// Each kind of loss, with its count and an example.
pub type Losses = BTreeMap<String, String>;

struct Site {
    cluster: Cluster,
    /// The volumes of the first members. They are unmounted after the cluster has been dropped.
    volumes: Vec<Volume>,
    client_flags: Vec<String>,
    /// Holds all files, so that other users of the host's disk cause no stalls.
    _tmpfs: SmallDisk,
}

/// Returns the losses of each disturbance, or `None` after a skip notice if this host cannot inject one of them.
pub fn run(scenario: &Scenario, server: PathBuf, clients: &Path) -> Option<Vec<Losses>> {
    let mut site = Site::start(scenario, server)?;
    let disturbances = scenario.disturbances.iter();
    disturbances
        .map(|disturbance| site.measure(*disturbance, clients))
        .collect()
}

impl Site {
    fn start(scenario: &Scenario, server: PathBuf) -> Option<Site> {
        let faults = || {
            scenario
                .disturbances
                .iter()
                .map(|disturbance| disturbance.fault)
        };
        let tmpfs = SmallDisk::mount(TEST, 4096)?;
        let volumes: Vec<Volume> = (0..scenario.members)
            .filter(|member| faults().any(|fault| fault.affects_disk_of(*member)))
            .map(|_| Volume::mount_in(TEST, tmpfs.path()))
            .collect::<Option<_>>()?;
        let ca = CertificateAuthority::new("ca");
        let files = ca.issue(tmpfs.path(), "member", Subject::LOCAL);
        let mut plan = Plan::new(scenario.members).program(server);
        plan.through_network = faults().any(|fault| fault == Fault::LostPeerLinks);
        let cluster = plan.start_with(|member, mut launch| {
            let disk = volumes
                .get(member)
                .map_or_else(|| tmpfs.path().to_owned(), Volume::path);
            launch = launch.data_dir(disk.join(name(member)));
            if scenario.has_tls {
                launch = launch
                    .client_scheme("https")
                    .argument(format!("--cert-file={}", files.certificate.display()))
                    .argument(format!("--key-file={}", files.key.display()));
            }
            launch.argument("--bcrypt-cost=4")
        });
        let mut client_flags = Vec::new();
        if scenario.has_tls {
            client_flags.push(format!("-cacert={}", ca.write(tmpfs.path()).display()));
        }
        if scenario.has_authentication {
            client_flags.push("-root=secret".to_owned());
        }
        Some(Site {
            cluster,
            volumes,
            client_flags,
            _tmpfs: tmpfs,
        })
    }

    /// Each disturbance has new clients, so that an unavoidable loss in one cannot hide a needless loss in the next.
    fn measure(&mut self, disturbance: Disturbance, clients: &Path) -> Option<Losses> {
        let mut clients = Running::with_stdin(
            Command::new(clients)
                .args(&self.client_flags)
                .arg(format!("-leader={}", u8::from(!disturbance.hits_leader)))
                .arg(format!("-settle={}s", SETTLE_SECONDS + disturbance.seconds))
                .args(self.cluster.members.iter().map(Server::client_url)),
        );
        clients.next_stdout_line(|line| line == "ready");
        self.disturb(disturbance, &mut clients)?;
        clients.feed_and_close(b"heal\n");
        let output = clients.finish(REPORT_TIMEOUT);
        self.cluster.assert_all_running();
        assert_eq!(
            output.code,
            Some(0),
            "{}\n{}",
            output.stderr,
            self.cluster.printed()
        );
        let losses = output.stdout.lines().filter_map(|line| {
            let (kind, example) = line.strip_prefix("lost ")?.split_once('\t')?;
            Some((kind.to_owned(), example.to_owned()))
        });
        Some(losses.collect())
    }

    fn disturb(&mut self, disturbance: Disturbance, clients: &mut Running) -> Option<()> {
        let cluster = &mut self.cluster;
        let duration = Duration::from_secs(disturbance.seconds);
        let disks =
            (0..self.volumes.len()).filter(|member| disturbance.fault.affects_disk_of(*member));
        let mut command = |line: &str| {
            clients.feed(line.as_bytes());
            sleep(duration);
        };
        match disturbance.fault {
            Fault::LostClientLink => command("drop\n"),
            Fault::PausedClients => command("pause\n"),
            Fault::Defragmentation => command("defragment\n"),
            Fault::StalledDisk | Fault::AllDisksStalled => {
                let _frozen: Vec<_> = disks.map(|member| self.volumes[member].freeze()).collect();
                sleep(duration);
            }
            Fault::SlowDisk | Fault::AllDisksSlow => {
                let mut throttled = Vec::new();
                for server in disks.map(|member| &cluster.members[member]) {
                    let disk = SlowDisk::of(TEST, server.pid(), server.data_dir())?;
                    disk.limit(SLOW_IOPS);
                    throttled.push(disk);
                }
                sleep(duration);
            }
            Fault::LostPeerLinks => {
                cluster.network().isolate(0, Rule::Held);
                sleep(duration);
                cluster.network().heal();
            }
            Fault::Pause => {
                cluster.pause(0);
                sleep(duration);
                cluster.resume(0);
            }
            Fault::CpuQuota => {
                let start = Instant::now();
                while start.elapsed() < duration {
                    cluster.pause(0);
                    sleep(CPU_THROTTLE);
                    cluster.resume(0);
                    sleep(CPU_SLICE);
                }
            }
            Fault::Restart => {
                cluster.members[0].terminate();
                sleep(duration);
                cluster.restart(0);
            }
        }
        Some(())
    }
}
