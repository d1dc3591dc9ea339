//! Long-running commands that cannot go on, or that do not know whether a write took effect.

use crate::cluster::{Store, launch};
use crate::tools::{
    Archive, assert_contains, directory, has_programs, reevectl, succeeds, wait_until,
};
use reeve_testing::command::{Running, Signal};
use reeve_testing::http1::Http;
use reeve_testing::server::Server;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::spawn;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn command(server: &Server, line: &str) -> Command {
    reevectl([server], &Vec::from_iter(line.split(' ')))
}

fn start(server: &Server, line: &str) -> Running {
    Running::start(&mut command(server, line))
}

/// Starts `line` with a command, and waits until that runs. The command succeeds once the returned directory is dropped.
fn start_with_command(server: &Server, line: &str) -> (Running, tempfile::TempDir) {
    let gate = directory();
    let script = r#"echo started; while [ -d "$0" ]; do sleep 0.2; done"#;
    let running = Running::start(
        command(server, &format!("{line} -- /bin/sh -c"))
            .arg(script)
            .arg(gate.path()),
    );
    running.next_stdout_line(|line| line == "started");
    (running, gate)
}

/// Restarts the server, waits for its only watch to resume, and then puts `c` and `d` and compacts them.
fn restart_and_compact(server: &mut Server) {
    server.terminate();
    server.restart();
    wait_until("the resumed watch", || {
        let metrics = Http::connect(&server.endpoint()).request("GET", "/metrics", &[], "");
        let mut lines = metrics.body.lines();
        lines.any(|line| line == "etcd_debugging_mvcc_watcher_total 1")
    });

    let store = Store::new(server);
    store.put("c", "3");
    store.compact(store.put("d", "4"));
}

#[track_caller]
fn assert_fails(running: &mut Running, text: &str) {
    let output = running.finish(TIMEOUT);
    assert!(output.code.is_some_and(|code| code != 0), "{output:?}");
    assert_contains(&output.stderr, &[text]);
}

/// Forwards connections. One that carries a response while the flag is set never forwards a response again.
fn relay(target: String, loses_responses: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();

    spawn(move || -> io::Result<()> {
        loop {
            let (mut client, _) = listener.accept()?;
            let mut server = TcpStream::connect(&target)?;
            let mut requests = client.try_clone()?;
            let mut forwarded = server.try_clone()?;
            spawn(move || io::copy(&mut requests, &mut forwarded));

            let loses_responses = Arc::clone(&loses_responses);
            spawn(move || {
                let mut buffer = [0; 4096];
                while let Ok(count @ 1..) = server.read(&mut buffer)
                    && !loses_responses.load(Ordering::SeqCst)
                    && client.write_all(&buffer[..count]).is_ok()
                {}
            });
        }
    });
    address
}

#[test]
fn a_mirror_applies_a_write_once_although_its_response_is_lost() {
    if !has_programs() {
        return;
    }
    let servers = [launch().start(), launch().start()];
    let [source, copy] = servers.each_ref().map(Store::new);
    let loses_responses = Arc::new(AtomicBool::new(false));
    let address = relay(servers[1].endpoint(), Arc::clone(&loses_responses));

    copy.put("a", "foreign");
    source.put("a", "1");
    let mirror = start(
        &servers[0],
        &format!("make-mirror {address} --command-timeout=2s --report-interval=50ms"),
    );
    mirror.next_stdout_line(|line| line == "1");

    loses_responses.store(true, Ordering::SeqCst);
    source.put("b", "2");
    mirror.wait_for_log("waiting for the server");
    loses_responses.store(false, Ordering::SeqCst);

    mirror.next_stdout_line(|line| line == "2");
    assert_eq!(copy.contents(), ["a=1", "b=2"]);
    assert_eq!(copy.range(0).kvs[1].version, 1);
}

#[test]
fn a_mirror_follows_its_source_while_the_destination_is_down() {
    if !has_programs() {
        return;
    }
    let mut source = launch().start();
    let mut destination = launch().start();
    Store::new(&source).put("a", "1");
    let line = format!(
        "make-mirror {} --report-interval=50ms",
        destination.endpoint()
    );
    let mirror = start(&source, &line);
    mirror.next_stdout_line(|line| line == "1");

    destination.terminate();
    Store::new(&source).put("b", "2");
    mirror.wait_for_log("waiting for the server");
    restart_and_compact(&mut source);
    destination.restart();

    mirror.next_stdout_line(|line| line == "4");
    let copied = Store::new(&destination).contents();
    assert_eq!(copied, ["a=1", "b=2", "c=3", "d=4"]);
}

#[test]
fn a_mirror_ends_when_its_destination_is_replaced_by_an_empty_cluster() {
    if !has_programs() {
        return;
    }
    let source = launch().start();
    let store = Store::new(&source);
    store.put("a", "1");

    for is_idle in [false, true] {
        let mut destination = launch().start();
        let line = format!(
            "make-mirror {} --prefix=a --report-interval=50ms",
            destination.endpoint()
        );
        let mut mirror = start(&source, &line);
        mirror.next_stdout_line(|line| line == "1");

        // The new cluster has the same ID, and reaches the same revision with the next write.
        destination.kill();
        std::fs::remove_dir_all(destination.data_dir()).unwrap();
        destination.restart();
        if !is_idle {
            store.put("a", "2");
        }
        assert_fails(&mut mirror, "the destination was restored or replaced");
    }
}

#[test]
fn a_lock_is_renewed_again_after_a_refusal_while_its_command_runs() {
    if !has_programs() {
        return;
    }
    let mut server = launch().start();
    for line in [
        "user add root:secret",
        "user add job:secret",
        "user grant-role job root",
        "auth enable",
    ] {
        succeeds(command(&server, line));
    }
    let change_password = |server: &Server, password: &[u8]| {
        let mut command = command(
            server,
            "--user=root:secret user passwd job --interactive=false",
        );
        assert_eq!(
            reeve_testing::command::run(&mut command, password, TIMEOUT).code,
            Some(0)
        );
    };
    let (mut lock, gate) = start_with_command(&server, "--user=job:secret lock --ttl=60 name");

    // The restart makes the command log in again.
    change_password(&server, b"other\n");
    server.terminate();
    server.restart();
    lock.wait_for_log("authentication failed");
    change_password(&server, b"secret\n");

    drop(gate);
    let output = lock.finish(TIMEOUT);
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[test]
fn locks_and_a_mirror_outlast_a_gap_in_a_permission() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let root = |line: &str| succeeds(command(&server, &format!("--user=root:secret {line}")));
    for line in [
        "user add root:secret",
        "user add job:secret",
        "role add job --readwrite=app/",
        "user grant-role job job",
        "auth enable",
        "put from/leased 1 --ttl=60",
    ] {
        root(line);
    }
    let (_holder, gate) = start_with_command(&server, "--user=root:secret lock app/lock");
    let mut waiter = start(&server, "--user=job:secret lock --ttl=30 app/lock true");
    let mut leader = start(&server, "--user=job:secret lock --ttl=30 app/leader");
    let flags = "--user=root:secret --dest-user=job:secret --prefix=from/ --dest-prefix=app/to/";
    let mirror = start(
        &server,
        &format!("make-mirror {} {flags}", server.endpoint()),
    );
    let count = || {
        root("get app/ --prefix --keys-only")
            .matches("app/")
            .count()
    };
    wait_until("the keys of the lock, the leader and the copy", || {
        count() == 4
    });

    root("role grant-permission job read app/ --prefix");
    waiter.wait_for_log("cannot renew");
    leader.wait_for_log("cannot renew");
    mirror.wait_for_log("refused to renew");
    root("put from/new 1");
    root("role grant-permission job readwrite app/ --prefix");

    drop(gate);
    let output = waiter.finish(TIMEOUT);
    assert_eq!(output.code, Some(0), "{output:?}");
    wait_until("the second copy", || count() == 3);
    leader.process.signal(Signal::INT);
    assert_eq!(leader.finish(TIMEOUT).code, Some(0));
}

#[test]
fn a_watch_stays_connected_while_its_command_runs() {
    if !has_programs() {
        return;
    }
    let mut server = launch().start();
    let revision = Store::new(&server).put("b", "2");
    let (watch, gate) = start_with_command(&server, &format!("watch a z --rev={revision}"));

    restart_and_compact(&mut server);
    drop(gate);

    watch.next_stdout_line(|line| line == "c");
    watch.next_stdout_line(|line| line == "d");
}

#[test]
fn a_mirror_writes_without_the_read_permission_and_ends_when_its_watch_is_refused() {
    if !has_programs() {
        return;
    }
    let mut server = launch().start();
    for line in [
        "user add root:secret",
        "user add mirror:secret",
        "role add mirror",
        "user grant-role mirror mirror",
        "role grant-permission mirror read from/ --prefix",
        "role grant-permission mirror write to/ --prefix",
        "put from/a 1",
        "auth enable",
    ] {
        succeeds(command(&server, line));
    }

    let flags = "--user=mirror:secret --dest-user=mirror:secret --prefix=from/ --dest-prefix=to/";
    let mut mirror = start(
        &server,
        &format!(
            "make-mirror {} {flags} --report-interval=50ms",
            server.endpoint()
        ),
    );
    let store = Store::new(&server);
    mirror.next_stdout_line(|line| line == "1");
    assert_eq!(store.contents(), ["from/a=1", "to/a=1"]);
    store.delete_prefix("from/");
    mirror.next_stdout_line(|line| line == "2");
    assert!(store.contents().is_empty());

    succeeds(command(&server, "--user=root:secret role delete mirror"));
    server.terminate();
    server.restart();
    assert_fails(&mut mirror, "permission denied");
}

#[test]
fn a_split_revision_fits_the_quota_that_the_whole_fits() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    store.put("from/old", "1");
    succeeds(command(&server, "quota set to/ --keys=1"));
    let flags = "--prefix=from/ --dest-prefix=to/ --max-txn-ops=1 --report-interval=50ms";
    let mirror = start(
        &server,
        &format!("make-mirror {} {flags}", server.endpoint()),
    );
    mirror.next_stdout_line(|line| line == "1");

    let changes = [("from/new", Some(("2", 0))), ("from/old", None)];
    store.write(changes.map(|(key, value)| (key.to_owned(), value)));
    mirror.next_stdout_line(|line| line == "3");
    assert_eq!(store.contents(), ["from/new=2", "to/new=2"]);
}

#[test]
fn a_write_only_mirror_keeps_surplus_keys_and_waits_for_a_quorum() {
    if !has_programs() {
        return;
    }
    let (source, mut members) = (launch().start(), crate::cluster::three_members());
    for line in [
        "user add root:secret",
        "user add mirror:secret",
        "role add mirror",
        "user grant-role mirror mirror",
        "role grant-permission mirror write a --prefix",
        "put a/deleted 1",
        "auth enable",
    ] {
        succeeds(command(&members[0], line));
    }
    let store = Store::new(&source);
    store.put("a/deleted", "1");
    store.delete_prefix("a");
    store.put("a/first", "1");
    let flags = "--dest-user=mirror:secret --prefix=a --command-timeout=2s --report-interval=50ms";
    let mirror = start(
        &source,
        &format!("make-mirror {} {flags}", members[0].endpoint()),
    );
    mirror.wait_for_log("cannot read the destination's prefix");
    mirror.next_stdout_line(|line| line == "1");

    members[1..].iter_mut().for_each(Server::kill);
    store.put("a/new", "1");
    mirror.wait_for_log("waiting for the server");
    members[1..].iter_mut().for_each(Server::restart);

    mirror.next_stdout_line(|line| line == "2");
    let copied = Store::new(&members[0]).contents();
    assert_eq!(copied, ["a/deleted=1", "a/first=1", "a/new=1"]);
}

#[test]
fn a_mirror_ends_when_its_destination_is_restored_to_a_higher_revision() {
    if !has_programs() {
        return;
    }
    let (source, mut destination, place) = (launch().start(), launch().start(), directory());
    let snapshot = place.path().join("snapshot").display().to_string();
    succeeds(command(&destination, &format!("snapshot save {snapshot}")));
    Store::new(&source).put("a", "1");
    let line = format!(
        "make-mirror {} --report-interval=50ms",
        destination.endpoint()
    );
    let mut mirror = start(&source, &line);
    mirror.next_stdout_line(|line| line == "1");

    destination.kill();
    std::fs::remove_dir_all(destination.data_dir()).unwrap();
    let flags = ["--bump-revision=1000000000", "--mark-compacted"];
    succeeds(Archive::at(snapshot.as_ref()).restore_command(&destination.launch(), &flags));
    destination.restart();
    assert_fails(&mut mirror, "its revision jumped");
}

#[test]
fn an_outage_beyond_the_ttl_ends_holders_but_not_waiters() {
    if !has_programs() {
        return;
    }
    let mut server = launch().start();
    let store = Store::new(&server);
    let mut blocker = start(&server, "lock --ttl=600 taken");
    let mut holder = start(&server, "lock --ttl=8 held");
    let mut keeper = start(&server, &format!("lease keep-alive {:x}", store.grant(12)));
    for running in [&blocker, &holder, &keeper] {
        running.next_stdout_line(|_| true);
    }
    let mut waiter = start(&server, "lock --ttl=8 taken echo acquired");
    wait_until("the waiter's key", || store.contents().len() == 3);

    server.kill();
    assert_fails(&mut holder, "session expired");
    assert_fails(&mut keeper, "may have expired");

    server.restart();
    blocker.process.signal(Signal::TERM);
    let output = waiter.finish(TIMEOUT);
    assert_eq!(
        (output.code, &*output.stdout),
        (Some(0), "acquired\n"),
        "{output:?}"
    );
}

#[test]
fn a_command_that_loses_its_lock_is_reported() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let (mut lock, gate) = start_with_command(&server, "lock --keep-running name");

    store.revoke(store.range(0).kvs[0].lease);
    lock.wait_for_log("running without the lock");
    drop(gate);
    assert_fails(&mut lock, "session expired");
}

#[test]
fn a_lock_that_is_lost_after_its_last_renewal_is_reported() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let (mut lock, gate) = start_with_command(&server, "lock --ttl=3600 name");

    store.revoke(store.range(0).kvs[0].lease);
    drop(gate);
    assert_fails(&mut lock, "session expired");
}

#[test]
fn a_command_that_ran_under_its_lock_succeeds_although_the_release_fails() {
    if !has_programs() {
        return;
    }
    let mut server = launch().start();
    let (mut lock, gate) = start_with_command(&server, "lock name");

    server.kill();
    drop(gate);
    let output = lock.finish(TIMEOUT);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_contains(&output.stderr, &["until its lease expires"]);
}
