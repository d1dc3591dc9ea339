//! Compares random administrative requests: users, roles, permissions, members, alarms, locks, elections and maintenance. Several
//! users send them over gRPC and the JSON gateway, with auth enabled and disabled.

mod requests;

use std::path::PathBuf;
use std::time::Duration;

use reeve_api::etcdserverpb::{auth_methods, cluster_methods, maintenance_methods};
use reeve_api::schema;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::gateway::{self, ErrorStatus};
use super::servers::Servers;
use super::tally::Tally;
use super::{Setup, assert_not_timed_out, translate};
use crate::grpc::Client;
use crate::programs::{Oracle, under_test};
use crate::random::Random;
use crate::{run, scheduler};

use requests::{AdminRequest, CALLERS, LEASES, Requests};

/// Time limit for one request. None of these requests blocks on another client.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Fields whose values legitimately differ between servers.
const VARYING_FIELDS: &[&str] = &[
    "dbSize",
    "dbSizeInUse",
    "TTL",
    "hash",
    "raftAppliedIndex",
    "raftIndex",
    "raftTerm",
    "raft_term",
    "token",
];

/// Errors that a long run must produce.
const EXPECTED_ERRORS: &[&str] = &[
    "Peer URLs already exists",
    "authentication failed, invalid user ID or password",
    "authentication is not enabled",
    "bad leader transferee",
    "can only promote a learner member",
    "can only promote a learner member which is in sync with leader",
    "cluster has a downgrade job in progress",
    "corrupt cluster",
    "given member URLs are invalid",
    "invalid auth management",
    "invalid auth token",
    "invalid downgrade target version",
    "member not found",
    "mvcc: database space exceeded",
    "permission denied",
    "permission is not granted to the role",
    "permission not given",
    "request is too large",
    "role is not granted to the user",
    "role name already exists",
    "role name is empty",
    "role name not found",
    "root user does not exist",
    "root user does not have root role",
    "too many learner members in cluster",
    "user name already exists",
    "user name is empty",
    "user name not found",
    "wrong downgrade target version format",
];

/// An additional error for single-member clusters, whose only member cannot be removed.
const SINGLE_MEMBER_ERRORS: &[&str] =
    &["re-configuration failed due to not enough started members"];

/// One of the two clusters being compared (etcd or the server under test), with each user's token.
struct Side {
    servers: Servers,
    /// A connection to each member, without a token.
    anonymous_clients: Vec<Client>,
    /// Each caller's token.
    tokens: Vec<Option<String>>,
    /// Maps this cluster's IDs and ports to the placeholders used in requests and responses.
    names: Vec<(String, String)>,
    learners: usize,
}

impl Side {
    async fn new(setup: &Setup, program: PathBuf) -> Side {
        let arguments = ["--bcrypt-cost=4", "--auth-token-ttl=100000"];
        let mut side = Side {
            servers: Servers::start(setup, program, &arguments),
            anonymous_clients: Vec::new(),
            tokens: vec![None; CALLERS.len()],
            names: Vec::new(),
            learners: 0,
        };
        for (member, server) in side.servers.members.servers().iter().enumerate() {
            let ports = [
                (server.client_port(), "CLIENT"),
                (server.peer_port(), "PEER"),
            ];
            let ports = ports.map(|(port, name)| (format!(":{port}"), format!(":{name}-{member}")));
            side.names.extend(ports);
            side.anonymous_clients
                .push(Client::connect(&server.endpoint()).await);
        }
        let empty_request = json!({});
        for member in 0..side.anonymous_clients.len() {
            side.servers.select(member);
            let status = side.send(maintenance_methods::STATUS, &empty_request, 0, false);
            let header = status.await.expect("status failed")["header"].clone();
            let id = |field: &str| header[field].as_str().expect("not a string").to_owned();
            let member_entry = (id("member_id"), format!("@MEMBER-{member}"));
            let cluster = (id("cluster_id"), "@CLUSTER".to_owned());
            side.names.extend([member_entry, cluster]);
        }
        for lease in LEASES {
            let grant = json!({"ID": lease, "TTL": "100000"});
            let path = reeve_api::etcdserverpb::lease_methods::LEASE_GRANT;
            let granted = side.send(path, &grant, 0, false).await;
            granted.expect("lease grant failed");
        }
        side
    }

    /// Sends a request without substituting placeholders.
    async fn send(
        &mut self,
        path: &str,
        request: &Value,
        caller: usize,
        as_json: bool,
    ) -> Result<Value, ErrorStatus> {
        let method = schema::method(path).expect("unknown method");
        let token = self.tokens[caller].clone();
        if as_json && gateway::has_path(self.servers.routes, method) {
            return gateway::call(&mut self.servers, token.as_deref(), method, request);
        }
        let mut client = self.anonymous_clients[self.servers.selected()].clone();
        if let Some(token) = token {
            client = client.with("token", token);
        }
        let response = client.call_raw(path, translate::to_wire(method.request, request));
        match timeout(REQUEST_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(translate::to_json(method.response, response)),
            Ok(Err(status)) => Err((status.code() as i32, status.message().to_owned())),
            Err(_) => panic!("timed out: no response to {path} {request}"),
        }
    }

    /// Sends a request to one member. IDs and ports in the response are replaced with placeholders.
    async fn response(
        &mut self,
        member: usize,
        step: &AdminRequest,
        as_json: bool,
    ) -> Result<Value, ErrorStatus> {
        self.servers.select(member);
        let mut request = step.request.clone();
        self.expand_placeholders(&mut request);
        let mut response = self.send(step.path, &request, step.caller, as_json).await;
        match &mut response {
            Ok(result) => {
                self.learn(step, result);
                self.mask(result);
            }
            // A member ID is derived from its URLs and the current second, so either server reports a duplicate ID if the same
            // member is added twice within one second. Treat that error like the one for duplicate URLs.
            Err((_, text)) => {
                *text = text.replace("member ID already exist", "Peer URLs already exists");
            }
        }
        response
    }

    /// Records tokens and the IDs of new members.
    fn learn(&mut self, step: &AdminRequest, result: &Value) {
        if step.path == auth_methods::AUTHENTICATE {
            let mut callers = CALLERS.iter();
            let caller = callers.position(|name| step.request["name"] == *name);
            let token = result["token"].as_str().expect("not a string");
            if let Some(caller) = caller {
                self.tokens[caller] = Some(token.to_owned());
            }
        }
        if step.path == cluster_methods::MEMBER_ADD {
            let id = result["member"]["ID"]
                .as_str()
                .expect("not a string")
                .to_owned();
            self.names.push((id, format!("@LEARNER-{}", self.learners)));
            self.learners += 1;
        }
    }

    fn expand_placeholders(&self, request: &mut Value) {
        match request {
            Value::String(text) if text.starts_with('@') => {
                let mut names = self.names.iter();
                let found = names.find(|(_, name)| name == text);
                *text = found.expect("unknown name").0.clone();
            }
            Value::Object(fields) => fields
                .values_mut()
                .for_each(|item| self.expand_placeholders(item)),
            _ => {}
        }
    }

    fn mask(&self, result: &mut Value) {
        match result {
            Value::String(text) => {
                for (original, name) in &self.names {
                    if text == original
                        || (original.starts_with(':') && text.ends_with(original.as_str()))
                    {
                        *text = text.replace(original.as_str(), name);
                    }
                }
                // Go's protobuf library puts one or two spaces between fields, depending on the build.
                *text = text.replace("  ", " ");
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.mask(item)),
            Value::Object(fields) => {
                for (name, value) in fields.iter_mut() {
                    if VARYING_FIELDS.contains(&name.as_str()) {
                        *value = json!("varies");
                    }
                    self.mask(value);
                    // Sort these lists: their order depends on IDs, which differ between the clusters, or is undefined.
                    if let ("members" | "alarms" | "errors" | "keys", Some(items)) =
                        (name.as_str(), value.as_array_mut())
                    {
                        items.sort_by_key(Value::to_string);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Runs the comparison, or skips it if etcd is not built.
pub fn test(setup: &Setup) {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("differential::administration") else {
        return;
    };
    let mut random = Random::with_logged_seed("differential::administration");
    run(compare(setup, &oracle, &mut random, setup.requests));
}

async fn compare(setup: &Setup, oracle: &Oracle, random: &mut Random, count: u64) {
    let mut pair = ClusterPair {
        etcd: Side::new(setup, oracle.etcd()).await,
        reeve: Side::new(setup, under_test()).await,
        random: Random::new(random.next()),
        tally: Tally::new("differential::administration"),
    };
    pair.etcd.servers.settle();
    pair.reeve.servers.settle();
    let members = pair.reeve.anonymous_clients.len();
    let mut requests = Requests::new(random.next(), members);
    for _ in 0..count {
        let step = requests.next();
        let as_json = random.chance(20, 100);
        let result = pair.count(&step, as_json).await;
        requests.learn(&step, &result);
        if step.path == auth_methods::AUTH_ENABLE && result.is_ok() {
            for log_in in requests.log_ins() {
                let _token = pair.send(&log_in, false).await;
            }
        }
    }
    for step in requests.downgrade() {
        let _response = pair.count(&step, false).await;
    }
    let extra_errors = if members == 1 {
        SINGLE_MEMBER_ERRORS
    } else {
        &[]
    };
    pair.tally.finish(&[EXPECTED_ERRORS, extra_errors].concat());
}

fn is_error(result: &Result<Value, ErrorStatus>, message: &str) -> bool {
    matches!(result, Err((_, text)) if text.ends_with(message))
}

/// The two clusters being compared.
struct ClusterPair {
    etcd: Side,
    reeve: Side,
    /// Chooses the member for each request.
    random: Random,
    tally: Tally,
}

impl ClusterPair {
    /// Sends a request to both clusters, counts it, asserts that the responses are equal, and returns the response.
    async fn count(&mut self, step: &AdminRequest, as_json: bool) -> Result<Value, ErrorStatus> {
        let result = self.send(step, as_json).await;
        let error = result.as_ref().err().map(|(_, text)| text.as_str());
        self.tally.count(step.path, error);
        result
    }

    async fn send(&mut self, step: &AdminRequest, as_json: bool) -> Result<Value, ErrorStatus> {
        let member = self.random.below(self.reeve.anonymous_clients.len() as u64) as usize;
        let mut expected = self.etcd.response(member, step, as_json).await;
        let actual = self.reeve.response(member, step, as_json).await;
        assert_not_timed_out([&expected, &actual]);
        if step.request["action"] == "ENABLE"
            && is_error(&expected, "invalid downgrade target version")
            && is_error(&actual, "cluster has a downgrade job in progress")
        {
            // etcd lowers its cluster version on a timer after the first ENABLE. From then on, the target is the current version.
            expected.clone_from(&actual);
        }
        assert!(
            expected == actual,
            "{} {} by {:?} to member {member} (as JSON: {as_json}) got different responses\netcd:       {expected:?}\nunder test: {actual:?}\n{}",
            step.path,
            step.request,
            CALLERS[step.caller],
            self.reeve.servers.printed(),
        );
        expected
    }
}
