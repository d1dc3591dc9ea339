//! Generates mostly valid administrative requests. They use few distinct names, so that they interact.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reeve_api::etcdserverpb::{
    auth_methods as auth, cluster_methods as cluster, kv_methods as kv, lease_methods as lease,
    maintenance_methods as maintenance,
};
use reeve_api::v3electionpb::election_methods as election;
use reeve_api::v3lockpb::lock_methods as lock;
use serde_json::{Value, json};

use super::ErrorStatus;
use crate::random::Random;

/// The users who send requests. The first is anonymous.
pub(super) const CALLERS: [&str; 4] = ["", "root", "ann", "bob"];
const ROOT: usize = 1;
/// The leases used for locks. They outlast the test.
pub(super) const LEASES: [&str; 2] = ["11", "12"];

/// The user names in requests. `root` is listed twice, so that it usually exists and auth can be enabled.
const USERS: [&str; 7] = ["root", "root", "ann", "ann", "bob", "zoe", ""];
const ROLES: [&str; 6] = ["root", "one", "one", "two", "three", ""];
const PASSWORDS: [&str; 2] = ["first", "second"];
/// These keys do not overlap with the keys of locks and elections.
const KEYS: [&str; 5] = ["a/01", "a/03", "b/01", "c", ""];
/// The ranges of permissions. No two start at the same key, because Reeve intentionally differs from etcd in that case
/// (docs/compatibility.md).
const PERMISSION_RANGES: [(&str, &str); 7] = [
    ("a", "b"),
    ("a/", "a0"),
    ("a/03", ""),
    ("b/", "b0"),
    ("b/c/", "b/d"),
    ("b0", "\0"),
    ("", ""),
];

/// The gRPC status code for an invalid token.
const UNAUTHENTICATED: i32 = 16;

/// A request and its caller.
pub(super) struct AdminRequest {
    pub path: &'static str,
    pub request: Value,
    pub caller: usize,
}

/// The request generator. It tracks the cluster's state from the responses.
pub(super) struct Requests {
    random: Random,
    /// The initial number of members.
    members: usize,
    passwords: BTreeMap<String, String>,
    alarms: Vec<Value>,
    learners: u64,
    /// Whether the newest learner is still a member under the URL with which it was added.
    newest_has_first_url: bool,
    /// The lease that holds each lock or leads each election.
    holders: BTreeMap<String, String>,
    leaders: BTreeMap<String, Value>,
    /// Whether root has to log in again.
    root_token_is_invalid: bool,
}

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

impl Requests {
    pub(super) fn new(seed: u64, members: usize) -> Requests {
        Requests {
            random: Random::new(seed),
            members,
            passwords: BTreeMap::new(),
            alarms: Vec::new(),
            learners: 0,
            newest_has_first_url: false,
            holders: BTreeMap::new(),
            leaders: BTreeMap::new(),
            root_token_is_invalid: false,
        }
    }

    /// The next request.
    pub(super) fn next(&mut self) -> AdminRequest {
        // An active alarm blocks most other requests, so disarm it soon.
        if !self.alarms.is_empty() && self.random.chance(15, 100) {
            let mut request = self.random.pick(&self.alarms).clone();
            request["action"] = json!("DEACTIVATE");
            return AdminRequest {
                path: maintenance::ALARM,
                request,
                caller: ROOT,
            };
        }
        if self.root_token_is_invalid && self.random.chance(30, 100) {
            let request = self.log_in("root");
            return AdminRequest {
                path: auth::AUTHENTICATE,
                request,
                caller: 0,
            };
        }
        let caller = if self.random.chance(60, 100) {
            ROOT
        } else {
            self.random.below(CALLERS.len() as u64) as usize
        };
        let (path, request) = match self.random.below(40) {
            0..18 => self.auth_request(),
            18..23 => self.member_request(),
            23..28 => self.maintenance_request(),
            28..33 => self.concurrency_request(),
            _ => self.key_or_lease_request(),
        };
        // Send invalid URLs only as root, because etcd validates a new member's URLs before it checks permissions.
        let caller = if request["peerURLs"][0] == "nonsense" {
            ROOT
        } else {
            caller
        };
        AdminRequest {
            path,
            request,
            caller,
        }
    }

    fn text<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.random.below(from.len() as u64) as usize]
    }

    fn auth_request(&mut self) -> (&'static str, Value) {
        let (user, role) = (self.text(&USERS), self.text(&ROLES));
        let (key, range_end) = *self.random.pick(&PERMISSION_RANGES);
        match self.random.below(22) {
            0 => (auth::AUTH_ENABLE, json!({})),
            1 => (auth::AUTH_DISABLE, json!({})),
            2 => (auth::AUTH_STATUS, json!({})),
            3..6 => (auth::AUTHENTICATE, self.log_in(user)),
            6 => (auth::USER_ADD, self.new_user(user)),
            7 => (auth::USER_GET, json!({"name": user})),
            8 => (auth::USER_LIST, json!({})),
            // Delete root less often, because many other requests need it.
            9 if user == "root" => (auth::USER_DELETE, json!({"name": self.text(&USERS)})),
            9 => (auth::USER_DELETE, json!({"name": user})),
            // Unlike etcd, Reeve ignores a request that sets the current password.
            10 => {
                let is_first = self
                    .passwords
                    .get(user)
                    .is_some_and(|own| own == PASSWORDS[0]);
                let request = json!({"name": user, "password": PASSWORDS[usize::from(is_first)]});
                (auth::USER_CHANGE_PASSWORD, request)
            }
            11 | 12 if user == "root" => (
                auth::USER_GRANT_ROLE,
                json!({"user": "root", "role": "root"}),
            ),
            11 | 12 => (auth::USER_GRANT_ROLE, json!({"user": user, "role": role})),
            13 => (auth::USER_REVOKE_ROLE, json!({"name": user, "role": role})),
            14 => (auth::ROLE_ADD, json!({"name": role})),
            15 => (auth::ROLE_GET, json!({"role": role})),
            16 => (auth::ROLE_LIST, json!({})),
            17 => (auth::ROLE_DELETE, json!({"role": role})),
            18..20 => {
                let kind = self.text(&["READ", "WRITE", "READWRITE"]);
                let mut request = json!({"name": role});
                if !self.random.chance(10, 100) {
                    request["perm"] = json!({
                        "permType": kind, "key": base64(key), "range_end": base64(range_end)
                    });
                }
                (auth::ROLE_GRANT_PERMISSION, request)
            }
            _ => (
                auth::ROLE_REVOKE_PERMISSION,
                json!({"role": role, "key": base64(key), "range_end": base64(range_end)}),
            ),
        }
    }

    fn new_user(&mut self, name: &str) -> Value {
        if name != "root" && self.random.chance(10, 100) {
            return json!({"name": name, "options": {"no_password": true}});
        }
        json!({"name": name, "password": self.text(&PASSWORDS)})
    }

    fn log_in(&mut self, name: &str) -> Value {
        let known_password = self.passwords.get(name).cloned();
        let password = known_password.filter(|_| self.random.chance(80, 100));
        json!({"name": name, "password": password.unwrap_or_else(|| "wrong".to_owned())})
    }

    /// A login request for every caller whose password is known.
    pub(super) fn log_ins(&self) -> Vec<AdminRequest> {
        let callers = CALLERS.iter().filter_map(|name| {
            let password = self.passwords.get(*name)?;
            Some(AdminRequest {
                path: auth::AUTHENTICATE,
                request: json!({"name": name, "password": password}),
                caller: 0,
            })
        });
        callers.collect()
    }

    fn member_request(&mut self) -> (&'static str, Value) {
        let member_id = match self.random.below(8) {
            0 => "@MEMBER-0".to_owned(),
            1 => "77".to_owned(),
            _ if self.learners == 0 => "77".to_owned(),
            _ => format!("@LEARNER-{}", self.learners - 1),
        };
        match self.random.below(5) {
            0 => {
                let (url, is_learner) = match self.random.below(6) {
                    0 => ("nonsense".to_owned(), false),
                    // A member ID is derived from its URLs and the current second, so the result of reusing the URL of a
                    // removed or updated member would depend on the clock.
                    1 if self.newest_has_first_url => {
                        (unreachable_peer_url(self.learners - 1), true)
                    }
                    _ => (unreachable_peer_url(self.learners), true),
                };
                let request = json!({"peerURLs": [url], "isLearner": is_learner});
                (cluster::MEMBER_ADD, request)
            }
            // Try to remove member 0 only in a single-member cluster. In a larger cluster the removal would succeed and stop a
            // running member.
            1 if member_id != "@MEMBER-0" || self.members == 1 => {
                (cluster::MEMBER_REMOVE, json!({"ID": member_id}))
            }
            2 if member_id != "@MEMBER-0" => (
                cluster::MEMBER_UPDATE,
                json!({"ID": member_id, "peerURLs": [unreachable_peer_url(self.learners)]}),
            ),
            1..4 => (cluster::MEMBER_PROMOTE, json!({"ID": member_id})),
            _ => (
                cluster::MEMBER_LIST,
                json!({"linearizable": self.random.chance(50, 100)}),
            ),
        }
    }

    fn maintenance_request(&mut self) -> (&'static str, Value) {
        match self.random.below(6) {
            0 => {
                let alarm = self.text(&["NONE", "NOSPACE", "CORRUPT"]);
                let action = self.text(&["GET", "ACTIVATE", "DEACTIVATE"]);
                let request = json!({"action": action, "memberID": "1", "alarm": alarm});
                (maintenance::ALARM, request)
            }
            1 => (maintenance::STATUS, json!({})),
            2 => (maintenance::DEFRAGMENT, json!({})),
            3 => (maintenance::HASH, json!({})),
            4 => {
                let target = self.text(&["@MEMBER-0", "77", "0"]);
                (maintenance::MOVE_LEADER, json!({"targetID": target}))
            }
            _ => {
                let version = self.text(&["3.6", "3.6.0", "3.5.0", "3.7.0", "x", ""]);
                let action = self.text(&["VALIDATE", "VALIDATE", "CANCEL"]);
                let request = json!({"action": action, "version": version});
                (maintenance::DOWNGRADE, request)
            }
        }
    }

    /// A lock or election request. It always uses the current holder's lease, because a request with another lease would block
    /// forever.
    fn concurrency_request(&mut self) -> (&'static str, Value) {
        let number = self.random.below(2);
        let (lock, election_name) = (format!("b/lock{number}"), format!("a/office{number}"));
        let mut holder = |name: &String| match self.holders.get(name) {
            Some(lease) => lease.clone(),
            None => (*self.random.pick(&LEASES)).to_owned(),
        };
        let (lock_lease, election_lease) = (holder(&lock), holder(&election_name));
        let leader = self.leaders.get(&election_name).cloned();
        let value = base64(self.text(&["x", "y"]));
        match self.random.below(6) {
            0 => (
                lock::LOCK,
                json!({"name": base64(&lock), "lease": lock_lease}),
            ),
            1 => {
                let lease: i64 = lock_lease.parse().expect("not a number");
                let key = format!("{lock}/{lease:x}");
                (lock::UNLOCK, json!({"key": base64(&key)}))
            }
            2 => (
                election::CAMPAIGN,
                json!({"name": base64(&election_name), "lease": election_lease, "value": value}),
            ),
            3 => (
                election::PROCLAIM,
                json!({"leader": leader, "value": value}),
            ),
            4 => (election::LEADER, json!({"name": base64(&election_name)})),
            _ => (election::RESIGN, json!({"leader": leader})),
        }
    }

    /// A key or lease request, which alarms or missing permissions may reject.
    fn key_or_lease_request(&mut self) -> (&'static str, Value) {
        let key = base64(self.text(&KEYS));
        let id = (1000 + self.random.below(5)).to_string();
        match self.random.below(8) {
            0 | 1 => {
                let length = if self.random.chance(5, 100) {
                    1_600_000
                } else {
                    9
                };
                let value = base64(&"v".repeat(length));
                (kv::PUT, json!({"key": key, "value": value}))
            }
            2 => (kv::RANGE, json!({"key": key})),
            3 => (kv::DELETE_RANGE, json!({"key": key, "prev_kv": true})),
            4 => {
                let operations = json!([
                    {"request_put": {"key": key, "prev_kv": true}},
                    {"request_range": {"key": base64("b/01")}},
                ]);
                (kv::TXN, json!({"success": operations}))
            }
            5 => (
                lease::LEASE_TIME_TO_LIVE,
                json!({"ID": self.text(&LEASES), "keys": true}),
            ),
            6 => (lease::LEASE_GRANT, json!({"ID": id, "TTL": "100000"})),
            _ => (lease::LEASE_REVOKE, json!({"ID": id})),
        }
    }

    /// Updates the tracked state from a response.
    pub(super) fn learn(&mut self, step: &AdminRequest, result: &Result<Value, ErrorStatus>) {
        if step.caller == ROOT {
            self.root_token_is_invalid = matches!(result, Err((UNAUTHENTICATED, _)));
        }
        let Ok(result) = result else { return };
        let request = &step.request;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        match step.path {
            auth::USER_ADD | auth::USER_CHANGE_PASSWORD => {
                let password = text(&request["password"]);
                self.passwords.insert(text(&request["name"]), password);
            }
            auth::AUTHENTICATE if request["name"] == "root" => self.root_token_is_invalid = false,
            cluster::MEMBER_ADD => {
                self.learners += 1;
                self.newest_has_first_url = true;
            }
            cluster::MEMBER_REMOVE | cluster::MEMBER_UPDATE => {
                let newest = format!("@LEARNER-{}", self.learners.saturating_sub(1));
                self.newest_has_first_url &= text(&request["ID"]) != newest;
            }
            maintenance::ALARM if request["action"] != "GET" => {
                let alarms = result["alarms"].as_array().cloned().unwrap_or_default();
                self.alarms.retain(|alarm| !alarms.contains(alarm));
                if request["action"] == "ACTIVATE" {
                    self.alarms.extend(alarms);
                }
            }
            lock::LOCK | election::CAMPAIGN => {
                let name = STANDARD
                    .decode(text(&request["name"]))
                    .expect("invalid base64");
                let name = String::from_utf8(name).expect("invalid UTF-8");
                self.holders.insert(name.clone(), text(&request["lease"]));
                self.leaders.insert(name, result["leader"].clone());
            }
            lock::UNLOCK => {
                let key = STANDARD
                    .decode(text(&request["key"]))
                    .expect("invalid base64");
                let key = String::from_utf8(key).expect("invalid UTF-8");
                self.holders
                    .retain(|name, _| !key.starts_with(name.as_str()));
            }
            election::RESIGN => {
                let name = STANDARD.decode(text(&request["leader"]["name"]));
                let name = String::from_utf8(name.expect("invalid base64")).expect("invalid UTF-8");
                self.holders.remove(&name);
            }
            _ => {}
        }
    }

    /// Requests that enable a downgrade. They come last, because they may change the cluster version.
    pub(super) fn downgrade(&self) -> Vec<AdminRequest> {
        let step = |path, request| AdminRequest {
            path,
            request,
            caller: ROOT,
        };
        let enable = json!({"action": "ENABLE", "version": "3.6.0"});
        let mut steps = self.log_ins();
        steps.push(step(maintenance::DOWNGRADE, enable.clone()));
        steps.push(step(maintenance::DOWNGRADE, enable));
        steps
    }
}

/// A peer URL on which nothing listens.
fn unreachable_peer_url(number: u64) -> String {
    format!("http://127.1.{}.{}:1", number / 250 % 250, 1 + number % 250)
}
