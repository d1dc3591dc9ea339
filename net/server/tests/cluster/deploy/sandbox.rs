//! Runs the programs under systemd's sandbox, with a system call filter that kills.

use std::time::UNIX_EPOCH;

use super::client::Client;
use super::host::Host;
use super::machine::{Machine, Product};
use super::systemd::Systemd;
use reeve_testing::programs::{Oracle, built_program, only_for_reeve};
use reeve_testing::scheduler;

/// The trailing slash makes the C library resolve the path with `faccessat2`.
const UNIT: &str = "[Service]
ExecStart=/usr/bin/etcd --data-dir=/var/lib/etcd/ --enable-pprof --bcrypt-cost=4
Type=notify
User=etcd
CapabilityBoundingSet=
LockPersonality=yes
MemoryDenyWriteExecute=yes
PrivateDevices=yes
PrivateTmp=yes
ProcSubset=pid
ProtectProc=invisible
ProtectSystem=strict
ReadWritePaths=/var/lib/etcd
RestrictAddressFamilies=AF_UNIX AF_INET
RestrictNamespaces=yes
RestrictRealtime=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallFilter=~@privileged @resources
";

/// The calls of Linux 5.1 and later in `@system-service`, which older releases of systemd do not know, except for `clone3`.
const NEWER_CALLS: &str = "io_uring_setup io_uring_enter io_uring_register pidfd_open pidfd_send_signal openat2 faccessat2 \
                           close_range epoll_pwait2 futex_waitv";

const FALLBACK: &str = "falling back to a thread pool";

/// Runs `check` on a machine on which etcd has stored a key under [`UNIT`] with `settings`, and on which Reeve is installed now.
fn after_etcd(test: &str, settings: &str, check: impl FnOnce(&Systemd, &Client<'_>)) {
    let _permit = scheduler::shared();
    let oracle = Oracle::find(test).filter(|_| only_for_reeve(test));
    let hosts = Host::several(test, &["node"]);
    let (Some(oracle), Some(hosts), Some(reeveutl)) = (oracle, hosts, built_program("reeveutl"))
    else {
        return;
    };
    let mut machine = Machine::new(&oracle, Product::Etcd);
    machine.mount(&reeveutl, "/opt/etcdutl");
    let systemd = Systemd::boot(machine, &hosts[0], "node", &format!("{UNIT}{settings}\n"));
    let client = Client {
        oracle: &oracle,
        host: &hosts[0],
        flags: Vec::new(),
    };

    systemd.systemctl("start");
    client.run("put key etcd");
    systemd.stop();
    systemd.machine.install(Product::Reeve);
    check(&systemd, &client);
}

fn get(systemd: &Systemd, path: &str) -> String {
    let curl = format!("curl --silent --noproxy * http://127.0.0.1:2379/{path}");
    systemd.run(&curl).stdout
}

/// Converts etcd's data, does each kind of work, and starts again after offline maintenance. Returns the response for a CPU profile.
fn work(systemd: &Systemd, client: &Client<'_>) -> String {
    systemd.systemctl("start");
    assert_eq!(client.value("key"), "etcd");
    let value = "v".repeat(100_000);
    for number in 0..4 {
        client.run(&format!("put large/{number} {value}"));
    }
    client.run("user add name:password");
    client.run("compact 4 --physical");
    client.run("defrag");
    let snapshot = systemd.machine.path("/snapshot.db");
    client.run(&format!("snapshot save {}", snapshot.display()));
    let profile = get(systemd, "debug/pprof/profile?seconds=1");

    let metrics = get(systemd, "metrics");
    let mut lines = metrics.lines();
    let started = lines.find_map(|line| line.strip_prefix("process_start_time_seconds "));
    let started: f64 = started.expect("no metric").parse().expect("not a number");
    let now = UNIX_EPOCH.elapsed().expect("invalid clock").as_secs_f64();
    assert!((now - started).abs() < 3600.0, "started at {started}");
    systemd.stop();

    systemd.edit("ExecStartPre=/opt/etcdutl defrag --data-dir=/var/lib/etcd/");
    systemd.systemctl("start");
    assert_eq!(client.value("large/3"), value);
    systemd.stop();
    profile
}

#[test]
fn a_member_works_under_the_filter_for_services() {
    after_etcd("the filter for services", "", |systemd, client| {
        let profile = work(systemd, client);
        assert!(
            !profile.is_empty() && !profile.contains("Could not"),
            "{profile}"
        );
        assert!(!systemd.log().contains(FALLBACK), "io_uring is not used");
    });
}

#[test]
fn a_member_works_under_an_older_and_narrower_filter() {
    let filter = format!("SystemCallFilter=~@aio @keyring @memlock @setuid @timer {NEWER_CALLS}");
    after_etcd("an older filter", &filter, |systemd, client| {
        let profile = work(systemd, client);
        assert!(profile.contains("add @timer"), "{profile}");
        assert!(systemd.log().contains(FALLBACK));
    });
}

#[test]
fn a_member_works_under_an_older_filter_that_returns_errors() {
    let filter = format!("SystemCallFilter=~{NEWER_CALLS}\nSystemCallErrorNumber=EPERM");
    after_etcd(
        "a filter that returns errors",
        &filter,
        |systemd, client| {
            work(systemd, client);
        },
    );
}

#[test]
fn a_start_that_the_sandbox_ends_leaves_the_data_to_etcd() {
    after_etcd("a fatal sandbox", "", |systemd, client| {
        for (settings, error) in [
            (
                "SystemCallFilter=~inotify_init1 writev",
                "system calls inotify_init1 writev.",
            ),
            (
                "SystemCallFilter=~@memlock\nEnvironment=ETCD_MEMORY_MLOCK=true",
                "Add @memlock",
            ),
            (
                "SystemCallFilter=~@aio\nEnvironment=ETCD_IO=uring",
                "io_uring is forbidden",
            ),
            // etcd needs these too, so they are not tried in advance.
            ("SystemCallFilter=~clone3 clone", ""),
            ("SystemCallFilter=~fallocate", ""),
        ] {
            systemd.edit(&format!("LimitCORE=0\n{settings}"));
            assert_ne!(
                systemd.run("systemctl start etcd").code,
                Some(0),
                "{settings}"
            );
            assert!(systemd.log().contains(error), "{settings}");
        }

        systemd.edit("");
        systemd.machine.install(Product::Etcd);
        systemd.systemctl("start");
        assert_eq!(client.value("key"), "etcd");
    });
}

#[test]
fn the_proxies_work_under_the_filter() {
    let filter = format!("SystemCallFilter=~{NEWER_CALLS}");
    after_etcd(
        "the proxies under the filter",
        &filter,
        |systemd, client| {
            let commands = [("gateway", 23791), ("grpc-proxy", 23792)];
            let start = |(command, port)| {
                format!(
                    "etcd {command} start --listen-addr=127.0.0.1:{port} --endpoints=127.0.0.1:2379 & "
                )
            };
            let proxies = commands.map(start).concat();
            systemd.edit(&format!("ExecStartPost=/bin/sh -c '{proxies}'"));
            systemd.systemctl("start");
            for (_, port) in commands {
                let flags = vec![format!("--endpoints=127.0.0.1:{port}")];
                assert_eq!(Client { flags, ..*client }.value("key"), "etcd");
            }
        },
    );
}
