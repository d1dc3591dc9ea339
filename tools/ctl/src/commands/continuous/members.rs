//! One client per endpoint. The journal, the watch and the snapshots must all come from a known member.

use super::Interruption;
use crate::client::Client;
use crate::failure::{Failure, describe_status};
use crate::options::Globals;
use reeve_api::journalpb::{
    ClusterLineage, JournalRequest, JournalResponse, LineageRequest, LineageResponse,
    journal_methods, lineage_methods,
};
use std::time::Duration;
use tonic::{Code, Status};

/// After this long without a response, another member is tried. An election takes less.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// A member's process. Its journal belongs to one history, whereas the endpoint may later lead to a restored cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) endpoint: usize,
    pub(super) cluster_id: u64,
    pub(super) identity: u64,
    member_id: u64,
    started_ms: i64,
}

pub(super) struct Members(Vec<(String, Client)>);

impl Members {
    pub(super) fn new(globals: &Globals) -> Result<Self, Failure> {
        globals.check_files()?;
        if globals.endpoints.is_empty() {
            return Err(Failure::arguments("--endpoints is empty"));
        }
        let mut members = Vec::new();
        for endpoint in &globals.endpoints {
            let client = Client::unconnected(globals, std::slice::from_ref(endpoint), None)?;
            members.push((endpoint.clone(), client.into()));
        }
        Ok(Members(members))
    }

    pub(super) fn endpoints(&self) -> std::ops::Range<usize> {
        0..self.0.len()
    }

    pub(super) fn name(&self, endpoint: usize) -> &str {
        &self.0[endpoint].0
    }

    pub(super) fn client(&self, endpoint: usize) -> &Client {
        &self.0[endpoint].1
    }

    pub(super) fn failure(&self, endpoint: usize, status: &Status) -> Interruption {
        let (name, text) = (self.name(endpoint), describe_status(status));
        match status.code() {
            Code::Unimplemented => Interruption::Refused(format!(
                "{name} does not support continuous backup: it is etcd or a proxy"
            )),
            Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument => {
                Interruption::Refused(format!(
                    "{name}: {text} (continuous backup needs a user with the root role)"
                ))
            }
            _ => Interruption::Failed(format!("{name}: {text}")),
        }
    }

    async fn call<T: prost::Message + Default>(
        &self,
        endpoint: usize,
        method: &'static str,
        request: &impl prost::Message,
    ) -> Result<T, Status> {
        let call = self.client(endpoint).inner().call_decoded(method, request);
        let response = tokio::time::timeout(READ_TIMEOUT, call).await;
        response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
    }

    /// The predecessors of the source's cluster.
    pub(super) async fn lineage(&self, source: Source) -> Result<ClusterLineage, Interruption> {
        let call = self.call(source.endpoint, lineage_methods::GET, &LineageRequest {});
        let response: LineageResponse = call
            .await
            .map_err(|status| self.failure(source.endpoint, &status))?;

        let lineage = response.lineage.unwrap_or_default();
        let is_empty = lineage.predecessors.is_empty() && !lineage.is_drill;
        if !is_empty && (source.identity == 0 || source.identity != lineage.identity) {
            let text = "the restored or moved cluster is still getting its identity";
            return Err(Interruption::Failed(text.to_owned()));
        }
        Ok(lineage)
    }

    /// Reads the journal of whichever process serves an endpoint.
    pub(super) async fn read(
        &self,
        endpoint: usize,
        request: &JournalRequest,
    ) -> Result<(Source, JournalResponse), Interruption> {
        let response = self.call(endpoint, journal_methods::READ, request).await;
        let response: JournalResponse =
            response.map_err(|status| self.failure(endpoint, &status))?;
        let header = response.header.unwrap_or_default();
        let source = Source {
            endpoint,
            cluster_id: header.cluster_id,
            identity: response.cluster_identity,
            member_id: header.member_id,
            started_ms: response.started_ms,
        };
        Ok((source, response))
    }

    /// Reads the journal of this same process.
    pub(super) async fn read_from(
        &self,
        source: Source,
        request: &JournalRequest,
    ) -> Result<JournalResponse, Interruption> {
        let (found, response) = self.read(source.endpoint, request).await?;
        // The cluster may have got its identity since the last read.
        let identity = if source.identity == 0 {
            0
        } else {
            found.identity
        };
        if (Source { identity, ..found }) != source {
            let name = self.name(source.endpoint);
            return Err(Interruption::Failed(format!(
                "{name} has restarted, or leads to another member"
            )));
        }
        Ok(response)
    }
}
