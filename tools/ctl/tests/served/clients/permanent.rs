//! Limits that are settings of the cluster.

use super::{ROOT, Site, list_request};
use crate::servers::TIMEOUT;
use reeve_testing::wait_until;
use std::sync::atomic::Ordering::Relaxed;

impl Site {
    /// The rate of requests of each limit that the members list, and whether it is permanent.
    fn rates(&self) -> Vec<(u64, bool)> {
        let list = self.json("client limits");
        let limits = list["limits"].as_array().unwrap().iter();
        let rates = limits.map(|limit| {
            (
                limit["requests_per_second"].as_u64().unwrap(),
                limit["permanent"] == true,
            )
        });
        rates.collect()
    }

    fn refusal(&self, args: &str) -> String {
        let output =
            self.members[0].run(&Vec::from_iter([ROOT].into_iter().chain(args.split(' '))));
        assert_ne!(output.code, Some(0), "{output:?}");
        output.stderr
    }

    /// Sets a permanent limit, once every member has reported that it supports settings.
    fn limit_permanently(&self, name: &str, requests: u64) {
        let (name, requests) = (format!("--name={name}"), format!("--requests={requests}"));
        let set =
            || self.members[0].run(&[ROOT, "client", "limit", "--permanent", &name, &requests]);
        wait_until!(TIMEOUT, set().code == Some(0), "{:?}", set());
    }
}

#[test]
fn a_permanent_limit_reaches_a_missed_member_and_survives_restarts() {
    let mut site = Site::start(3, &[]).with_users(&["app"]);
    site.limit_permanently("app", 7);
    site.members[2].process.terminate();
    site.limit_permanently("app", 0);
    site.members[2].process.restart();
    site.members[1].process.terminate();
    site.members[1].process.restart();
    wait_until!(
        TIMEOUT,
        site.rates() == [(0, true); 3],
        "{:?}",
        site.rates()
    );

    let (path, request) = list_request("/a/");
    let lists = site.repeat(&site.connect(2, "app"), 1, path, request);
    site.await_waiting(1);
    assert_eq!(lists.load(Relaxed), 0);

    site.ctl("client unlimit --name=app --permanent");
    wait_until!(TIMEOUT, lists.load(Relaxed) > 0, "the request still waits");
    wait_until!(TIMEOUT, site.rates().is_empty(), "{:?}", site.rates());
}

#[test]
fn a_temporary_limit_replaces_a_permanent_one_until_it_is_lifted() {
    let site = Site::start(1, &[]).with_users(&["app"]);
    site.ctl("client limit --name=app --requests=5");
    site.limit_permanently("app", 0);
    assert_eq!(site.rates(), [(0, true)]);

    let doctor = site.members[0].run(&[ROOT, "doctor"]).stdout;
    assert!(
        doctor.contains(r#"By a setting of the cluster, user "app" is limited"#),
        "{doctor}"
    );
    assert!(!doctor.contains("shows when each limit ends"), "{doctor}");

    site.ctl("client limit --name=app --requests=1000");
    assert_eq!(site.rates(), [(1000, false), (0, true)]);
    site.put(&site.connect(0, "app"), "/a").unwrap();

    assert!(
        site.ctl("client unlimit --all")
            .contains("Kept 1 permanent limit")
    );
    assert!(
        site.refusal("client unlimit --name=app")
            .contains("add --permanent")
    );
    assert_eq!(site.rates(), [(0, true)]);
    assert_eq!(
        site.members[0]
            .process
            .metric("reeve_client_limits_permanent"),
        1
    );
}

#[test]
fn a_limit_on_requests_keeps_the_permanent_limit_on_bytes() {
    let site = Site::start(1, &[]).with_users(&["app"]);
    site.limit_permanently("app", 5);
    site.ctl("client limit --name=app --bytes=1MB --permanent");
    assert_eq!(site.rates(), [(5, true)]);

    for flags in ["--requests=7", "--requests=9 --permanent"] {
        site.ctl(&format!("client limit --name=app {flags}"));
        let in_force = &site.json("client limits")["limits"][0];
        assert_eq!(in_force["bytes_per_second"], 1_000_000, "{flags}");
    }
}

#[test]
fn a_permanent_limit_needs_a_known_name_and_cannot_lock_out_the_operator() {
    let site = Site::start(1, &[]).with_users(&[]);
    for (client, reason) in [
        ("--name=rot", "does not exist"),
        ("--address=10.0.0.1", "cannot be used with"),
    ] {
        let refusal = site.refusal(&format!("client limit --permanent --requests=1 {client}"));
        assert!(refusal.contains(reason), "{refusal}");
    }

    site.limit_permanently("root", 0);
    site.ctl("setting set quota-backend-bytes 1GiB");
    site.ctl("client unlimit --all --permanent");
    site.ctl("put /a 1");
}
