//! Tests how host names and wildcards are matched, in server certificates and in the client certificates of peers.

use crate::pki::{Identity, Pki, leaf, root};
use crate::programs::{Process, Program, assert_none, free_port, member_flags, programs, skip};
use crate::wire::{is_listening, is_served, present};
use rustls::version::TLS13;
use simple_dns::rdata::{PTR, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::net::UnixListener;
use std::process::Command;

const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 54);

const HOSTS: &str =
    "127.0.0.1 localhost etcd-0.etcd etcd-1.etcd etcd-2.etcd\n127.0.0.2 listed.example\n";

/// The PTR records of 127.0.0.3, which plays a Kubernetes pod that belongs to two services.
const POD_NAMES: [&str; 2] = [
    "127-0-0-3.db.infra.svc.cluster.local",
    "db-0.db-headless.infra.svc.cluster.local",
];

fn with_names(pki: &mut Pki, names: &str) -> Identity {
    pki.issue(&[root(), leaf().with(&format!("subjectAltName={names}"))])
}

/// With a Unix socket, clients use the socket's file name as the server's host name, so this test needs no DNS.
#[test]
fn clients_match_host_names_like_etcdctl() {
    let mut pki = Pki::new();
    let mut failures = Vec::new();
    for (names, host, expected) in [
        ("DNS:*.etcd", "etcd-0.etcd", true),
        ("DNS:*.ETCD.svc", "etcd_0.etcd.svc", true),
        ("DNS:a_b..c,DNS:etcd", "etcd", true),
        ("DNS:*.etcd", "etcd", false),
        ("DNS:*.etcd", "a.b.etcd", false),
        ("DNS:etcd-*.svc", "etcd-0.svc", false),
        ("DNS:*", "etcd", false),
        ("DNS:etcd.svc.", "etcd.svc", false),
        ("DNS:127.0.0.1", "127.0.0.1", false),
        ("IP:127.0.0.1", "localhost", false),
    ] {
        let identity = with_names(&mut pki, names);
        for program in programs(&["etcdctl", "reevectl"]) {
            let directory = tempfile::tempdir().unwrap();
            let socket = directory.path().join(format!("{host}:2379"));
            let listener = UnixListener::bind(&socket).unwrap();
            listener.set_nonblocking(true).unwrap();
            let mut client = program.spawn(&format!(
                "get key --endpoints=unixs://{} --cacert={} --dial-timeout=60s --command-timeout=60s",
                socket.display(),
                pki.ca_file()
            ));
            let accepted = client.wait_for(|_| present(listener.accept().ok()?.0, &identity));
            if accepted != expected {
                failures.push(format!(
                    "{:?}: {names} for {host}: accepted = {accepted}",
                    program.vendor
                ));
            }
        }
    }
    assert_none(&failures);
}

fn can_unshare() -> bool {
    let status = Command::new("unshare").args(["--mount", "true"]).status();
    let is_permitted = status.is_ok_and(|status| status.success());
    if !is_permitted {
        skip("mount namespaces are not permitted");
    }
    is_permitted
}

/// Starts a program in a mount namespace, with [`HOSTS`] as `/etc/hosts` and [`NAME_SERVER`] as its DNS server.
fn spawn_with_resolver(program: &Program, pki: &Pki, arguments: &str) -> Process {
    const SCRIPT: &str = r#"mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/resolv.conf && shift 2 && exec "$@""#;
    let files = [
        ("hosts", HOSTS.to_owned()),
        ("resolv.conf", format!("nameserver {NAME_SERVER}\n")),
    ];
    let files = files.map(|(name, text)| {
        if pki.path(name).exists() {
            pki.path(name)
        } else {
            pki.write(name, &text)
        }
    });
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "sh", "-c", SCRIPT, "sh"])
        .args(files);
    Process::spawn(
        command
            .arg(&program.path)
            .args(arguments.split_whitespace()),
    )
}

/// A DNS server that responds with [`POD_NAMES`] or NXDOMAIN until the test process exits.
fn serve_names(socket: &UdpSocket) {
    let mut buffer = [0; 1500];
    while let Ok((length, client)) = socket.recv_from(&mut buffer) {
        let query = Packet::parse(&buffer[..length]).unwrap();
        let question = query.questions[0].clone();
        let mut response = Packet::new_reply(query.id());
        response.set_flags(PacketFlag::RECURSION_AVAILABLE);
        if question.qname.to_string() == "3.0.0.127.in-addr.arpa" {
            response.answers.extend(POD_NAMES.map(|name| {
                let pointer = RData::PTR(PTR(Name::new(name).unwrap()));
                ResourceRecord::new(question.qname.clone(), CLASS::IN, 1, pointer)
            }));
        } else {
            *response.rcode_mut() = RCODE::NameError;
        }
        response.questions.push(question);
        socket
            .send_to(&response.build_bytes_vec().unwrap(), client)
            .unwrap();
    }
}

#[test]
fn a_peers_address_is_checked_against_its_sans_like_in_etcd() {
    if !can_unshare() {
        return;
    }
    let socket = UdpSocket::bind((NAME_SERVER, 53)).unwrap();
    std::thread::spawn(move || serve_names(&socket));
    let mut pki = Pki::new();
    let own = pki.issue(&[root(), leaf()]);
    let cases = [
        ("DNS:*.db-headless.infra.svc.cluster.local", 3, true),
        ("DNS:*.db-headless.infra.svc.cluster.local", 4, false),
        ("DNS:*.other.infra.svc.cluster.local", 3, false),
        ("DNS:*.cluster.local", 3, true),
        ("DNS:*.luster.local", 3, false),
        ("DNS:db-0.db-headless.infra.svc.cluster.local", 3, true),
        ("DNS:*.etcd", 1, true),
        ("DNS:*.etcd", 2, false),
        (
            "IP:10.0.0.1,DNS:unknown.example,DNS:listed.example",
            2,
            true,
        ),
        ("DNS:listed.example", 3, false),
        ("IP:127.0.0.4", 4, true),
        ("IP:127.0.0.4", 2, false),
        ("URI:spiffe://example/peer", 4, true),
    ];
    let cases =
        cases.map(|(names, host, expected)| (names, with_names(&mut pki, names), host, expected));
    let mut failures = Vec::new();
    for server in programs(&["etcd", "reeve"]) {
        let port = free_port();
        let flags = member_flags(
            &format!("http://127.0.0.1:{}", free_port()),
            &format!("https://127.0.0.1:{port}"),
        );
        let flags = format!(
            "{flags} {} --peer-trusted-ca-file={}",
            own.flags("--peer-"),
            pki.ca_file()
        );
        let mut member = spawn_with_resolver(&server, &pki, &flags);
        assert!(member.starts(|| is_listening(port)), "{}", member.output());
        for (names, identity, host, expected) in &cases {
            let accepted = is_served(port, identity, &TLS13, Ipv4Addr::new(127, 0, 0, *host));
            if accepted != *expected {
                failures.push(format!(
                    "{:?}: {names} from 127.0.0.{host}: accepted = {accepted}",
                    server.vendor
                ));
            }
        }
    }
    assert_none(&failures);
}

#[test]
fn three_members_form_a_cluster_with_one_wildcard_certificate() {
    if !can_unshare() {
        return;
    }
    let mut pki = Pki::new();
    let tls = with_names(&mut pki, "DNS:*.etcd").flags("--peer-");
    for (server, client) in programs(&["reeve"]).iter().zip(programs(&["reevectl"])) {
        let ports = [0, 1, 2].map(|index| (index, free_port(), free_port()));
        let cluster = ports
            .map(|(index, _, peer)| format!("m{index}=https://etcd-{index}.etcd:{peer}"))
            .join(",");
        let mut members = ports.map(|(index, port, peer)| {
            let flags = format!(
                "--name=m{index} --data-dir=data --listen-client-urls=http://127.0.0.1:{port} \
                 --advertise-client-urls=http://127.0.0.1:{port} --listen-peer-urls=https://127.0.0.1:{peer} \
                 --initial-advertise-peer-urls=https://etcd-{index}.etcd:{peer} --initial-cluster={cluster} \
                 {tls} --peer-client-cert-auth --peer-trusted-ca-file={}",
                pki.ca_file()
            );
            (spawn_with_resolver(server, &pki, &flags), port)
        });
        for (member, port) in &mut members {
            member.wait_for(|_| {
                client
                    .run(&format!("put key value --endpoints=127.0.0.1:{port}"))
                    .0
                    .then_some(())
            });
        }
    }
}
