//! Whatever would break the Reeve cluster must be refused while etcd can still start.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use reeve_datadir::layout::{Kind, Layout};

use super::rolling::{FORWARDING, WAITING, await_serving, etcd_cluster, replace};
use super::split_brain::{await_success, copy_directory};
use super::{as_reeve, assert_exits, await_log, await_true, ctl, has_logged, oracle};
use crate::members::{Cluster, Plan, name, new_member, url};
use reeve_testing::http1::Http;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, scheduler};

/// Waits until the member logs `reason` and reports it in `/readyz`, and checks that etcd could still start.
fn assert_holds_back(server: &Server, reason: &str) {
    let is_decided = || has_logged(server, reason) || has_logged(server, "can no longer start");
    await_true(reason, is_decided);
    assert_unfenced(server);
    await_true("the reason in /readyz", || {
        let response = Http::connect(&server.endpoint()).request("GET", "/readyz", &[], "");
        response.status == 503 && response.body.contains(reason)
    });
}

pub(super) fn assert_unfenced(server: &Server) {
    assert_eq!(Layout::new(server.data_dir(), None).kind(), Kind::Etcd);
}

/// Two directories list three voters, of which they are a majority. The other three of the actual five voters keep running etcd.
#[test]
fn a_membership_that_etcd_contradicts_is_not_fenced() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::contradicted") else {
        return;
    };
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--strict-reconfig-check=false"));
    let outdated = [0, 1].map(|member| {
        let data = cluster.members[member].data_dir().to_owned();
        cluster.kill(member);
        copy_directory(&data, &data.with_file_name("copy"));
        cluster.restart(member);
        as_reeve(&cluster.members[member]).data_dir(data.with_file_name("copy"))
    });
    for member in 3..5 {
        let peer_port = ports::free();
        let add = format!("member add {} --peer-urls={}", name(member), url(peer_port));
        await_success(&oracle, &cluster.members[2], &add);
        cluster.await_caught_up();
        cluster.start_member(new_member(
            &cluster,
            &name(member),
            ports::free(),
            peer_port,
        ));
    }
    for (member, launch) in outdated.into_iter().enumerate() {
        cluster.kill(member);
        cluster.members[member] = launch.spawn();
    }
    for server in &cluster.members[..2] {
        assert_holds_back(server, "only in etcd: voter");
    }
    await_success(&oracle, &cluster.members[0], "put a forwarded");
    assert_eq!(ctl(&oracle, &cluster.members[4], "get a"), "a\nforwarded\n");
    cluster.members[..2].iter().for_each(assert_unfenced);
}

#[test]
fn a_jwt_key_is_loaded_before_fencing() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::jwt") else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    etcd.terminate();
    let key = etcd.data_dir().with_file_name("jwt.pem");
    std::fs::write(&key, "not a key").expect("a file");
    let flag = format!(
        "--auth-token=jwt,sign-method=RS256,priv-key={}",
        key.display()
    );
    assert_exits(as_reeve(&etcd).argument(flag), "jwt.pem");
    assert_unfenced(&etcd);
}

pub(super) const SMALL_QUOTA: &str = "--quota-backend-bytes=2500000";

/// Puts 1.35 MB of long keys without values. Reeve stores each key twice, which exceeds [`SMALL_QUOTA`].
pub(super) fn put_long_keys(server: &Server, test: &str) {
    put_random_long_keys(server, &mut Random::with_logged_seed(test));
}

pub(super) fn put_random_long_keys(server: &Server, random: &mut Random) {
    let mut put = || {
        let key = [(); 25]
            .map(|()| format!("{:016x}", random.next()))
            .concat();
        format!(r#"{{"request_put":{{"key":"{key}"}}}}"#)
    };
    let mut http = Http::connect(&server.endpoint());
    http.set_timeout(super::TIMEOUT);
    for _ in 0..36 {
        let puts: Vec<String> = (0..125).map(|_| put()).collect();
        let txn = format!(r#"{{"success":[{}]}}"#, puts.join(","));
        let response = http.request("POST", "/v3/kv/txn", &[], &txn);
        assert_eq!(response.status, 200, "{}", response.body);
    }
}

#[test]
fn a_linked_database_is_refused_only_on_another_file_system() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::linked_db") else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    ctl(&oracle, &etcd, "put a 1");
    etcd.terminate();
    let memory = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let (snap, distant) = (
        etcd.data_dir().join("member/snap"),
        memory.path().join("db"),
    );
    let link = format!("cp db {0}; mv db ../../db; ln -s {0} db", distant.display());
    crate::data_directory::shell(&snap, &link);
    assert_exits(as_reeve(&etcd), "link to another file system");
    assert_unfenced(&etcd);
    crate::data_directory::shell(&snap, "ln -sf ../../db db");
    assert_eq!(ctl(&oracle, &as_reeve(&etcd).start(), "get a"), "a\n1\n");
}

#[test]
fn data_that_grows_beyond_the_quota_is_refused() {
    let test = "switch::quota";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let mut etcd = Launch::program(oracle.etcd()).argument(SMALL_QUOTA).start();
    put_long_keys(&etcd, test);
    etcd.terminate();
    assert_exits(as_reeve(&etcd), "exceeds the space quota");
    assert_unfenced(&etcd);
    let reeve = as_reeve(&etcd).argument("--quota-backend-bytes=8000000");
    ctl(&oracle, &reeve.start(), "put a 1");
}

/// The first member's import fits, but etcd's data has grown by the time the second member is replaced.
#[test]
fn growth_after_the_first_import_is_checked_against_the_quota() {
    let test = "switch::grown";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument(SMALL_QUOTA));
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], FORWARDING);
    await_success(&oracle, &cluster.members[1], "put a 1");
    put_long_keys(&cluster.members[1], test);
    cluster.members[1].terminate();
    assert_exits(as_reeve(&cluster.members[1]), "exceeds the space quota");
    cluster.members[..2].iter().for_each(assert_unfenced);
}

/// Forwards connections to a port. While `only_http` is set, it rejects other protocols as nginx does.
fn spawn_proxy(target: u16, only_http: Arc<AtomicBool>) -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", ports::free())).expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let serve = move |mut client: TcpStream, only_http: bool| -> io::Result<()> {
        let mut first = [0; 512];
        let length = client.read(&mut first)?;
        if only_http && !first[0].is_ascii_uppercase() {
            return client.write_all(b"HTTP/1.1 400 Bad Request\r\nServer: proxy\r\n\r\n");
        }
        let mut server = TcpStream::connect(("127.0.0.1", target))?;
        server.write_all(&first[..length])?;
        let copy = |mut from: &TcpStream, mut to: &TcpStream| {
            let _ = (to.set_nodelay(true), io::copy(&mut from, &mut to));
            let _ = to.shutdown(Shutdown::Both);
        };
        std::thread::scope(|scope| {
            scope.spawn(|| copy(&client, &server));
            copy(&server, &client);
        });
        Ok(())
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let only_http = only_http.load(Ordering::SeqCst);
            std::thread::spawn(move || serve(client, only_http));
        }
    });
    port
}

/// Three etcd members. The peer URL of member 0 leads through a proxy, which carries only HTTP until the returned flag is cleared.
pub(super) fn cluster_with_http_proxy(oracle: &Oracle) -> (Cluster, Arc<AtomicBool>) {
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let (direct, only_http) = (plan.ports[0].1, Arc::new(AtomicBool::new(true)));
    let (proxied, direct) = (
        url(spawn_proxy(direct, Arc::clone(&only_http))),
        url(direct),
    );
    let cluster = plan.start_with(|_, launch| {
        let mut membership = launch.cluster_config();
        membership.peer_url = membership.peer_url.replace(&direct, &proxied);
        membership.initial_cluster = membership.initial_cluster.replace(&direct, &proxied);
        launch.membership(membership)
    });
    (cluster, only_http)
}

#[test]
fn an_http_proxy_on_a_peer_url_is_detected_before_fencing() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::http_proxy") else {
        return;
    };
    let (mut cluster, only_http) = cluster_with_http_proxy(&oracle);
    for member in 0..2 {
        replace(&mut cluster, member, &programs::under_test());
        assert_holds_back(&cluster.members[member], "not Reeve's peer protocol");
    }
    assert_unfenced(&cluster.members[0]);
    only_http.store(false, Ordering::SeqCst);
    await_serving(&mut cluster, &[0, 1]);
}

#[test]
fn a_member_reports_that_neither_side_has_a_majority() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::even") else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 2);
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], WAITING);
    let reason = "neither etcd nor Reeve has a majority, so writes fail: 2 of 2 voters are needed";
    assert_holds_back(&cluster.members[0], reason);
    replace(&mut cluster, 1, &programs::under_test());
    await_serving(&mut cluster, &[0, 1]);
}
