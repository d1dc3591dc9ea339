//! What is asked of the etcd that runs.

use crate::failure::Failure;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, cluster_methods, kv_methods, lease_methods, maintenance_methods,
};
use reeve_cli::client::{Client, Connection, describe_status, save_snapshot};
use reeve_cli::join_all;
use reeve_engine::auth::AuthState;
use reeve_engine::lease::LeaseRow;
use std::path::Path;
use tonic::{Code, Status};

/// Questions that are under way at once, where there are many.
const TOGETHER: usize = 64;

/// A key that nobody needs to have: asked for it, a server only tells where it stands.
const NO_KEY: &[u8] = &[0];

/// Where a cluster stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// Its id.
    pub(super) cluster: u64,
    /// Its current revision.
    pub(super) revision: i64,
}

/// The cluster that is taken over.
#[derive(Debug)]
pub(super) struct Source {
    /// All endpoints, for people.
    name: String,
    pub(super) client: Client,
}

impl Source {
    pub(super) async fn connect(
        connection: &Connection,
        endpoints: &[String],
    ) -> Result<Self, Failure> {
        let client = Client::connect(connection, endpoints).await;
        Ok(Source {
            client: client.map_err(|error| Failure::Source(error.to_string()))?,
            name: endpoints.join(","),
        })
    }

    /// What went wrong, for people.
    pub(super) fn failed(&self, status: &Status) -> Failure {
        Failure::Source(format!(
            "etcd at {}: {}",
            self.name,
            describe_status(status)
        ))
    }

    /// Everything that was acknowledged before is part of what this answers.
    pub(super) async fn head(&self) -> Result<Head, Status> {
        let header = self.range(0, false).await?.header.unwrap_or_default();
        Ok(Head {
            cluster: header.cluster_id,
            revision: header.revision,
        })
    }

    async fn range(&self, revision: i64, serializable: bool) -> Result<pb::RangeResponse, Status> {
        let request = pb::RangeRequest {
            key: NO_KEY.into(),
            revision,
            serializable,
            count_only: true,
            ..pb::RangeRequest::default()
        };
        self.client.ask(kv_methods::RANGE, &request).await
    }

    /// Whether a revision cannot be read any more.
    pub(super) async fn is_compacted(&self, revision: i64) -> Result<bool, Status> {
        match self.range(revision, true).await {
            Ok(_) => Ok(false),
            Err(status) if says_compacted(&status) => Ok(true),
            // This member is behind the others.
            Err(status) if status.message().contains("is a future revision") => Ok(false),
            Err(status) => Err(status),
        }
    }

    /// The oldest revision that can be read, looked for between one that was the oldest before and one that may be gone as well.
    /// Nothing tells it without reading the whole history; halving takes some thirty questions at most, and usually one.
    pub(super) async fn compacted(&self, before: i64, up_to: i64) -> Result<i64, Status> {
        let (mut gone, mut there) = (before.max(1), up_to);
        if gone >= there || !self.is_compacted(gone).await? {
            return Ok(before);
        }
        while there - gone > 1 {
            let middle = gone + (there - gone) / 2;
            if self.is_compacted(middle).await? {
                gone = middle;
            } else {
                there = middle;
            }
        }
        Ok(there)
    }

    pub(super) async fn members(&self) -> Result<Vec<pb::Member>, Status> {
        let request = pb::MemberListRequest::default();
        let answer = self.client.ask(cluster_methods::MEMBER_LIST, &request);
        let answer: pb::MemberListResponse = answer.await?;
        Ok(answer.members)
    }

    /// Whether rights are asked for, and of which revision users and roles are; `None` before etcd 3.5, which does not tell.
    pub(super) async fn auth_state(&self) -> Result<Option<AuthState>, Status> {
        let request = pb::AuthStatusRequest::default();
        let answer = self.client.ask(auth_methods::AUTH_STATUS, &request).await;
        match answer {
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

    /// Whether there are users or roles at all.
    pub(super) async fn has_users_or_roles(&self) -> Result<bool, Status> {
        let request = pb::AuthUserListRequest::default();
        let users = self.client.ask(auth_methods::USER_LIST, &request);
        let users: pb::AuthUserListResponse = users.await?;
        let request = pb::AuthRoleListRequest::default();
        let roles = self.client.ask(auth_methods::ROLE_LIST, &request);
        let roles: pb::AuthRoleListResponse = roles.await?;
        Ok(!users.users.is_empty() || !roles.roles.is_empty())
    }

    /// The ids of all leases.
    pub(super) async fn lease_ids(&self) -> Result<Vec<i64>, Status> {
        let request = pb::LeaseLeasesRequest::default();
        let listed = self.client.ask(lease_methods::LEASE_LEASES, &request);
        let listed: pb::LeaseLeasesResponse = listed.await?;
        Ok(listed.leases.iter().map(|lease| lease.id).collect())
    }

    /// Those of these leases that are still there, each with the time that was granted.
    pub(super) async fn leases(&self, ids: &[i64]) -> Result<Vec<(i64, LeaseRow)>, Status> {
        let mut leases = Vec::with_capacity(ids.len());
        for some in ids.chunks(TOGETHER) {
            let questions = some.iter().map(|id| self.lease(*id));
            for lease in join_all(questions).await {
                leases.extend(lease?);
            }
        }
        Ok(leases)
    }

    /// A lease, if it is still there.
    async fn lease(&self, id: i64) -> Result<Option<(i64, LeaseRow)>, Status> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let answer = self.client.ask(lease_methods::LEASE_TIME_TO_LIVE, &request);
        let lease: pb::LeaseTimeToLiveResponse = answer.await?;
        // Whoever takes the cluster over gives each lease its whole time.
        let row = LeaseRow {
            ttl: lease.granted_ttl,
            remaining: 0,
        };
        // One that is over but not revoked yet has a time below zero, and its keys are still there: without it they would stay for ever.
        Ok((lease.granted_ttl > 0).then_some((id, row)))
    }

    /// The hash of the history up to a revision. It takes etcd some seconds for each GB.
    pub(super) async fn hash(&self, revision: i64) -> Result<pb::HashKvResponse, Status> {
        let request = pb::HashKvRequest { revision };
        let client = self.client.clone().without_timeout();
        client.ask(maintenance_methods::HASH_KV, &request).await
    }

    /// Fetches a snapshot into a file.
    pub(super) async fn snapshot(&self, path: &Path) -> Result<(), Failure> {
        let client = self.client.clone().without_timeout();
        let saved = save_snapshot(&client, path, |_, _| {}).await;
        let failed = |what| Failure::Source(format!("the snapshot was interrupted: {what}"));
        saved.map(drop).map_err(failed)
    }
}

/// Whether a server has refused something because the revision was compacted.
pub(super) fn says_compacted(status: &Status) -> bool {
    status.message().contains("has been compacted")
}
