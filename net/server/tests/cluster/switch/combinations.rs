//! Random histories, settings and directory layouts of an etcd cluster.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::access::{enable_v2_auth, v2};
use super::going_back::etcd_program;
use super::refusals::{SMALL_QUOTA, put_random_long_keys};
use super::{NO_COMMIT_FLAGS, TIMEOUT, await_true, data_flag};
use crate::members::{Cluster, Plan, url};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use reeve_testing::http1::Http;
use reeve_testing::ports;
use reeve_testing::random::Random;
use reeve_testing::server::Server;

/// The steps of a history, each with its probability in percent.
const HISTORIES: [(&str, u64); 9] = [
    ("lease", 30),
    ("compaction", 30),
    ("auth", 25),
    ("long keys", 12),
    ("v2 keys", 45),
    ("v2 auth", 15),
    ("large v2", 12),
    ("deep v2", 6),
    ("learner", 20),
];

const LAYOUTS: [&str; 6] = [
    "plain",
    "plain",
    "wal-dir",
    "linked wal",
    "linked member",
    "linked db",
];

/// The layout in which `member/snap/db` links to another file system.
const DISTANT_DATABASE: &str = "distant db";

#[derive(Debug)]
pub(super) struct Combination {
    minor: u64,
    pub(super) members: usize,
    history: Vec<&'static str>,
    flags: Vec<&'static str>,
    layout: &'static str,
    /// Where the check finds the settings.
    source: &'static str,
    keeps_v2_api: bool,
    /// The value of `--accept-wider-access`.
    pub(super) accepted: &'static str,
    pub(super) is_killed: bool,
}

/// Sends a request to the JSON gateway until it has taken effect. This takes a fraction of the CPU time of an etcdctl process.
fn post(server: &Server, headers: &[&str], path: &str, request: &Value) -> Value {
    let mut body = String::new();
    await_true(path, || {
        let mut http = Http::connect(&server.endpoint());
        http.set_timeout(TIMEOUT);
        let response = http.request(
            "POST",
            &format!("/v3/{path}"),
            headers,
            &request.to_string(),
        );
        body = response.body;
        response.status == 200 || body.contains("already exists") || body.contains("compacted")
    });
    serde_json::from_str(&body).expect("JSON")
}

fn put(key: &str, value: &str) -> Value {
    json!({"key": BASE64.encode(key), "value": BASE64.encode(value)})
}

impl Combination {
    pub(super) fn draw(random: &mut Random) -> Self {
        let minor = 4 + random.below(4);
        let mut history = HISTORIES.to_vec();
        history.retain(|(step, percent)| {
            random.chance(*percent, 100) && (minor < 6 || !step.contains("v2"))
        });
        let corrupt_check = if minor < 6 {
            "--experimental-initial-corrupt-check"
        } else {
            "--feature-gates=InitialCorruptCheck=true"
        };
        let mut flags = vec![
            SMALL_QUOTA,
            "--snapshot-count=5",
            NO_COMMIT_FLAGS[0],
            "--enable-grpc-gateway",
            corrupt_check,
        ];
        flags.retain(|_| random.chance(35, 100));
        flags.extend((minor < 6).then_some("--enable-v2"));
        let layout = if random.chance(3, 100) {
            DISTANT_DATABASE
        } else {
            *random.pick(&LAYOUTS)
        };
        Combination {
            minor,
            members: *random.pick(&[1, 1, 1, 3]),
            history: history.into_iter().map(|(step, _)| step).collect(),
            flags,
            layout,
            source: random.pick::<&str>(&["data-dir", "pid", "env-file", "manifest"]),
            keeps_v2_api: minor >= 6 || random.chance(80, 100),
            accepted: random.pick::<&str>(&["", "", "v2-auth,v2-keys"]),
            is_killed: random.chance(50, 100),
        }
    }

    fn has(&self, step: &str) -> bool {
        self.history.contains(&step)
    }

    /// A part of each blocker for which this combination has a cause.
    pub(super) fn possible_blockers(&self) -> Vec<&'static str> {
        let has_v2_keys = ["v2 keys", "large v2", "deep v2"]
            .iter()
            .any(|step| self.has(step));
        let (is_large, is_strict) = (
            self.has("long keys") || self.has("large v2"),
            self.accepted.is_empty(),
        );
        let causes = [
            (
                "exceeds the space quota",
                is_large && self.flags.contains(&SMALL_QUOTA),
            ),
            (
                "v2-auth",
                is_strict && self.has("v2 auth") && (self.keeps_v2_api || has_v2_keys),
            ),
            ("v2-keys", is_strict && has_v2_keys && !self.keeps_v2_api),
            ("path components", self.has("deep v2")),
            (
                "link to another file system",
                self.layout == DISTANT_DATABASE,
            ),
        ];
        causes
            .into_iter()
            .filter(|(_, has_cause)| *has_cause)
            .map(|(text, _)| text)
            .collect()
    }

    /// Starts the cluster. `memory` is a directory on another file system than the data directories.
    pub(super) fn build(&self, random: &mut Random, memory: &TempDir) -> Cluster {
        let plan = Plan::new(self.members).program(etcd_program(self.minor, "etcd"));
        let mut cluster = plan.without_proxies().start_with(|_, launch| {
            let wal = format!(
                "--wal-dir={}",
                launch.folder().with_file_name("wal").display()
            );
            let launch = launch.arguments(&self.flags);
            let launch = launch.arguments(&["--bcrypt-cost=4", "--strict-reconfig-check=false"]);
            if self.layout == "wal-dir" {
                launch.argument(wal)
            } else {
                launch
            }
        });
        self.write_history(&cluster.members[0], random);
        for (member, server) in cluster.members.iter_mut().enumerate() {
            self.rearrange(server, member == 0, memory);
        }
        cluster
    }

    fn write_history(&self, server: &Server, random: &mut Random) {
        let run = |path: &str, request: Value| drop(post(server, &[], path, &request));
        let set = |key: &str, value: &str| {
            let (path, body) = (format!("keys{key}"), format!("value={value}"));
            await_true(key, || {
                v2(&server.endpoint(), "", "PUT", &path, &body).status < 300
            });
        };
        run("kv/put", put("kept", "old"));
        run("kv/put", put("kept", "1"));
        for step in &self.history {
            match *step {
                "lease" => {
                    run("lease/grant", json!({"ID": 7, "TTL": 900}));
                    let mut request = put("leased", "1");
                    request["lease"] = 7.into();
                    run("kv/put", request);
                }
                "compaction" => run("kv/compaction", json!({"revision": 3})),
                "v2 keys" => set("/a/b", "1"),
                "large v2" => {
                    (0..6).for_each(|number| set(&format!("/large{number}"), &"x".repeat(500_000)))
                }
                "deep v2" => set(&"/d".repeat(71), "1"),
                _ => {}
            }
        }
        if self.has("long keys") {
            put_random_long_keys(server, random);
        }
        if self.has("v2 auth") {
            enable_v2_auth(&server.endpoint());
        }
        if self.has("learner") {
            run(
                "cluster/member/add",
                json!({"peerURLs": [url(ports::free())], "isLearner": true}),
            );
        }
        if self.has("auth") {
            run("auth/user/add", json!({"name": "root", "password": "x"}));
            run("auth/user/grant", json!({"user": "root", "role": "root"}));
            run("auth/enable", json!({}));
        }
    }

    /// Restarts a member with its final flags and, if it is the first, with its final layout.
    fn rearrange(&self, server: &mut Server, is_first: bool, memory: &TempDir) {
        let linked = match self.layout {
            "linked wal" => Some("member/wal"),
            "linked member" => Some("member"),
            "linked db" | DISTANT_DATABASE => Some("member/snap/db"),
            _ => None,
        };
        let linked = linked.filter(|_| is_first);
        if linked.is_none() && self.keeps_v2_api {
            return;
        }
        server.terminate();
        if let Some(path) = linked.map(|name| server.data_dir().join(name)) {
            let mut target = server.data_dir().with_file_name("elsewhere");
            fs::rename(&path, &target).expect("a rename");
            if self.layout == DISTANT_DATABASE {
                fs::copy(&target, memory.path().join("db")).expect("a copy");
                target = memory.path().join("db");
            } else if self.layout == "linked db" {
                target = "../../../elsewhere".into();
            }
            symlink(target, path).expect("a link");
        }
        let flags = ["--enable-v2=false"];
        *server = server
            .launch()
            .arguments(&flags[..usize::from(!self.keeps_v2_api)])
            .start_serving();
    }

    /// The flag that gives the check this member's settings.
    pub(super) fn source_flag(&self, server: &Server) -> String {
        let line =
            fs::read_to_string(format!("/proc/{}/cmdline", server.pid())).expect("a process");
        let flags = line.split_terminator('\0').skip(1);
        let text = match self.source {
            "data-dir" => return data_flag(server.data_dir()),
            "pid" => return format!("--pid={}", server.pid()),
            "manifest" => {
                let container = json!({"command": ["etcd"], "args": flags.collect::<Vec<_>>()});
                json!({"spec": {"containers": [container]}}).to_string()
            }
            _ => flags.map(variable).collect(),
        };
        let path = server.data_dir().with_file_name("settings");
        fs::write(&path, text).expect("a file");
        format!("--{}={}", self.source, path.display())
    }

    /// Asserts that the member accepts a write and has the history's keys.
    pub(super) fn assert_serves(&self, server: &Server, is_migrated: bool) {
        let token = self.has("auth").then(|| {
            let login = post(
                server,
                &[],
                "auth/authenticate",
                &json!({"name": "root", "password": "x"}),
            );
            format!(
                "Authorization: {}",
                login["token"].as_str().expect("a token")
            )
        });
        let headers: Vec<&str> = token.as_deref().into_iter().collect();
        post(server, &headers, "kv/put", &put("written", "1"));
        let get = |key| {
            let request = json!({"key": BASE64.encode(key)});
            post(server, &headers, "kv/range", &request)["kvs"][0].clone()
        };
        assert_eq!(get("kept")["value"], BASE64.encode("1"));
        assert_eq!(get("leased")["lease"] == "7", self.has("lease"));
        assert_eq!(
            get("/_etcd/v2/a/b/").is_object(),
            is_migrated && self.has("v2 keys")
        );
    }
}

fn variable(flag: &str) -> String {
    let (name, value) = flag[2..].split_once('=').unwrap_or((&flag[2..], "true"));
    format!("ETCD_{}={value}\n", name.to_uppercase().replace('-', "_"))
}
