//! Who the members are. Clients are told of proxies, not of the servers behind them: of those that registered below the same
//! prefix, or of this one.

use super::Proxy;
use super::methods::Method;
use crate::upstream::{Call, Cluster};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, Member, MemberListRequest, MemberListResponse,
    PutRequest, RangeRequest, RangeResponse, cluster_methods, kv_methods, lease_methods,
};
use reeve_log as log;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Between two attempts to register.
const PAUSE: Duration = Duration::from_secs(1);

/// How this proxy is known.
#[derive(Clone, Debug, Default)]
pub(super) struct Own {
    /// Where clients reach it; empty if they are to know the servers.
    pub(super) url: String,
    /// In front of the keys under which proxies register; empty if they do not.
    pub(super) prefix: String,
    /// Seconds after which one that has ended is forgotten.
    pub(super) ttl: i64,
}

fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

impl Proxy {
    pub(super) async fn member_list(
        &self,
        method: Method,
        metadata: &MetadataMap,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        if self.own.url.is_empty() {
            return self
                .cluster
                .unary(&Call::new(method.path, metadata).repeatable(), message)
                .await;
        }
        let mut members = match self.own.prefix.is_empty() {
            true => Vec::new(),
            false => self.registered(metadata).await,
        };
        if members.is_empty() {
            members.push(Member {
                name: host_name(),
                client_ur_ls: vec![self.own.url.clone()],
                ..Member::default()
            });
        }
        let answer = MemberListResponse {
            members,
            ..MemberListResponse::default()
        };
        Ok(answer.encode_to_vec().into())
    }

    /// The proxies that registered; none if they cannot be read.
    async fn registered(&self, metadata: &MetadataMap) -> Vec<Member> {
        // A zero follows the slash.
        let mut key = Bytes::from(format!("{}/", self.own.prefix));
        let mut range_end = Bytes::from(format!("{}0", self.own.prefix));
        self.namespace.enter(&mut key, &mut range_end);
        let request = RangeRequest {
            key,
            range_end,
            serializable: true,
            ..RangeRequest::default()
        };
        let call = Call::new(kv_methods::RANGE, metadata).repeatable();
        let answer = self
            .cluster
            .unary(&call, request.encode_to_vec().into())
            .await;
        let answer = answer
            .ok()
            .and_then(|answer| RangeResponse::decode(answer).ok());
        let pairs = answer.unwrap_or_default().kvs;
        pairs
            .iter()
            .filter_map(|pair| member_of(&pair.value))
            .collect()
    }
}

/// A registered proxy, as etcd's resolver writes it.
fn member_of(value: &[u8]) -> Option<Member> {
    let told: Value = serde_json::from_slice(value).ok()?;
    let about: Value = serde_json::from_str(told.get("Metadata")?.as_str()?).ok()?;
    Some(Member {
        name: about.get("name")?.as_str()?.to_owned(),
        client_ur_ls: vec![told.get("Addr")?.as_str()?.to_owned()],
        ..Member::default()
    })
}

/// Registers this proxy, and again whenever that is forgotten. Ends with the lease that it has in the end.
pub(super) async fn register(proxy: Arc<Proxy>, ends: impl Future<Output = ()>) {
    let mut lease = None;
    let keeps = async {
        loop {
            match registered_once(&proxy, &mut lease).await {
                Ok(()) => {
                    log::warn!("session expired; possible network partition or server restart");
                    log::warn!("creating a new session to rejoin");
                }
                Err(status) => {
                    log::warn!("failed to create a session", "error" => status.message());
                }
            }
            sleep(PAUSE).await;
        }
    };
    tokio::select! {
        () = keeps => {}
        () = ends => {}
    }
    if let Some(id) = lease {
        let request = reeve_api::etcdserverpb::LeaseRevokeRequest { id };
        let call = Call::own(lease_methods::LEASE_REVOKE);
        // Without an answer it is forgotten a little later.
        let _ = proxy
            .cluster
            .unary(&call, request.encode_to_vec().into())
            .await;
    }
}

/// Registers, and keeps that up until the lease is lost.
async fn registered_once(proxy: &Proxy, lease: &mut Option<i64>) -> Result<(), Status> {
    let (cluster, own) = (&proxy.cluster, &proxy.own);
    let request = LeaseGrantRequest {
        ttl: own.ttl,
        id: 0,
    };
    let granted = Call::own(lease_methods::LEASE_GRANT).repeatable();
    let granted = cluster
        .unary(&granted, request.encode_to_vec().into())
        .await?;
    let granted = LeaseGrantResponse::decode(granted);
    let granted = granted.map_err(|error| Status::internal(error.to_string()))?;
    *lease = Some(granted.id);
    let mut key = Bytes::from(format!("{}/{}", own.prefix, own.url));
    proxy.namespace.enter(&mut key, &mut Bytes::new());
    let about = json!({ "name": host_name() }).to_string();
    let value = json!({ "Op": 0, "Addr": own.url, "Metadata": about });
    let request = PutRequest {
        key,
        value: value.to_string().into(),
        lease: granted.id,
        ..PutRequest::default()
    };
    cluster
        .unary(&Call::own(kv_methods::PUT), request.encode_to_vec().into())
        .await?;
    log::info!("registered session with lease", "addr" => own.url, "lease-ttl" => granted.ttl);
    let ttl = Duration::from_secs(u64::try_from(granted.ttl).unwrap_or(1).max(1));
    let mut lost = Instant::now() + ttl;
    loop {
        sleep(ttl / 3).await;
        match proxy.renewals.renew_once(granted.id).await {
            Ok(remaining) if remaining > 0 => lost = Instant::now() + ttl,
            Ok(_) => return Ok(()),
            Err(_) if Instant::now() >= lost => return Ok(()),
            Err(_) => {}
        }
    }
}

/// Asks the members again and again where clients reach them.
pub(super) async fn follow(cluster: Arc<Cluster>, pause: Duration) {
    loop {
        sleep(pause).await;
        let call = Call::own(cluster_methods::MEMBER_LIST).repeatable();
        let request = MemberListRequest { linearizable: true };
        let answer = cluster.unary(&call, request.encode_to_vec().into()).await;
        let answer = answer.and_then(|answer| {
            MemberListResponse::decode(answer).map_err(|error| Status::internal(error.to_string()))
        });
        match answer {
            Ok(answer) => {
                let voters = answer.members.into_iter().filter(|it| !it.is_learner);
                let urls: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
                cluster.replace(&urls);
            }
            Err(status) => log::warn!("cannot ask for the members", "error" => status.message()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_are_read_as_etcd_writes_them() {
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
