//! Requests to the source etcd.

use super::report;
use futures_util::future::join_all;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, cluster_methods, kv_methods, lease_methods, maintenance_methods,
};
use reeve_cli::client::{Client, Connection, SnapshotError, describe_status, save_snapshot};
use reeve_datadir::failure::Failure;
use reeve_engine::auth::AuthState;
use reeve_engine::lease::LeaseRow;
use std::path::Path;
use std::time::Duration;
use tonic::{Code, Status};

/// The maximum concurrent requests when fetching leases.
const CONCURRENT_REQUESTS: usize = 64;

/// How long a migration waits for etcd's first response. It waits out later outages of any length.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A key for reads whose only purpose is the response header.
const PROBE_KEY: &[u8] = &[0];

/// An error during replication.
#[derive(Debug)]
pub(super) enum FollowError {
    /// A request to etcd failed, and may be worth repeating.
    Etcd(Status),
    Failed(Failure),
}

impl From<Status> for FollowError {
    fn from(status: Status) -> Self {
        FollowError::Etcd(status)
    }
}

impl From<Failure> for FollowError {
    fn from(failure: Failure) -> Self {
        FollowError::Failed(failure)
    }
}

/// A cluster's ID and current revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// The cluster ID.
    pub(super) cluster: u64,
    /// Its current revision.
    pub(super) revision: i64,
}

/// The source cluster.
#[derive(Debug)]
pub(super) struct Source {
    /// The endpoints, for error messages.
    name: String,
    pub(super) client: Client,
}

impl Source {
    pub(super) async fn connect(
        connection: &Connection,
        endpoints: &[String],
    ) -> Result<Self, Failure> {
        let client = Client::new(connection, endpoints);
        let client = client.map_err(|error| Failure::Source(error.to_string()))?;
        let mut source = Source {
            client: client
                .with_warnings(report::warn)
                .retrying_for(START_TIMEOUT),
            name: endpoints.join(","),
        };

        source.retry(async || Ok(source.head().await?)).await?;
        source.client = source.client.retrying_forever();
        Ok(source)
    }

    /// Repeats `attempt` for as long as the client's rules allow.
    pub(super) async fn retry<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, FollowError>,
    ) -> Result<T, Failure> {
        let outcome = self.client.retry(async || match attempt().await {
            Ok(value) => Ok(Ok(value)),
            Err(FollowError::Failed(failure)) => Ok(Err(failure)),
            Err(FollowError::Etcd(status)) => Err(status),
        });
        outcome.await.unwrap_or_else(|status| {
            let text = format!("etcd at {}: {}", self.name, describe_status(&status));
            Err(Failure::Source(text))
        })
    }

    /// A linearizable read, so the revision includes every acknowledged write.
    pub(super) async fn head(&self) -> Result<Head, Status> {
        let header = self.range(0, false).await?.header.unwrap_or_default();
        Ok(Head {
            cluster: header.cluster_id,
            revision: header.revision,
        })
    }

    async fn range(&self, revision: i64, serializable: bool) -> Result<pb::RangeResponse, Status> {
        let request = pb::RangeRequest {
            key: PROBE_KEY.into(),
            revision,
            serializable,
            count_only: true,
            ..pb::RangeRequest::default()
        };
        self.client.call_decoded(kv_methods::RANGE, &request).await
    }

    /// Whether a revision has been compacted.
    pub(super) async fn is_compacted(&self, revision: i64) -> Result<bool, Status> {
        match self.range(revision, true).await {
            Ok(_) => Ok(false),
            Err(status) if is_compacted_error(&status) => Ok(true),
            // This member lags behind the others.
            Err(status) if status.message().contains("is a future revision") => Ok(false),
            Err(status) => Err(status),
        }
    }

    /// Finds the compaction revision, which is between the previous compaction revision `before` and `up_to`. No RPC returns it
    /// without reading the whole history, so this uses binary search. That takes at most about 30 requests, and usually one.
    pub(super) async fn compacted(&self, before: i64, up_to: i64) -> Result<i64, Status> {
        let (mut unreadable, mut readable) = (before.max(1), up_to);
        if unreadable >= readable || !self.is_compacted(unreadable).await? {
            return Ok(before);
        }
        while readable - unreadable > 1 {
            let middle = unreadable + (readable - unreadable) / 2;
            if self.is_compacted(middle).await? {
                unreadable = middle;
            } else {
                readable = middle;
            }
        }
        Ok(readable)
    }

    async fn status(&self) -> Result<pb::StatusResponse, Status> {
        let request = pb::StatusRequest::default();
        self.client
            .call_decoded(maintenance_methods::STATUS, &request)
            .await
    }

    /// Whether any member has a CORRUPT alarm.
    pub(super) async fn has_corrupt_alarm(&self) -> Result<bool, Status> {
        let errors = self.status().await?.errors;
        Ok(errors.iter().any(|error| error.contains("alarm:CORRUPT")))
    }

    /// Whether etcd is older than 3.6, which removed the v2 API.
    pub(super) async fn may_have_v2_keys(&self) -> Result<bool, Status> {
        let status = self.status().await?;
        let minor = status
            .version
            .strip_prefix("3.")
            .and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
        Ok(minor.is_some_and(|minor| minor < 6))
    }

    pub(super) async fn members(&self) -> Result<Vec<pb::Member>, Status> {
        let request = pb::MemberListRequest::default();
        let response = self
            .client
            .call_decoded(cluster_methods::MEMBER_LIST, &request);
        let response: pb::MemberListResponse = response.await?;
        Ok(response.members)
    }

    /// Whether authentication is enabled, and the auth revision. `None` before etcd 3.5, which lacks `AuthStatus`.
    pub(super) async fn auth_state(&self) -> Result<Option<AuthState>, Status> {
        let request = pb::AuthStatusRequest::default();
        let response = self
            .client
            .call_decoded(auth_methods::AUTH_STATUS, &request)
            .await;
        match response {
            Ok(pb::AuthStatusResponse {
                enabled,
                auth_revision,
                ..
            }) => Ok(Some(AuthState {
                enabled,
                revision: auth_revision.max(1),
            })),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// Whether any users or roles exist.
    pub(super) async fn has_users_or_roles(&self) -> Result<bool, Status> {
        let request = pb::AuthUserListRequest::default();
        let users = self.client.call_decoded(auth_methods::USER_LIST, &request);
        let users: pb::AuthUserListResponse = users.await?;
        let request = pb::AuthRoleListRequest::default();
        let roles = self.client.call_decoded(auth_methods::ROLE_LIST, &request);
        let roles: pb::AuthRoleListResponse = roles.await?;
        Ok(!users.users.is_empty() || !roles.roles.is_empty())
    }

    /// The IDs of all leases.
    pub(super) async fn lease_ids(&self) -> Result<Vec<i64>, Status> {
        let request = pb::LeaseLeasesRequest::default();
        let listed = self
            .client
            .call_decoded(lease_methods::LEASE_LEASES, &request);
        let listed: pb::LeaseLeasesResponse = listed.await?;
        Ok(listed.leases.iter().map(|lease| lease.id).collect())
    }

    /// The leases in `ids` that still exist, with their granted TTLs.
    pub(super) async fn leases(&self, ids: &[i64]) -> Result<Vec<(i64, LeaseRow)>, Status> {
        let mut leases = Vec::with_capacity(ids.len());
        for chunk in ids.chunks(CONCURRENT_REQUESTS) {
            let requests = chunk.iter().map(|id| self.lease(*id));
            for lease in join_all(requests).await {
                leases.extend(lease?);
            }
        }
        Ok(leases)
    }

    /// A lease, if it still exists.
    async fn lease(&self, id: i64) -> Result<Option<(i64, LeaseRow)>, Status> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let response = self
            .client
            .call_decoded(lease_methods::LEASE_TIME_TO_LIVE, &request);
        let lease: pb::LeaseTimeToLiveResponse = response.await?;
        // Each lease restarts with its full TTL after the migration.
        let row = LeaseRow {
            ttl: lease.granted_ttl,
            remaining: 0,
        };
        // An expired lease that is not yet revoked has a negative TTL but still has keys. The lease must be copied, or its keys
        // would never expire.
        Ok((lease.granted_ttl > 0).then_some((id, row)))
    }

    /// The hash of the history up to a revision. etcd needs a few seconds per GB.
    pub(super) async fn hash(&self, revision: i64) -> Result<pb::HashKvResponse, Status> {
        let request = pb::HashKvRequest { revision };
        let client = self.client.clone().without_timeout();
        client
            .call_decoded(maintenance_methods::HASH_KV, &request)
            .await
    }

    /// Downloads a snapshot into a file.
    pub(super) async fn snapshot(&self, path: &Path) -> Result<(), FollowError> {
        let client = self.client.clone().without_timeout();
        match save_snapshot(&client, path).await {
            Ok(()) => Ok(()),
            Err(SnapshotError::Transfer(status)) => Err(status.into()),
            Err(SnapshotError::File(what)) => {
                Err(Failure::Source(format!("failed to save the snapshot: {what}")).into())
            }
        }
    }
}

/// Whether the request failed because the revision was compacted.
pub(super) fn is_compacted_error(status: &Status) -> bool {
    status.message().contains("has been compacted")
}
