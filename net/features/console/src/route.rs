//! The routes of the console's API.

use crate::backend::{ApiError, Backend, MemberReply};
use crate::mode::Mode;
use crate::{cluster, keyspace};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::clientspb::clients_methods as clients;
use reeve_api::etcdserverpb::{
    RangeRequest, WatchProgressRequest, WatchRequest, auth_methods as auth, kv_methods as kv,
    lease_methods as lease, maintenance_methods as maintenance, watch_methods as watch,
    watch_request::RequestUnion,
};
use reeve_api::journalpb::journal_methods as journal;
use reeve_api::schema::{self, Message, Method};
use reeve_api::settingspb::{quotas_methods as quotas, settings_methods};
use serde_json::{Value, json};
use std::time::Duration;

/// The prefix of all API paths.
pub const API: &str = "/console/api/";

/// A header that every API request must carry, as protection against cross-site request forgery. A browser presents the user's
/// client certificate even if another site makes the request. That site can set this header only after a CORS preflight, which the
/// console never approves.
pub const GUARD_HEADER: &str = "x-reeve-console";

/// The interval between the progress requests of [`Route::Replay`].
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The methods that the console uses, by their JSON gateway routes. `READS` are always available; `WRITES` need [`Mode::Write`].
const READS: &[(&str, &str)] = &[
    ("kv/range", kv::RANGE),
    ("watch", watch::WATCH),
    ("journal/revision-at", journal::REVISION_AT),
    ("journal/revision-times", journal::REVISION_TIMES),
    ("lease/leases", lease::LEASE_LEASES),
    ("lease/timetolive", lease::LEASE_TIME_TO_LIVE),
    ("quotas/usage", quotas::USAGE),
    ("maintenance/status", maintenance::STATUS),
    ("clients/sample", clients::SAMPLE),
    ("clients/list", clients::LIST),
    ("clients/limits", clients::LIMITS),
    ("auth/status", auth::AUTH_STATUS),
    ("auth/authenticate", auth::AUTHENTICATE),
    ("auth/user/get", auth::USER_GET),
    ("auth/user/list", auth::USER_LIST),
    ("auth/role/get", auth::ROLE_GET),
    ("auth/role/list", auth::ROLE_LIST),
];
const WRITES: &[(&str, &str)] = &[
    ("kv/put", kv::PUT),
    ("kv/txn", kv::TXN),
    ("lease/grant", lease::LEASE_GRANT),
    ("lease/revoke", lease::LEASE_REVOKE),
    ("clients/close", clients::CLOSE),
    ("clients/set-limit", clients::SET_LIMIT),
    ("clients/lift-limit", clients::LIFT_LIMIT),
    ("clients/set-log", clients::SET_LOG),
    ("settings/change", settings_methods::CHANGE),
    ("auth/user/add", auth::USER_ADD),
    ("auth/user/delete", auth::USER_DELETE),
    ("auth/user/changepw", auth::USER_CHANGE_PASSWORD),
    ("auth/user/grant", auth::USER_GRANT_ROLE),
    ("auth/user/revoke", auth::USER_REVOKE_ROLE),
    ("auth/role/add", auth::ROLE_ADD),
    ("auth/role/delete", auth::ROLE_DELETE),
    ("auth/role/grant", auth::ROLE_GRANT_PERMISSION),
    ("auth/role/revoke", auth::ROLE_REVOKE_PERMISSION),
];

/// An endpoint of the console's API.
#[derive(Clone, Copy, Debug)]
pub enum Route {
    /// `v3/…`: a method of the JSON gateway.
    Rpc(&'static Method),
    /// `v3/clients/…`: a method that is called on every member.
    Members(&'static Method),
    /// `replay`: a watch, to which the backend adds a [`progress_request`] at each [`PROGRESS_INTERVAL`]. Only the response to one
    /// proves that all past events were sent. A member ignores it until then, and a browser cannot add to a request that it has sent.
    Replay(&'static Method),
    /// `children/N`: one page of the keys and folders directly below a prefix of N bytes.
    Children(usize),
    /// `usage/N`: one page of total sizes for the folders directly below a prefix of N bytes.
    Usage(usize),
    /// `cluster`: members, alarms, metrics and findings.
    Cluster,
}

impl Route {
    /// The route of a URL path.
    ///
    /// # Errors
    /// The path is unknown, or the route writes and `mode` does not allow it.
    pub fn find(path: &str, mode: Mode) -> Result<Route, ApiError> {
        let path = path.strip_prefix(API).ok_or(ApiError::NotFound)?;
        let length = |text: &str| text.parse().map_err(|_| ApiError::NotFound);
        match path.split_once('/') {
            Some(("v3", name)) if name.starts_with("clients/") => {
                rpc(name, mode).map(Route::Members)
            }
            Some(("v3", name)) => rpc(name, mode).map(Route::Rpc),
            Some(("children", text)) => length(text).map(Route::Children),
            Some(("usage", text)) => length(text).map(Route::Usage),
            None if path == "replay" => rpc("watch", mode).map(Route::Replay),
            None if path == "cluster" => Ok(Route::Cluster),
            _ => Err(ApiError::NotFound),
        }
    }

    /// The message type of the request body.
    #[must_use]
    pub fn request(self) -> &'static Message {
        match self {
            Route::Rpc(method) | Route::Members(method) | Route::Replay(method) => method.request,
            Route::Children(_) | Route::Usage(_) => &schema::ETCDSERVERPB_RANGEREQUEST,
            Route::Cluster => &schema::ETCDSERVERPB_STATUSREQUEST,
        }
    }

    /// Handles a protobuf-encoded request and returns the response as JSON. The caller must handle streaming methods itself.
    ///
    /// # Errors
    /// The request is invalid, or the cluster rejects it.
    pub async fn respond(
        self,
        backend: &impl Backend,
        request: Bytes,
    ) -> Result<Vec<u8>, ApiError> {
        let range = |request: Bytes| {
            RangeRequest::decode(request).map_err(|error| ApiError::Invalid(error.to_string()))
        };
        let response = match self {
            Route::Rpc(method) | Route::Replay(method) => {
                let response = backend.call(method.path, request).await?;
                let json = reeve_api::json::to_json(&response, method.response);
                return json.map_err(|_| ApiError::BadResponse);
            }
            Route::Members(method) => {
                let replies = backend.call_members(method.path, request).await?;
                let members = replies.into_iter().map(|reply| member_json(reply, method));
                json!({ "members": Vec::from_iter(members) })
            }
            Route::Children(depth) => keyspace::children(backend, range(request)?, depth).await?,
            Route::Usage(depth) => keyspace::usage(backend, range(request)?, depth).await?,
            Route::Cluster => cluster::report(&backend.cluster_state().await?),
        };
        Ok(response.to_string().into_bytes())
    }
}

/// An encoded watch request that asks for the revision up to which all events have been sent.
#[must_use]
pub fn progress_request() -> Bytes {
    let request_union = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    WatchRequest { request_union }.encode_to_vec().into()
}

fn member_json(MemberReply { name, outcome }: MemberReply, method: &Method) -> Value {
    let convert = |response: Bytes| {
        let json = reeve_api::json::to_json(&response, method.response).ok();
        let value = json.and_then(|json| serde_json::from_slice::<Value>(&json).ok());
        value.ok_or_else(|| ApiError::BadResponse.to_string())
    };
    match outcome.and_then(convert) {
        Ok(response) => json!({ "name": name, "response": response }),
        Err(error) => json!({ "name": name, "error": error }),
    }
}

fn rpc(name: &str, mode: Mode) -> Result<&'static Method, ApiError> {
    let find = |routes: &[(&str, &'static str)]| {
        let (_, path) = routes.iter().find(|(route, _)| *route == name)?;
        schema::method(path)
    };
    match find(WRITES) {
        Some(method) if mode == Mode::Write => Ok(method),
        Some(_) => Err(ApiError::ReadOnly),
        None => find(READS).ok_or(ApiError::NotFound),
    }
}

/// The response to `settings`, the first request that the page makes. `user` is the user that requests run as if no password is
/// entered.
#[must_use]
pub fn settings(mode: Mode, user: Option<&str>) -> String {
    let version = env!("CARGO_PKG_VERSION");
    json!({ "mode": mode.name(), "user": user, "version": version }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_write_mode_has_routes_that_write() {
        let find = |name: &str, mode| Route::find(&format!("{API}v3/{name}"), mode).err();
        for (name, _) in WRITES {
            assert_eq!(find(name, Mode::Read), Some(ApiError::ReadOnly));
            assert_eq!(find(name, Mode::Write), None);
        }
        for (name, _) in READS {
            assert_eq!(find(name, Mode::Read), None);
        }
        for name in [
            "kv/compaction",
            "maintenance/snapshot",
            "cluster/member/remove",
        ] {
            assert_eq!(find(name, Mode::Write), Some(ApiError::NotFound));
        }
    }
}
