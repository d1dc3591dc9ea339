//! A member that listens on all addresses, and that advertises no peer URL, keeps the URL under which its cluster knows it.

use std::path::Path;
use std::time::Duration;

use super::client::Client;
use super::host::{Host, address};
use reeve_testing::command::{self, Output, Running};
use reeve_testing::programs::{Oracle, only_for_reeve, under_test};
use reeve_testing::{scheduler, wait_until};

const ALL_ADDRESSES: &str = "--listen-peer-urls=http://0.0.0.0:2380 --listen-client-urls=http://0.0.0.0:2379 \
                             --advertise-client-urls=http://localhost:2379";

const TIMEOUT: Duration = Duration::from_secs(120);

/// Hosts with a default route, on which members keep their data in one folder.
struct Site {
    oracle: Oracle,
    hosts: Vec<Host>,
    folder: tempfile::TempDir,
}

impl Site {
    fn new(test: &str, names: &[&str]) -> Option<Site> {
        Some(Site {
            oracle: Oracle::find(test).filter(|_| only_for_reeve(test))?,
            hosts: Host::several(test, names)?,
            folder: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("no temp dir"),
        })
    }

    fn start_program(&self, program: &Path, host: usize, arguments: &str) -> Running {
        let mut command = self.hosts[host].command(program);
        Running::start(command.args(arguments.split(' ')).current_dir(&self.folder))
    }

    fn start(&self, host: usize, arguments: &str) -> Running {
        self.start_program(&under_test(), host, arguments)
    }

    fn run(&self, host: usize, arguments: &str) -> Output {
        self.start(host, arguments).finish(TIMEOUT)
    }

    fn client(&self, host: usize) -> Client<'_> {
        Client {
            oracle: &self.oracle,
            host: &self.hosts[host],
            flags: Vec::new(),
        }
    }

    fn shell(&self, host: usize, script: &str) {
        let mut shell = self.hosts[host].shell(script);
        let output = command::run(shell.current_dir(&self.folder), b"", TIMEOUT);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}

/// etcd refuses these command lines on such a host.
#[test]
fn a_new_member_that_is_listed_at_localhost_starts() {
    let _permit = scheduler::shared();
    let Some(site) = Site::new("a member at localhost", &["node"]) else {
        return;
    };
    for (flags, peer_url) in [
        ("--name=default", "http://localhost:2380"),
        (
            "--name=a --initial-cluster=a=http://localhost:2380",
            "http://localhost:2380",
        ),
        (
            "--name=b --initial-cluster=b=http://127.0.0.1:2380",
            "http://127.0.0.1:2380",
        ),
    ] {
        let _member = site.start(0, &format!("{flags} {ALL_ADDRESSES}"));
        let members = site.client(0).members(1);
        let urls = format!("{peer_url}, http://{}:2379", address(0));
        assert!(members.contains(&urls), "{members}");
    }
}

/// Without a default route, a member starts as it did in earlier releases.
#[test]
fn an_existing_member_keeps_its_id_and_its_peer_url() {
    let _permit = scheduler::shared();
    let Some(site) = Site::new("an existing member", &["node"]) else {
        return;
    };
    let identity = |program: &Path, name: &str| {
        let flags = format!("--name={name} {ALL_ADDRESSES}");
        let member = site.start_program(program, 0, &flags);
        member.wait_for_log("ready to serve client requests");
        let list = site.client(0).members(1);
        list.split(", ").take(4).collect::<Vec<_>>().join(" ")
    };
    let (etcd, reeve) = (site.oracle.etcd(), under_test());

    let routed = identity(&etcd, "routed");
    assert!(routed.contains(&address(0)), "{routed}");
    site.shell(
        0,
        "ip route save default >route && ip route del default && ip -6 route del default",
    );
    assert_eq!(identity(&reeve, "routed"), routed);

    let (of_etcd, of_reeve) = (identity(&etcd, "etcd"), identity(&reeve, "reeve"));
    assert!(of_reeve.contains("localhost:2380"), "{of_reeve}");
    site.shell(0, "ip route restore <route");
    assert_eq!(identity(&reeve, "etcd"), of_etcd);
    assert_eq!(identity(&reeve, "reeve"), of_reeve);

    // Only under its old ID can a wiped member be recognized by its peers.
    site.shell(0, "rm -r reeve.etcd/member/wal reeve.etcd/member/snap");
    assert_eq!(identity(&reeve, "reeve"), of_reeve);
}

/// Rebuilds the first of three members, which run with these flags on these hosts.
fn assert_rebuild_keeps(site: &Site, members: [(usize, String); 3], peer_url: &str) {
    let mut running: Vec<Running> = (members.iter())
        .map(|(host, flags)| site.start(*host, flags))
        .collect();
    let client = site.client(0);
    let own = || {
        let list = client.members(3);
        let own = list.lines().find(|line| line.contains(", a, "));
        own.expect("not listed").to_owned()
    };
    let before = own();

    running[0].process.kill();
    let rebuilt = site.run(0, &format!("rebuild {}", members[0].1));
    assert_eq!(rebuilt.code, Some(0), "{rebuilt:?}");
    let _member = site.start(0, &members[0].1);
    wait_until!(TIMEOUT, own() != before, "the member has its old ID");
    assert!(own().contains(peer_url), "{}", own());
}

#[test]
fn a_rebuilt_member_keeps_its_host_name() {
    let _permit = scheduler::shared();
    let names = ["a", "b", "c"];
    let Some(site) = Site::new("a rebuild with host names", &names) else {
        return;
    };
    let cluster = "--initial-cluster=a=http://a:2380,b=http://b:2380,c=http://c:2380";
    let member = |host: usize| {
        (
            host,
            format!("--name={} {cluster} {ALL_ADDRESSES}", names[host]),
        )
    };
    assert_rebuild_keeps(&site, [0, 1, 2].map(member), "http://a:2380");
}

#[test]
fn a_rebuilt_member_stays_at_localhost() {
    let _permit = scheduler::shared();
    let Some(site) = Site::new("a rebuild at localhost", &["node"]) else {
        return;
    };
    let cluster = "--initial-cluster=a=http://localhost:2380,b=http://localhost:12380,c=http://localhost:22380";
    let other = |name: &str, digit: u8| {
        let (peer, client) = (
            format!("http://localhost:{digit}2380"),
            format!("http://localhost:{digit}2379"),
        );
        let peers = format!("--listen-peer-urls={peer} --initial-advertise-peer-urls={peer}");
        let clients = format!("--listen-client-urls={client} --advertise-client-urls={client}");
        (0, format!("--name={name} {cluster} {peers} {clients}"))
    };
    let first = (0, format!("--name=a {cluster} {ALL_ADDRESSES}"));
    assert_rebuild_keeps(
        &site,
        [first, other("b", 1), other("c", 2)],
        "http://localhost:2380",
    );
}
