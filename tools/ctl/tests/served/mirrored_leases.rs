//! The copy of a leased key lasts for as long as `make-mirror` reaches the source, and no longer.

use crate::servers::{Server, TIMEOUT, programs, with_each};
use reeve_testing::command::{Running, Signal};
use reeve_testing::process::signal;
use reeve_testing::{tier, wait_until};
use serde_json::Value;
use std::time::Duration;

fn start_mirror(source: &Server, destination: &Server, flags: &[&str]) -> Running {
    let line = [
        "make-mirror",
        "--prefix=a/",
        "--report-interval=20ms",
        &destination.client,
    ];
    Running::start(&mut source.command(&[&line, flags].concat()))
}

fn with_two_servers(test: impl Fn(&mut Server, &mut Server)) {
    if let Some(program) = programs().first() {
        test(&mut Server::start(program), &mut Server::start(program));
    }
}

fn json(server: &Server, line: &str) -> Value {
    serde_json::from_str(&server.ctl(&format!("{line} -w json"))).unwrap()
}

/// Puts keys with one new lease, and returns that.
fn put_leased(server: &Server, keys: &[&str], ttl: i64) -> i64 {
    let lease = json(server, &format!("lease grant {ttl}"))["ID"].as_i64();
    let lease = lease.unwrap();
    for key in keys {
        server.ctl(&format!("put {key} value --lease={lease:x}"));
    }
    lease
}

/// `None` if the key does not exist.
fn lease_of(server: &Server, key: &str) -> Option<i64> {
    let found = json(server, &format!("get {key}"));
    Some(found["kvs"].get(0)?["lease"].as_i64().unwrap_or(0))
}

/// The granted and the remaining TTL. The latter is -1 if the lease does not exist.
fn ttls(server: &Server, lease: i64) -> (i64, i64) {
    let found = json(server, &format!("lease timetolive {lease:x}"));
    let [granted, remaining] = ["granted-ttl", "ttl"].map(|name| found[name].as_i64().unwrap());
    (granted, remaining)
}

#[track_caller]
fn lease_of_copy(destination: &Server, key: &str) -> i64 {
    let lease = lease_of(destination, key).filter(|lease| *lease != 0);
    lease.unwrap_or_else(|| panic!("{key} has no leased copy"))
}

#[test]
fn a_copy_has_a_lease_with_the_ttl_of_the_original_and_at_least_a_minute() {
    tier::require!(Ci);
    with_each(|source, program| {
        let destination = Server::start(program);
        let long = put_leased(source, &["a/long", "a/sibling"], 600);
        source.ctl("put a/plain value");
        let mirror = start_mirror(source, &destination, &[]);
        mirror.next_stdout_line(|line| line == "3");
        put_leased(source, &["a/short"], 50);
        mirror.next_stdout_line(|line| line == "4");

        let [long_copy, sibling, short] =
            ["a/long", "a/sibling", "a/short"].map(|key| lease_of_copy(&destination, key));
        assert_eq!(long_copy, sibling);
        assert_eq!(ttls(&destination, long_copy).0, 600);
        assert_eq!(ttls(&destination, short).0, 60);
        assert_eq!(lease_of(&destination, "a/plain"), Some(0));

        // A key that has left its lease survives it, and the lease does not linger at the destination.
        source.ctl("put a/sibling value");
        source.ctl(&format!("lease revoke {long:x}"));
        wait_until!(TIMEOUT, ttls(&destination, long_copy).1 == -1, "lingers");
        assert_eq!(lease_of(&destination, "a/long"), None);
        assert_eq!(lease_of(&destination, "a/sibling"), Some(0));
    });
}

#[test]
fn an_expired_copy_is_put_back_if_the_source_still_has_the_key() {
    tier::require!(Ci);
    with_each(|source, program| {
        let destination = Server::start(program);
        put_leased(source, &["a/1", "a/3"], 60);
        source.ctl("put a/2 value");
        let session = put_leased(source, &["a/4"], 3600);
        let mirror = start_mirror(source, &destination, &[]);
        mirror.next_stdout_line(|line| line == "4");
        let revoke = |key| {
            let lease = lease_of_copy(&destination, key);
            destination.ctl(&format!("lease revoke {lease:x}"));
        };

        // A renewal shows the first loss, and a write the second.
        source.ctl("del a/3");
        revoke("a/1");
        revoke("a/4");
        source.ctl(&format!("put a/5 value --lease={session:x}"));
        let keys = |server: &Server| server.ctl("get a/ --prefix");
        wait_until!(TIMEOUT, keys(&destination) == keys(source), "not put back");

        assert_eq!(ttls(&destination, lease_of_copy(&destination, "a/1")).0, 60);
        assert_eq!(
            lease_of_copy(&destination, "a/4"),
            lease_of_copy(&destination, "a/5")
        );
        assert_eq!(json(&destination, "get a/2")["kvs"][0]["version"], 1);
    });
}

#[test]
fn a_copy_is_renewed_only_while_the_mirror_reaches_the_source() {
    tier::require!(Ci);
    with_two_servers(|source, destination| {
        put_leased(source, &["a/lock"], 60);
        let mirror = start_mirror(source, destination, &["--command-timeout=2s"]);
        mirror.next_stdout_line(|line| line == "1");
        let remaining = || {
            // Each reading starts two processes.
            std::thread::sleep(Duration::from_millis(500));
            ttls(destination, lease_of_copy(destination, "a/lock")).1
        };

        let mut last = i64::MAX;
        let mut has_risen = || std::mem::replace(&mut last, remaining()) < last;
        wait_until!(TIMEOUT, has_risen(), "not renewed");

        source.process.kill();
        wait_until!(TIMEOUT, remaining() < 50, "still renewed");
    });
}

#[test]
fn a_mirror_that_starts_at_a_revision_takes_over_the_older_leased_keys() {
    with_two_servers(|source, destination| {
        put_leased(source, &["a/leased"], 600);
        source.ctl("put a/plain value");
        source.ctl("put a/new value");
        let mirror = start_mirror(source, destination, &["--rev=4"]);
        wait_until!(TIMEOUT, lease_of(destination, "a/new").is_some(), "no copy");

        let lease = lease_of_copy(destination, "a/leased");
        assert_eq!(ttls(destination, lease).0, 600, "{}", mirror.printed());
        assert_eq!(lease_of(destination, "a/plain"), None);
    });
}

#[test]
fn changes_that_arrived_before_the_source_was_lost_reach_the_destination() {
    tier::require!(Ci);
    with_two_servers(|source, destination| {
        source.ctl("put a/first value");
        let mirror = start_mirror(source, destination, &["--command-timeout=2s"]);
        mirror.next_stdout_line(|line| line == "1");

        signal(destination.process.pid(), Signal::STOP);
        source.ctl("put a/blocked value");
        put_leased(source, &["a/leased"], 600);
        mirror.wait_for_log("waiting for the server");
        signal(source.process.pid(), Signal::STOP);
        signal(destination.process.pid(), Signal::CONT);

        // The source's TTL is unknown until it is back.
        mirror.next_stdout_line(|line| line == "3");
        let ttl = || ttls(destination, lease_of_copy(destination, "a/leased")).0;
        assert_eq!(ttl(), 60);
        signal(source.process.pid(), Signal::CONT);
        wait_until!(TIMEOUT, ttl() == 600, "the TTL was not corrected");
    });
}

#[test]
fn a_lock_at_the_standby_expires_with_the_source_and_returns_with_it() {
    tier::require!(Release);
    with_two_servers(|source, destination| {
        let holder = Running::start(&mut source.command(&["lock", "--ttl=60", "a/lock"]));
        let key = holder.next_stdout_line(|_| true);
        let mirror = start_mirror(source, destination, &[]);
        mirror.next_stdout_line(|line| line == "1");

        // A restart extends the source's leases.
        source.process.kill();
        wait_until!(TIMEOUT * 2, lease_of(destination, &key).is_none(), "held");
        source.process.restart();
        wait_until!(TIMEOUT, lease_of(destination, &key).is_some(), "not back");
    });
}
