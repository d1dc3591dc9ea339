//! Servers under test, and a blocking client that reads their whole state.

use bytes::Bytes;
use prost::Message;
use reeve_api::authpb::Permission;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, kv_methods, lease_methods, maintenance_methods,
};
use reeve_api::mvccpb::KeyValue;
use reeve_client::{Client, Connection};
use reeve_testing::cluster::{form, start_all};
use reeve_testing::server::{Launch, Server};
use std::collections::BTreeMap;
use std::time::Duration;

/// Leases with a shorter TTL may expire on a restored server before the test reads them.
pub const LONG_TTL: i64 = 3600;

pub fn launch() -> Launch {
    Launch::under_test().argument("--bcrypt-cost=4")
}

pub fn three_members() -> Vec<Server> {
    three_members_from(launch)
}

pub fn three_members_from(launch: impl Fn() -> Launch) -> Vec<Server> {
    start_all(form((0..3).map(|_| launch())))
}

/// Everything that a restore must bring back.
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    pub revision: i64,
    pub keys: Vec<KeyValue>,
    pub leases: BTreeMap<i64, i64>,
    pub is_auth_enabled: bool,
    pub users: BTreeMap<String, Vec<String>>,
    pub roles: BTreeMap<String, Vec<Permission>>,
}

/// A client of one member. It logs in as `root` with the password `secret` if authentication is enabled.
pub struct Store {
    runtime: tokio::runtime::Runtime,
    client: Client,
}

impl Store {
    pub fn new(server: &Server) -> Store {
        let connection = Connection {
            login: Some(("root".into(), "secret".into())),
            limit: Duration::from_secs(60),
            ..Connection::default()
        };
        Store {
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap(),
            client: Client::new(&connection, &[server.endpoint()]).unwrap(),
        }
    }

    pub fn try_call<T: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, tonic::Status> {
        let response =
            self.runtime
                .block_on(self.client.call_with_retry(path, request, usize::MAX))?;
        Ok(T::decode(response).unwrap())
    }

    #[track_caller]
    pub fn call<T: Message + Default>(&self, path: &'static str, request: &impl Message) -> T {
        self.try_call(path, request).unwrap()
    }

    pub fn put(&self, key: &str, value: &str) -> i64 {
        self.put_leased(key, value, 0)
    }

    pub fn put_leased(&self, key: &str, value: &str, lease: i64) -> i64 {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            lease,
            ..Default::default()
        };
        self.call::<pb::PutResponse>(kv_methods::PUT, &request)
            .header
            .unwrap()
            .revision
    }

    pub fn delete_prefix(&self, prefix: &str) {
        let range_end = [prefix.as_bytes(), b"\xff"].concat().into();
        let request = pb::DeleteRangeRequest {
            key: prefix.to_owned().into(),
            range_end,
            prev_kv: false,
        };
        self.call::<()>(kv_methods::DELETE_RANGE, &request);
    }

    /// Writes keys in one revision, and returns it. A key without a value and a lease is deleted.
    pub fn write<'a>(
        &self,
        keys: impl IntoIterator<Item = (String, Option<(&'a str, i64)>)>,
    ) -> i64 {
        let operation = |(key, state): (String, Option<(&str, i64)>)| pb::RequestOp {
            request: Some(match state {
                Some((value, lease)) => Request::RequestPut(pb::PutRequest {
                    key: key.into(),
                    value: value.to_owned().into(),
                    lease,
                    ..Default::default()
                }),
                None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                    key: key.into(),
                    ..Default::default()
                }),
            }),
        };
        let request = pb::TxnRequest {
            success: keys.into_iter().map(operation).collect(),
            ..Default::default()
        };
        let response: pb::TxnResponse = self.call(kv_methods::TXN, &request);
        response.header.unwrap().revision
    }

    pub fn revision(&self) -> i64 {
        let status: pb::StatusResponse = self.call(maintenance_methods::STATUS, &());
        status.header.unwrap().revision
    }

    pub fn grant(&self, ttl: i64) -> i64 {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        self.call::<pb::LeaseGrantResponse>(lease_methods::LEASE_GRANT, &request)
            .id
    }

    pub fn revoke(&self, id: i64) {
        self.call::<()>(lease_methods::LEASE_REVOKE, &pb::LeaseRevokeRequest { id });
    }

    pub fn compact(&self, revision: i64) {
        self.call::<()>(
            kv_methods::COMPACT,
            &pb::CompactionRequest {
                revision,
                physical: false,
            },
        );
    }

    pub fn is_leader(&self) -> bool {
        let status: pb::StatusResponse = self.call(maintenance_methods::STATUS, &());
        status.header.unwrap().member_id == status.leader
    }

    /// All keys at a revision, or at the latest if that is 0.
    pub fn range(&self, revision: i64) -> pb::RangeResponse {
        let all = Bytes::from_static(&[0]);
        self.call(
            kv_methods::RANGE,
            &pb::RangeRequest {
                key: all.clone(),
                range_end: all,
                revision,
                ..Default::default()
            },
        )
    }

    /// The current keys and values, as `key=value`.
    pub fn contents(&self) -> Vec<String> {
        let text = |kv: &KeyValue| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii());
        self.range(0).kvs.iter().map(text).collect()
    }

    pub fn state(&self) -> State {
        let range = self.range(0);
        let leases = self
            .call::<pb::LeaseLeasesResponse>(lease_methods::LEASE_LEASES, &())
            .leases
            .into_iter();
        let leases = leases.map(|lease| {
            let request = pb::LeaseTimeToLiveRequest {
                id: lease.id,
                keys: false,
            };
            let response: pb::LeaseTimeToLiveResponse =
                self.call(lease_methods::LEASE_TIME_TO_LIVE, &request);
            (lease.id, response.granted_ttl)
        });
        let users = self
            .call::<pb::AuthUserListResponse>(auth_methods::USER_LIST, &())
            .users
            .into_iter();
        let users = users.map(|name| {
            let user: pb::AuthUserGetResponse = self.call(
                auth_methods::USER_GET,
                &pb::AuthUserGetRequest { name: name.clone() },
            );
            (name, user.roles)
        });
        let roles = self
            .call::<pb::AuthRoleListResponse>(auth_methods::ROLE_LIST, &())
            .roles
            .into_iter();
        let roles = roles.map(|role| {
            let found: pb::AuthRoleGetResponse = self.call(
                auth_methods::ROLE_GET,
                &pb::AuthRoleGetRequest { role: role.clone() },
            );
            (role, found.perm)
        });
        State {
            revision: range.header.unwrap().revision,
            keys: range.kvs,
            leases: leases.filter(|(_, ttl)| *ttl >= LONG_TTL).collect(),
            is_auth_enabled: self
                .call::<pb::AuthStatusResponse>(auth_methods::AUTH_STATUS, &())
                .enabled,
            users: users.collect(),
            roles: roles.collect(),
        }
    }
}
