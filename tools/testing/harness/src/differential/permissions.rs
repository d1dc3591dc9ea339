//! Compares random key-value requests from several users, while an administrator changes their permissions and toggles auth. Every
//! response and error must match etcd's.

use std::path::PathBuf;

use bytes::Bytes;
use prost::Message;
use reeve_api::authpb::{Permission, permission};
use reeve_api::etcdserverpb::*;

use super::Setup;
use super::call::{Call, Identity, Outcome};
use super::generate::Generator;
use super::normalize;
use super::servers::Servers;
use super::tally::Tally;
use crate::grpc::Client;
use crate::programs::{Oracle, under_test};
use crate::random::Random;
use crate::{run, scheduler};

const PASSWORD: &str = "secret";
/// The users who send requests. The first is anonymous.
const USERS: [&str; 5] = ["", "root", "ann", "bob", "cid"];
const ROLES: [&str; 3] = ["one", "two", "three"];

/// The connections to one member.
struct Member {
    identity: Identity,
    /// A connection without a token.
    anonymous: Client,
    users: Vec<Client>,
}

/// One of the two clusters being compared, with a connection to each member for each user.
struct Side {
    servers: Servers,
    members: Vec<Member>,
}

impl Side {
    async fn new(setup: &Setup, program: PathBuf) -> Side {
        let mut servers = Servers::start(setup, program, &[]);
        let mut members = Vec::new();
        for endpoint in servers.endpoints() {
            let mut anonymous = Client::connect(&endpoint).await;
            members.push(Member {
                identity: Identity::of(&mut anonymous).await,
                users: vec![anonymous.clone(); USERS.len()],
                anonymous,
            });
        }
        Side { servers, members }
    }

    /// Logs every user in at one member, and uses the tokens for all members.
    async fn log_in(&mut self, member: usize) {
        self.servers.select(member);
        for (position, name) in USERS.iter().enumerate().skip(1) {
            let request = AuthenticateRequest {
                name: (*name).to_owned(),
                password: PASSWORD.to_owned(),
            };
            let path = auth_methods::AUTHENTICATE;
            let anonymous = &mut self.members[member].anonymous;
            let response = anonymous.call(path, &request).await;
            let response: AuthenticateResponse = response.expect("login failed");
            for member in &mut self.members {
                let client = member.anonymous.clone();
                member.users[position] = client.with("token", response.token.clone());
            }
        }
    }

    /// Sends a request as root. Returns the code and message of an error.
    async fn change(
        &mut self,
        member: usize,
        change: &(&'static str, Bytes),
    ) -> Result<(), (i32, String)> {
        self.servers.select(member);
        let (path, request) = change.clone();
        let root = &mut self.members[member].users[1];
        match root.call_raw(path, request).await {
            Ok(_) => Ok(()),
            Err(status) => Err((status.code() as i32, status.message().to_owned())),
        }
    }

    async fn response(&mut self, member: usize, user: usize, call: &Call) -> Outcome {
        self.servers.select(member);
        let Member {
            users, identity, ..
        } = &mut self.members[member];
        normalize::outcome(call, call.send(&mut users[user]).await, identity)
    }
}

fn change(path: &'static str, request: &impl Message) -> (&'static str, Bytes) {
    (path, request.encode_to_vec().into())
}

/// The requests that create the users and roles.
fn initial_changes() -> Vec<(&'static str, Bytes)> {
    let users = USERS[1..].iter().map(|name| {
        let request = AuthUserAddRequest {
            name: (*name).to_owned(),
            password: PASSWORD.to_owned(),
            ..Default::default()
        };
        change(auth_methods::USER_ADD, &request)
    });
    let roles = ROLES.iter().map(|name| {
        let name = (*name).to_owned();
        change(auth_methods::ROLE_ADD, &AuthRoleAddRequest { name })
    });
    let root = AuthUserGrantRoleRequest {
        user: "root".to_owned(),
        role: "root".to_owned(),
    };
    let root = change(auth_methods::USER_GRANT_ROLE, &root);
    users.chain(roles).chain([root]).collect()
}

/// A random change to roles or permissions.
fn random_change(random: &mut Random) -> (&'static str, Bytes) {
    let role = (*random.pick(&ROLES)).to_owned();
    let user = (*random.pick(&USERS[2..])).to_owned();
    // These ranges cover the generator's keys. No two start at the same key, because Reeve intentionally differs from etcd in that
    // case (docs/compatibility.md).
    let (key, range_end) = *random.pick(&[
        ("a", "b"),
        ("a/", "a0"),
        ("a/03", ""),
        ("b/", "b0"),
        ("b/c/", "b/d"),
        ("b0", "\0"),
        ("\0", "\0"),
    ]);
    match random.below(10) {
        0..3 => change(
            auth_methods::USER_GRANT_ROLE,
            &AuthUserGrantRoleRequest { user, role },
        ),
        3 => change(
            auth_methods::USER_REVOKE_ROLE,
            &AuthUserRevokeRoleRequest { name: user, role },
        ),
        4 => change(
            auth_methods::ROLE_REVOKE_PERMISSION,
            &AuthRoleRevokePermissionRequest {
                role,
                key: Bytes::from_static(key.as_bytes()),
                range_end: Bytes::from_static(range_end.as_bytes()),
            },
        ),
        _ => {
            let kinds = [
                permission::Type::Read,
                permission::Type::Write,
                permission::Type::Readwrite,
            ];
            let perm = Permission {
                perm_type: *random.pick(&kinds) as i32,
                key: Bytes::from_static(key.as_bytes()),
                range_end: Bytes::from_static(range_end.as_bytes()),
            };
            change(
                auth_methods::ROLE_GRANT_PERMISSION,
                &AuthRoleGrantPermissionRequest {
                    name: role,
                    perm: Some(perm),
                },
            )
        }
    }
}

/// Whether the request has a range that ends at or before its start.
fn has_empty_range(call: &Call) -> bool {
    match call {
        Call::Range(range) | Call::RangeStream(range) => is_empty(&range.key, &range.range_end),
        Call::DeleteRange(delete) => is_empty(&delete.key, &delete.range_end),
        Call::Txn(txn) => txn_has_empty_range(txn),
        _ => false,
    }
}

fn txn_has_empty_range(txn: &TxnRequest) -> bool {
    let mut compares = txn.compare.iter();
    let mut operations = txn.success.iter().chain(&txn.failure);
    compares.any(|compare| is_empty(&compare.key, &compare.range_end))
        || operations.any(|operation| match &operation.request {
            Some(request_op::Request::RequestRange(range)) => {
                is_empty(&range.key, &range.range_end)
            }
            Some(request_op::Request::RequestDeleteRange(delete)) => {
                is_empty(&delete.key, &delete.range_end)
            }
            Some(request_op::Request::RequestTxn(nested)) => txn_has_empty_range(nested),
            _ => false,
        })
}

fn is_empty(key: &[u8], range_end: &[u8]) -> bool {
    !range_end.is_empty() && range_end != [0] && range_end <= key
}

/// Runs the comparison, or skips it if etcd is not built.
pub fn test(setup: &Setup) {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("differential::permissions") else {
        return;
    };
    let mut random = Random::with_logged_seed("differential::permissions");
    run(compare(setup, &oracle, &mut random, setup.requests));
}

async fn compare(setup: &Setup, oracle: &Oracle, random: &mut Random, requests: u64) {
    let mut generator = Generator::new(random.next());
    let mut sides = [
        Side::new(setup, oracle.etcd()).await,
        Side::new(setup, under_test()).await,
    ];
    for change in initial_changes() {
        for side in &mut sides {
            let result = side.change(0, &change).await;
            result.expect("a new server must accept the initial users and roles");
        }
    }
    let mut tally = Tally::new("differential::permissions");
    let mut is_auth_enabled = false;
    for number in 0..requests {
        let member = random.below(sides[0].members.len() as u64) as usize;
        if number % 500 == 100 {
            let toggle_auth = if is_auth_enabled {
                (auth_methods::AUTH_DISABLE, Bytes::new())
            } else {
                (auth_methods::AUTH_ENABLE, Bytes::new())
            };
            is_auth_enabled = !is_auth_enabled;
            for side in &mut sides {
                let result = side.change(member, &toggle_auth).await;
                result.expect("root must be able to enable and disable auth");
                if is_auth_enabled {
                    side.log_in(member).await;
                }
            }
        }
        if random.chance(5, 100) {
            let change = random_change(random);
            let [etcd, reeve] = &mut sides;
            let expected = etcd.change(member, &change).await;
            let actual = reeve.change(member, &change).await;
            super::assert_not_timed_out([&expected, &actual]);
            assert_eq!(expected, actual, "request {number}: {change:?}");
        }
        let user = random.below(USERS.len() as u64) as usize;
        let call = generator.call();
        // Skip empty ranges: whether etcd permits one depends on the shape of its interval tree of permissions.
        if has_empty_range(&call) {
            continue;
        }
        let mut responses: Vec<Outcome> = Vec::new();
        for side in &mut sides {
            responses.push(side.response(member, user, &call).await);
        }
        super::assert_not_timed_out([&responses[0], &responses[1]]);
        assert!(
            responses[0] == responses[1],
            "request {number} by {:?} to member {member} got different responses: {call:?}\netcd:       {:?}\nunder test: {:?}\n{}",
            USERS[user],
            responses[0],
            responses[1],
            sides[1].servers.printed(),
        );
        let error = responses[0].as_ref().err().map(|(_, text)| text.as_str());
        tally.count(call.path(), error);
        generator.learn(&call, &responses[0]);
    }
    tally.finish(&["permission denied", "user name is empty"]);
}
