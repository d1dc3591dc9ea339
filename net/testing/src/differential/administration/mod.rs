//! Random calls of what is not about keys and leases, to both servers: users, roles and their rights, members, alarms, locks,
//! elections and maintenance, by several callers, with authorization on and off, by gRPC and as JSON.

mod requests;

use std::path::PathBuf;
use std::time::Duration;

use reeve_api::etcdserverpb::{auth_methods, cluster_methods, maintenance_methods};
use reeve_api::schema;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::gateway::{self, Refusal};
use super::servers::Servers;
use super::tally::Tally;
use super::{Setup, translate};
use crate::grpc::Client;
use crate::programs::{Oracle, under_test};
use crate::random::Random;
use crate::{run, scheduler};

use requests::{Ask, CALLERS, LEASES, Requests};

/// Nothing that is asked here has to wait for anybody.
const PATIENCE: Duration = Duration::from_secs(20);

/// Fields whose values are the server's own business.
const VARYING: &[&str] = &[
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

/// The errors that have to come in a long run.
const ERRORS: &[&str] = &[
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

/// The errors that have to come besides where a member is alone: it cannot go.
const ERRORS_OF_ONE: &[&str] = &["re-configuration failed due to not enough started members"];

/// One side as all callers see it.
struct Side {
    servers: Servers,
    /// A connection to each member, without a token.
    nobodies: Vec<Client>,
    /// For each caller.
    tokens: Vec<Option<String>>,
    /// Identifiers and ports, and what stands for them in requests and answers.
    names: Vec<(String, String)>,
    learners: usize,
}

impl Side {
    async fn new(setup: &Setup, program: PathBuf) -> Side {
        let arguments = ["--bcrypt-cost=4", "--auth-token-ttl=100000"];
        let mut side = Side {
            servers: Servers::start(setup, program, &arguments),
            nobodies: Vec::new(),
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
            side.nobodies
                .push(Client::connect(&server.endpoint()).await);
        }
        let nothing = json!({});
        for member in 0..side.nobodies.len() {
            side.servers.turn_to(member);
            let status = side.send(maintenance_methods::STATUS, &nothing, 0, false);
            let header = status.await.expect("a status")["header"].clone();
            let id = |field: &str| header[field].as_str().expect("an id").to_owned();
            let own = (id("member_id"), format!("@MEMBER-{member}"));
            let cluster = (id("cluster_id"), "@CLUSTER".to_owned());
            side.names.extend([own, cluster]);
        }
        for lease in LEASES {
            let grant = json!({"ID": lease, "TTL": "100000"});
            let path = reeve_api::etcdserverpb::lease_methods::LEASE_GRANT;
            let granted = side.send(path, &grant, 0, false).await;
            granted.expect("a lease");
        }
        side
    }

    /// Sends a request as it is.
    async fn send(
        &mut self,
        path: &str,
        request: &Value,
        caller: usize,
        as_json: bool,
    ) -> Result<Value, Refusal> {
        let method = schema::method(path).expect("a method");
        let token = self.tokens[caller].clone();
        if as_json && gateway::has_path(self.servers.routes, method) {
            return gateway::ask(&mut self.servers, token.as_deref(), method, request);
        }
        let mut client = self.nobodies[self.servers.asked()].clone();
        if let Some(token) = token {
            client = client.with("token", token);
        }
        let answer = client.call_raw(path, translate::to_wire(method.request, request));
        match timeout(PATIENCE, answer).await {
            Ok(Ok(answer)) => Ok(translate::to_json(method.response, answer)),
            Ok(Err(status)) => Err((status.code() as i32, status.message().to_owned())),
            Err(_) => panic!("timed out: {path} {request} gets no answer"),
        }
    }

    /// What one member answers, with names in place of the servers' own numbers.
    async fn answer(&mut self, member: usize, ask: &Ask, as_json: bool) -> Result<Value, Refusal> {
        self.servers.turn_to(member);
        let mut request = ask.request.clone();
        self.fill_in(&mut request);
        let mut answer = self.send(ask.path, &request, ask.caller, as_json).await;
        match &mut answer {
            Ok(said) => {
                self.learn(ask, said);
                self.mask(said);
            }
            // Ids are made of addresses and the second: so says either server when the same member is added twice within one.
            Err((_, text)) => {
                *text = text.replace("member ID already exist", "Peer URLs already exists");
            }
        }
        answer
    }

    /// Takes over tokens and the ids of new members.
    fn learn(&mut self, ask: &Ask, said: &Value) {
        if ask.path == auth_methods::AUTHENTICATE {
            let mut callers = CALLERS.iter();
            let caller = callers.position(|name| ask.request["name"] == *name);
            let token = said["token"].as_str().expect("a token");
            if let Some(caller) = caller {
                self.tokens[caller] = Some(token.to_owned());
            }
        }
        if ask.path == cluster_methods::MEMBER_ADD {
            let id = said["member"]["ID"].as_str().expect("an id").to_owned();
            self.names.push((id, format!("@LEARNER-{}", self.learners)));
            self.learners += 1;
        }
    }

    fn fill_in(&self, request: &mut Value) {
        match request {
            Value::String(text) if text.starts_with('@') => {
                let mut names = self.names.iter();
                let found = names.find(|(_, name)| name == text);
                *text = found.expect("a known name").0.clone();
            }
            Value::Object(fields) => fields.values_mut().for_each(|it| self.fill_in(it)),
            _ => {}
        }
    }

    fn mask(&self, said: &mut Value) {
        match said {
            Value::String(text) => {
                for (own, name) in &self.names {
                    if text == own || (own.starts_with(':') && text.ends_with(own.as_str())) {
                        *text = text.replace(own.as_str(), name);
                    }
                }
                // Go's library puts one blank or two between fields, from build to build.
                *text = text.replace("  ", " ");
            }
            Value::Array(items) => items.iter_mut().for_each(|it| self.mask(it)),
            Value::Object(fields) => {
                for (name, value) in fields.iter_mut() {
                    if VARYING.contains(&name.as_str()) {
                        *value = json!("varies");
                    }
                    self.mask(value);
                    // In the order of ids, or in none.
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
    let mut random = Random::announced("differential::administration");
    run(compare(setup, &oracle, &mut random, setup.requests));
}

async fn compare(setup: &Setup, oracle: &Oracle, random: &mut Random, count: u64) {
    let mut pair = Pair {
        etcd: Side::new(setup, oracle.etcd()).await,
        own: Side::new(setup, under_test()).await,
        random: Random::new(random.next()),
        tally: Tally::new("differential::administration"),
    };
    pair.etcd.servers.members.settle();
    pair.own.servers.members.settle();
    let members = pair.own.nobodies.len();
    let mut requests = Requests::new(random.next(), members);
    for _ in 0..count {
        let ask = requests.next();
        let as_json = random.chance(20);
        let said = pair.count(&ask, as_json).await;
        requests.learn(&ask, &said);
        if ask.path == auth_methods::AUTH_ENABLE && said.is_ok() {
            for log_in in requests.log_ins() {
                let _token = pair.send(&log_in, false).await;
            }
        }
    }
    for ask in requests.downgrade() {
        let _said = pair.count(&ask, false).await;
    }
    let more = if members == 1 { ERRORS_OF_ONE } else { &[] };
    pair.tally.finish(&[ERRORS, more].concat());
}

/// Both sides.
struct Pair {
    etcd: Side,
    own: Side,
    /// Chooses whom to ask.
    random: Random,
    tally: Tally,
}

impl Pair {
    /// Sends a request to both and counts it; the answer, which is the same.
    async fn count(&mut self, ask: &Ask, as_json: bool) -> Result<Value, Refusal> {
        let said = self.send(ask, as_json).await;
        let error = said.as_ref().err().map(|(_, text)| text.as_str());
        self.tally.count(ask.path, error);
        said
    }

    async fn send(&mut self, ask: &Ask, as_json: bool) -> Result<Value, Refusal> {
        let member = self.random.below(self.own.nobodies.len() as u64) as usize;
        let expected = self.etcd.answer(member, ask, as_json).await;
        let actual = self.own.answer(member, ask, as_json).await;
        assert!(
            expected == actual,
            "{}\n{} {} by {:?} to member {member} (as JSON: {as_json}) is answered differently\netcd:       {expected:?}\nunder test: {actual:?}",
            self.own.servers.printed(),
            ask.path,
            ask.request,
            CALLERS[ask.caller],
        );
        expected
    }
}
