//! The commands of a twin run, and what each must have done after the disturbance.

use super::site::{Product, Site};
use crate::cluster::Store;
use crate::tools::{Archive, directory, reevectl, wait_until};
use reeve_api::etcdserverpb::{self as pb, cluster_methods};
use reeve_testing::command::{Running, Signal, isolated};
use reeve_testing::server::Server;
use reeve_testing::{ports, wait};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The request timeout is shorter than the outage, as the default is.
pub const FLAGS: &str = "--user=root:secret --dial-timeout=30s --command-timeout=8s";

/// Each run waits for a renewal, and the rest of the TTL must outlast the outage on a busy host.
const LEASE_TTL: i64 = 36;

pub enum Tool {
    Etcdctl(PathBuf),
    Reevectl,
}

enum Expected {
    /// It has printed each written key once, in order.
    Events,
    /// It has copied each written key once, below this prefix.
    Copies(String),
    /// It is running, and prints more after the disturbance.
    MoreOutput,
    /// It was silent until the disturbance had ended, and then prints this.
    FirstOutput(&'static str),
    /// It has printed each of the two leaders once.
    Leaders,
    /// It exits with this code, having printed this.
    Exit(i32, &'static str),
    /// One history reaches the last write.
    Archived(Archive),
}

struct Job {
    running: Running,
    expected: Expected,
    /// The length of stdout at the end of the disturbance.
    earlier_bytes: usize,
}

/// The keys below a prefix, without it, and their versions.
fn versions(server: &Server, prefix: &str) -> Vec<(String, i64)> {
    let kvs = Store::new(server).range(0).kvs.into_iter();
    kvs.filter_map(|kv| {
        Some((
            str::from_utf8(&kv.key)
                .ok()?
                .strip_prefix(prefix)?
                .to_owned(),
            kv.version,
        ))
    })
    .collect()
}

impl Job {
    fn is_satisfied(&mut self, site: &Site) -> bool {
        let exit = self.running.process.exit_status();
        let stdout = match exit {
            Some(_) => self.running.output().stdout,
            None => self.running.stdout.lines_so_far().concat(),
        };
        let written = site.written.iter();

        match &self.expected {
            Expected::Exit(code, text) => {
                exit.and_then(|exit| exit.code()) == Some(*code)
                    && self.running.printed().contains(text)
            }
            Expected::FirstOutput(text) => {
                self.earlier_bytes == 0
                    && stdout.contains(text)
                    && exit.is_none_or(|exit| exit.success())
            }
            _ if exit.is_some() => false,
            Expected::Events => stdout
                .lines()
                .eq(written.flat_map(|key| ["PUT", key, "value"])),
            Expected::Copies(prefix) => {
                let expected = (0..written.len()).map(|number| (number.to_string(), 1));
                expected.eq(versions(&site.destination, prefix))
            }
            Expected::MoreOutput => stdout.len() > self.earlier_bytes,
            Expected::Leaders => stdout.lines().skip(1).step_by(2).eq(["first", "second"]),
            Expected::Archived(archive) => {
                archive
                    .end()
                    .is_some_and(|(revision, _)| revision >= site.revision)
                    && archive.histories().len() == 1
            }
        }
    }
}

/// One tool's running commands.
pub struct Jobs {
    tool: Tool,
    /// The prefix of the keys that the commands write.
    own: String,
    jobs: BTreeMap<&'static str, Job>,
    directory: tempfile::TempDir,
}

impl Jobs {
    /// Returns once every command is under way.
    pub fn start(site: &Site, tool: Tool) -> Jobs {
        let is_reevectl = matches!(tool, Tool::Reevectl);
        let own = format!(
            "{}-{}",
            if is_reevectl { "reevectl" } else { "etcdctl" },
            site.prefix
        );
        let mut jobs = Jobs {
            tool,
            own: own.clone(),
            jobs: BTreeMap::new(),
            directory: directory(),
        };

        jobs.start_watches(site, &own);
        jobs.start_sessions(site, &own);
        if is_reevectl {
            jobs.start_additions(site);
        }
        if is_reevectl && matches!(site.product, Product::Reeve) {
            jobs.start_additions_for_reeve(site);
        }

        for job in jobs.jobs.values_mut() {
            if matches!(
                job.expected,
                Expected::Events | Expected::Copies(_) | Expected::MoreOutput
            ) {
                reeve_testing::wait_until!(
                    TIMEOUT,
                    job.is_satisfied(site),
                    "{}",
                    job.running.printed()
                );
            }
        }
        jobs
    }

    fn run(
        &mut self,
        site: &Site,
        name: &'static str,
        line: &str,
        expected: Expected,
    ) -> &mut Running {
        let endpoints = match self.tool {
            Tool::Etcdctl(_) => site.control_endpoints(),
            Tool::Reevectl => site.endpoints(),
        };
        self.run_at(&endpoints, name, line, expected)
    }

    fn run_at(
        &mut self,
        endpoints: &[String],
        name: &'static str,
        line: &str,
        expected: Expected,
    ) -> &mut Running {
        let line = format!("--endpoints={} {FLAGS} {line}", endpoints.join(","));
        let mut command = reevectl([], &Vec::from_iter(line.split(' ')));
        let running = match &self.tool {
            Tool::Etcdctl(path) => Running::with_stdin(isolated(path).args(command.get_args())),
            Tool::Reevectl => Running::with_stdin(command.current_dir(&self.directory)),
        };

        &mut self
            .jobs
            .entry(name)
            .or_insert(Job {
                running,
                expected,
                earlier_bytes: 0,
            })
            .running
    }

    fn start_watches(&mut self, site: &Site, own: &str) {
        let Site {
            prefix, revision, ..
        } = site;
        let line = format!("watch {prefix} --prefix --rev={revision}");
        self.run(site, "watch", &line, Expected::Events);
        self.run(site, "watch -i", "watch -i", Expected::Events)
            .feed(format!("{line}\n").as_bytes());

        let destination = site.destination.endpoint();
        let line = format!(
            "make-mirror {destination} --prefix={prefix} --dest-prefix={own} --dest-user=root:secret"
        );
        self.run(site, "make-mirror", &line, Expected::Copies(own.to_owned()));
    }

    fn start_sessions(&mut self, site: &Site, own: &str) {
        let lock = format!("lock --ttl=60 {own}lock");
        self.run(site, "lock, holding", &lock, Expected::Exit(0, ""))
            .next_stdout_line(|_| true);
        self.run(
            site,
            "lock, waiting",
            &format!("{lock} echo held"),
            Expected::FirstOutput("held"),
        );

        let elect = format!("elect {own}election");
        self.run(
            site,
            "elect, leading",
            &format!("{elect} first"),
            Expected::Exit(0, ""),
        )
        .next_stdout_line(|_| true);
        self.run(
            site,
            "elect, waiting",
            &format!("{elect} second"),
            Expected::FirstOutput("second"),
        );
        self.run(site, "elect -l", &format!("{elect} -l"), Expected::Leaders)
            .next_stdout_line(|_| true);
        wait_until("the waiters' keys", || {
            versions(&site.members[0], own).len() == 4
        });

        let store = Store::new(&site.members[0]);
        let lease = store.grant(LEASE_TTL);
        store.put_leased(&format!("{own}leased"), "", lease);
        self.run(
            site,
            "lease keep-alive",
            &format!("lease keep-alive {lease:x}"),
            Expected::MoreOutput,
        );
    }

    /// Starts a lock holder that renews at the leader every 8 s.
    pub fn start_short_lock(&mut self, site: &Site) {
        let endpoints = match site.product {
            Product::EtcdProxy(_) => site.endpoints(),
            _ => vec![site.leader().endpoint()],
        };
        let line = format!("lock --ttl=24 {}short", self.own);
        self.run_at(&endpoints, "lock, short", &line, Expected::Exit(0, ""))
            .next_stdout_line(|_| true);
    }

    fn start_additions(&mut self, site: &Site) {
        // etcdctl cannot add a watch once its token has expired.
        self.run(
            site,
            "watch -i, later line",
            "watch -i",
            Expected::FirstOutput("PUT"),
        )
        .feed(b"watch unused\n");

        for line in ["top --interval=1s", "backup --every=5s snapshots"] {
            self.run(site, line, line, Expected::MoreOutput);
        }
        self.run(
            site,
            "import",
            "import",
            Expected::Exit(0, "2 keys imported"),
        )
        .feed(b"{\"key\":\"a\",\"value\":\"1\"}\n");
    }

    /// The commands that etcd does not support, or whose membership change would disturb it.
    fn start_additions_for_reeve(&mut self, site: &Site) {
        let line = "top --clients --interval=1s";
        self.run(site, line, line, Expected::MoreOutput);

        let archive = Archive::at(&self.directory.path().join("archive"));
        self.run(
            site,
            "backup --continuous",
            "backup --continuous archive",
            Expected::Archived(archive),
        )
        .next_stdout_line(|line| line.contains("Snapshot stored"));

        let old = site.members[0].name();
        let line = format!(
            "member replace {old} new --peer-urls=http://127.0.0.1:{}",
            ports::free()
        );
        self.run(
            site,
            "member replace",
            &line,
            Expected::Exit(1, "removed by another client"),
        )
        .wait_for_log("to start");
    }

    /// Supplies what the commands have been waiting for.
    pub fn conclude(&mut self, site: &Site) {
        for job in self.jobs.values_mut() {
            job.earlier_bytes = job.running.stdout.bytes_so_far().len();
        }

        let later_line = format!("watch {} --prefix --rev={}\n", site.prefix, site.revision);
        for (name, Job { running, .. }) in &mut self.jobs {
            match *name {
                "lock, holding" | "lock, short" | "elect, leading" => {
                    running.process.signal(Signal::TERM)
                }
                "watch -i, later line" => running.feed(later_line.as_bytes()),
                "import" => running.feed_and_close(b"{\"key\":\"b\",\"value\":\"2\"}\n"),
                "member replace" => remove_learner(&Store::new(&site.members[0])),
                _ => {}
            }
        }
    }

    /// The commands that have not done their work in time, and their output.
    pub fn lost(&mut self, site: &Site, timeout: Duration) -> BTreeMap<&'static str, String> {
        let mut delays = wait::delays(timeout);
        let mut lost = BTreeMap::new();

        for (name, job) in &mut self.jobs {
            let mut has_exited = false;
            while !job.is_satisfied(site) {
                let Some(delay) = delays.next().filter(|_| !has_exited) else {
                    lost.insert(*name, job.running.printed());
                    break;
                };
                // Some checks start a process or log in.
                std::thread::sleep(delay * 4);
                has_exited = job.running.process.exit_status().is_some();
            }
        }
        lost
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.jobs.keys().copied()
    }
}

fn remove_learner(store: &Store) {
    let request = pb::MemberListRequest { linearizable: true };
    let list: pb::MemberListResponse = store.call(cluster_methods::MEMBER_LIST, &request);
    let id = list
        .members
        .iter()
        .find(|member| member.is_learner)
        .unwrap()
        .id;
    store.call::<()>(
        cluster_methods::MEMBER_REMOVE,
        &pb::MemberRemoveRequest { id },
    );
}
