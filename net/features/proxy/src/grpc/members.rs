//! Member lists and proxy registration. `MemberList` returns proxies instead of servers: those registered under
//! `--resolver-prefix`, or else this one.

use super::Proxy;
use crate::upstream::{Call, Cluster};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, Member, MemberListRequest, MemberListResponse,
    PutRequest, RangeRequest, RangeResponse, cluster_methods, kv_methods, lease_methods,
};
use reeve_platform::log;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Delay between registration attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How this proxy advertises itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Advertisement {
    /// The advertised client URL. If it is empty, `MemberList` returns the servers.
    pub(super) url: String,
    /// The key prefix under which proxies register; empty to disable registration.
    pub(super) prefix: String,
    /// The TTL of the registration, in seconds.
    pub(super) ttl: i64,
}

fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

impl Proxy {
    pub(super) async fn member_list(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        if self.advertisement.url.is_empty() {
            return self.cluster.unary(call, message).await;
        }
        let mut members = if self.advertisement.prefix.is_empty() {
            Vec::new()
        } else {
            self.registered_proxies(&call.metadata).await
        };
        if members.is_empty() {
            members.push(Member {
                name: host_name(),
                client_ur_ls: vec![self.advertisement.url.clone()],
                ..Member::default()
            });
        }
        let response = MemberListResponse {
            members,
            ..MemberListResponse::default()
        };
        Ok(response.encode_to_vec().into())
    }

    /// The registered proxies; empty if the read fails.
    async fn registered_proxies(&self, metadata: &MetadataMap) -> Vec<Member> {
        // `0` is the byte after `/`, so this range covers all keys under the prefix.
        let mut key = Bytes::from(format!("{}/", self.advertisement.prefix));
        let mut range_end = Bytes::from(format!("{}0", self.advertisement.prefix));
        self.namespace.add_to_range(&mut key, &mut range_end);
        let request = RangeRequest {
            key,
            range_end,
            serializable: true,
            ..RangeRequest::default()
        };
        let call = Call::new(kv_methods::RANGE, metadata).retryable();
        let response = self
            .cluster
            .unary(&call, request.encode_to_vec().into())
            .await;
        let response = response
            .ok()
            .and_then(|response| RangeResponse::decode(response).ok());
        let kvs = response.unwrap_or_default().kvs;
        kvs.iter().filter_map(|kv| member_of(&kv.value)).collect()
    }
}

/// Parses a registration in the format of etcd's resolver.
fn member_of(value: &[u8]) -> Option<Member> {
    let entry: Value = serde_json::from_slice(value).ok()?;
    let metadata_json: Value = serde_json::from_str(entry.get("Metadata")?.as_str()?).ok()?;
    Some(Member {
        name: metadata_json.get("name")?.as_str()?.to_owned(),
        client_ur_ls: vec![entry.get("Addr")?.as_str()?.to_owned()],
        ..Member::default()
    })
}

/// Registers this proxy, and registers it again whenever its lease expires. Revokes the lease on shutdown.
pub(super) async fn register(proxy: Arc<Proxy>, shutdown: impl Future<Output = ()>) {
    let mut lease = None;
    let maintain = async {
        loop {
            match run_session(&proxy, &mut lease).await {
                Ok(()) => {
                    log::warn!("session expired; possible network partition or server restart");
                    log::warn!("creating a new session to rejoin");
                }
                Err(status) => {
                    log::warn!("failed to create a session", "error" => status.message());
                }
            }
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::select! {
        () = maintain => {}
        () = shutdown => {}
    }
    if let Some(id) = lease {
        let request = reeve_api::etcdserverpb::LeaseRevokeRequest { id };
        let call = Call::internal(lease_methods::LEASE_REVOKE);
        // If this fails, the lease expires shortly afterwards.
        let _ = proxy
            .cluster
            .unary(&call, request.encode_to_vec().into())
            .await;
    }
}

/// Registers, and renews the lease until it is lost.
async fn run_session(proxy: &Proxy, lease: &mut Option<i64>) -> Result<(), Status> {
    let (cluster, advertisement) = (&proxy.cluster, &proxy.advertisement);
    let request = LeaseGrantRequest {
        ttl: advertisement.ttl,
        id: 0,
    };
    let granted = Call::internal(lease_methods::LEASE_GRANT).retryable();
    let granted = cluster
        .unary(&granted, request.encode_to_vec().into())
        .await?;
    let granted = LeaseGrantResponse::decode(granted);
    let granted = granted.map_err(|error| Status::internal(error.to_string()))?;
    *lease = Some(granted.id);
    let mut key = Bytes::from(format!("{}/{}", advertisement.prefix, advertisement.url));
    proxy.namespace.add_to_range(&mut key, &mut Bytes::new());
    let metadata_json = json!({ "name": host_name() }).to_string();
    let value = json!({ "Op": 0, "Addr": advertisement.url, "Metadata": metadata_json });
    let request = PutRequest {
        key,
        value: value.to_string().into(),
        lease: granted.id,
        ..PutRequest::default()
    };
    cluster
        .unary(
            &Call::internal(kv_methods::PUT),
            request.encode_to_vec().into(),
        )
        .await?;
    log::info!("registered session with lease", "addr" => advertisement.url, "lease-ttl" => granted.ttl);
    let ttl = Duration::from_secs(u64::try_from(granted.ttl).unwrap_or(1).max(1));
    let mut expiry = Instant::now() + ttl;
    loop {
        sleep(ttl / 3).await;
        match proxy.renewals.renew_once(granted.id).await {
            Ok(remaining) if remaining > 0 => expiry = Instant::now() + ttl,
            Ok(_) => return Ok(()),
            Err(_) if Instant::now() >= expiry => return Ok(()),
            Err(_) => {}
        }
    }
}

/// Periodically updates the endpoints from the member list.
pub(super) async fn auto_sync_endpoints(cluster: Arc<Cluster>, pause: Duration) {
    loop {
        sleep(pause).await;
        let call = Call::internal(cluster_methods::MEMBER_LIST).retryable();
        let request = MemberListRequest { linearizable: true };
        let response = cluster.unary(&call, request.encode_to_vec().into()).await;
        let response = response.and_then(|response| {
            MemberListResponse::decode(response)
                .map_err(|error| Status::internal(error.to_string()))
        });
        match response {
            Ok(response) => {
                let voters = response
                    .members
                    .into_iter()
                    .filter(|member| !member.is_learner);
                let urls: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
                cluster.replace(&urls);
            }
            Err(status) => log::warn!("failed to list members", "error" => status.message()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_etcds_registration_format() {
        let value = br#"{"Op":0,"Addr":"127.0.0.1:23790","Metadata":"{\"name\":\"host\"}"}"#;
        let member = member_of(value).unwrap();
        assert_eq!(
            (&*member.name, &*member.client_ur_ls[0]),
            ("host", "127.0.0.1:23790")
        );
        assert_eq!(member_of(b"nonsense"), None);
        assert_eq!(member_of(br#"{"Op":0,"Addr":"a","Metadata":null}"#), None);
    }
}
