//! The console's access to the cluster. It uses the credentials from the flags, or the auth token of the user who logged in through
//! the browser.

use crate::client::Client;
use crate::context::Context;
use crate::doctor;
use crate::failure::{Failure, describe_status};
use crate::options::Globals;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message as _;
use reeve_api::LIMIT_REFUSAL;
use reeve_api::etcdserverpb::{self as pb, cluster_methods, kv_methods, maintenance_methods};
use reeve_cli::client;
use reeve_console::{ApiError, Backend, MAX_PAGE_BYTES, MemberReply};
use reeve_doctor::{ClusterState, Member, certificates};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::HashMap;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::timeout;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Status};

/// The maximum number of cached clients. There is one client for each combination of token and endpoints.
const MAX_CLIENTS: usize = 64;

/// How long a read is retried on other endpoints before the page reports the cluster as unreachable.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of the Status RPC to one member.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

type ClientKey = (Option<String>, Vec<String>);

/// The cluster connections that all requests share.
#[derive(Clone)]
pub(super) struct Cluster {
    globals: Rc<Globals>,
    user: Option<String>,
    clients: Rc<RefCell<HashMap<ClientKey, Rc<client::Client>>>>,
    /// The configured endpoint of each member. It is preferred to the advertised URL, which may be unreachable through a tunnel or
    /// from outside a container.
    endpoints: Rc<RefCell<HashMap<u64, String>>>,
}

/// The cluster connections together with the credentials of one browser request.
#[derive(Clone)]
pub(super) struct Caller {
    cluster: Cluster,
    token: Option<String>,
}

impl Cluster {
    /// Connects to the cluster, so that invalid flags or a wrong password are reported at startup.
    pub(super) async fn connect(context: &Context) -> Result<Self, Failure> {
        let globals = &context.globals;
        context.connect().await?;
        let common_name = || {
            let chain = certificates::in_file(Path::new(globals.cert.as_ref()?));
            chain.into_iter().next()?.common_name
        };
        let token_user = globals.auth_jwt_token.as_deref().and_then(user_in_jwt);
        let login_user = globals.login()?.map(|(name, _)| name);
        Ok(Cluster {
            user: token_user.or(login_user).or_else(common_name),
            globals: Rc::new(globals.clone()),
            clients: Rc::default(),
            endpoints: Rc::default(),
        })
    }

    /// The user name from `--auth-jwt-token`, `--user` or `--cert`.
    pub(super) fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    pub(super) fn caller(&self, token: Option<&str>) -> Caller {
        Caller {
            cluster: self.clone(),
            token: token.map(str::to_owned),
        }
    }
}

impl Caller {
    fn client(&self, endpoints: &[String]) -> Result<Rc<client::Client>, ApiError> {
        let key = (self.token.clone(), endpoints.to_vec());
        let mut clients = self.cluster.clients.borrow_mut();
        if let Some(client) = clients.get(&key) {
            return Ok(Rc::clone(client));
        }
        if clients.len() >= MAX_CLIENTS {
            clients.clear();
        }
        let client = Client::unconnected(&self.cluster.globals, endpoints, self.token.clone());
        let client = Rc::new(client.map_err(|failure| ApiError::Invalid(failure.text))?);
        clients.insert(key, Rc::clone(&client));
        Ok(client)
    }

    /// Opens a stream, sends the requests, and keeps it open.
    pub(super) async fn stream(
        &self,
        method: &'static str,
        requests: Pin<Box<dyn Stream<Item = Bytes> + Send>>,
    ) -> Result<impl Stream<Item = Result<Bytes, ApiError>> + use<>, ApiError> {
        let client = self.client(&self.cluster.globals.endpoints)?;
        let requests = requests.chain(tokio_stream::pending());
        let responses = client.stream(method, requests).await.map_err(api_error)?;
        Ok(responses.map(|response| response.map_err(api_error)))
    }

    async fn status(&self, endpoint: &str) -> Result<pb::StatusResponse, String> {
        let client = self.client(&[endpoint.to_owned()]);
        let client = client.map_err(|error| error.to_string())?;
        let request = pb::StatusRequest::default();
        match timeout(
            STATUS_TIMEOUT,
            client.call_decoded(maintenance_methods::STATUS, &request),
        )
        .await
        {
            Ok(status) => status.map_err(|status| describe_status(&status)),
            Err(_) => Err(format!("{endpoint}: no response within {STATUS_TIMEOUT:?}")),
        }
    }

    /// Finds out which member is behind a configured endpoint.
    async fn identify(self, endpoint: String) {
        if let Ok(status) = self.status(&endpoint).await {
            let id = status.header.map_or(0, |header| header.member_id);
            self.cluster.endpoints.borrow_mut().insert(id, endpoint);
        }
    }

    /// Finds the endpoint at which a member responds, and its status.
    async fn locate(&self, listed: pb::Member) -> Member {
        let mut member = Member::new(listed.id, &listed.name, listed.is_learner);
        let configured = self.cluster.endpoints.borrow().get(&listed.id).cloned();
        for endpoint in configured.into_iter().chain(listed.client_ur_ls) {
            let is_own = |status: &pb::StatusResponse| {
                status
                    .header
                    .is_some_and(|header| header.member_id == listed.id)
            };
            member.status = match self.status(&endpoint).await {
                Ok(status) if !is_own(&status) => {
                    Err(format!("{endpoint} belongs to another member"))
                }
                status => status,
            };
            member.endpoint = endpoint;
            if member.status.is_ok() {
                break;
            }
        }
        member
    }

    async fn query(self, listed: pb::Member) -> Member {
        let mut member = self.locate(listed).await;
        if member.status.is_ok() {
            let http = doctor::Http::new(&self.cluster.globals, &member.endpoint);
            doctor::read_pages(http, &["metrics"], &mut member).await;
            if let Ok(client) = self.client(std::slice::from_ref(&member.endpoint)) {
                doctor::read_metrics_by_grpc(&client, &mut member).await;
            }
        }
        member
    }

    async fn members(&self) -> Result<Vec<pb::Member>, ApiError> {
        let list = self
            .call(cluster_methods::MEMBER_LIST, Bytes::new())
            .await?;
        Ok(pb::MemberListResponse::decode(list)
            .map_err(|_| ApiError::BadResponse)?
            .members)
    }
}

impl Backend for Caller {
    /// Each member authorizes the request itself. Fails if none responds.
    async fn call_members(
        &self,
        method: &'static str,
        request: Bytes,
    ) -> Result<Vec<MemberReply>, ApiError> {
        let (members, request) = (self.members().await?, EncodedRequest(request));
        let call = async |listed: &pb::Member| -> Result<Bytes, ApiError> {
            let member = self.locate(listed.clone()).await;
            member
                .status
                .map_err(|text| api_error(Status::unavailable(text)))?;
            let client = self.client(&[member.endpoint])?;
            client.call(method, &request).await.map_err(api_error)
        };
        let outcomes = join_all(members.iter().map(call)).await;

        let errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        // The page hides the card after a refusal, so that takes precedence over an unreachable member.
        let error = errors.min_by_key(|error| error.code() == Code::Unavailable as u8);
        if let Some(error) = error.filter(|_| outcomes.iter().all(Result::is_err)) {
            return Err(error.clone());
        }

        let replies = members.into_iter().zip(outcomes);
        let replies = replies.map(|(member, outcome)| MemberReply {
            name: member.name,
            outcome: outcome.map_err(|error| error.to_string()),
        });
        Ok(replies.collect())
    }

    async fn call(&self, method: &'static str, request: Bytes) -> Result<Bytes, ApiError> {
        let client = self.client(&self.cluster.globals.endpoints)?;
        let request = EncodedRequest(request);
        if method != kv_methods::RANGE {
            return client.call(method, &request).await.map_err(api_error);
        }
        // The page names a limit as the cause, so its refusal is final.
        let attempt = async || {
            let call = client.call_with_size_limit(method, &request, MAX_PAGE_BYTES);
            match call.await {
                Err(status) if status.message().starts_with(LIMIT_REFUSAL) => Ok(Err(status)),
                response => response.map(Ok),
            }
        };
        let outcome = timeout(READ_TIMEOUT, client.retry(attempt)).await;
        match outcome.map(Result::flatten) {
            // `OutOfRange` means that the response exceeded the size limit, unless it comes from the server, which uses that code
            // for compacted and future revisions.
            Ok(Err(status))
                if status.code() == Code::OutOfRange
                    && !status.message().starts_with("etcdserver") =>
            {
                Err(ApiError::ResponseTooLarge)
            }
            Ok(response) => response.map_err(api_error),
            Err(_) => Err(api_error(Status::unavailable("no endpoint is reachable"))),
        }
    }

    async fn cluster_state(&self) -> Result<ClusterState, ApiError> {
        // Check the permission for Status first. Otherwise a permission error would make every member look unreachable.
        self.call(maintenance_methods::STATUS, Bytes::new()).await?;
        let members = self.members().await?;
        let known: Vec<String> = self.cluster.endpoints.borrow().values().cloned().collect();
        let unknown = self
            .cluster
            .globals
            .endpoints
            .iter()
            .filter(|endpoint| !known.contains(endpoint));
        let lookups: Vec<_> = unknown
            .map(|endpoint| spawn_local(self.clone().identify(endpoint.clone())))
            .collect();
        // Wait for the lookups only while no endpoint is known, so that endpoints that are down do not delay later requests.
        for lookup in lookups.into_iter().filter(|_| known.is_empty()) {
            lookup.await.map_err(|_| ApiError::BadResponse)?;
        }
        let queries: Vec<_> = members
            .into_iter()
            .map(|member| spawn_local(self.clone().query(member)))
            .collect();
        let mut cluster_state = ClusterState {
            own_certificates: doctor::own_certificates(&self.cluster.globals),
            ..ClusterState::default()
        };
        for query in queries {
            cluster_state
                .members
                .push(query.await.map_err(|_| ApiError::BadResponse)?);
        }
        cluster_state.alarms = cluster_state.alarms_in_statuses();
        Ok(cluster_state)
    }
}

/// The page needs the name only to look up which keys to request. The cluster verifies the token.
fn user_in_jwt(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    Some(claims.get("username")?.as_str()?.to_owned())
}

fn api_error(status: Status) -> ApiError {
    let code = if client::is_unavailable(&status) {
        Code::Unavailable
    } else {
        status.code()
    };
    ApiError::Rpc {
        code: code as u8,
        message: status.message().to_owned(),
    }
}

/// A request that is already in protobuf form.
struct EncodedRequest(Bytes);

impl prost::Message for EncodedRequest {
    fn encode_raw(&self, buffer: &mut impl bytes::BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: prost::encoding::WireType,
        buffer: &mut impl bytes::Buf,
        context: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        prost::encoding::skip_field(wire_type, tag, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
