//! Finds the leader among endpoints.

use super::targets::client;
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};

/// Finds the leader among the configured endpoints. Returns a client for it and its member ID.
pub(super) async fn find(context: &Context) -> Result<Option<(Client, u64)>, Failure> {
    for endpoint in &context.globals.endpoints {
        let client = client(context, endpoint).await?;
        if let Some(member) = id_if_leader(&client).await? {
            return Ok(Some((client, member)));
        }
    }
    Ok(None)
}

/// Like [`find`], for the given endpoints, skipping those that are unreachable.
pub(super) async fn find_among(context: &Context, endpoints: &[String]) -> Option<(Client, u64)> {
    for endpoint in endpoints {
        let Ok(client) = client(context, endpoint).await else {
            continue;
        };
        if let Ok(Some(member)) = id_if_leader(&client).await {
            return Some((client, member));
        }
    }
    None
}

/// The member's ID, if it is the leader.
async fn id_if_leader(client: &Client) -> Result<Option<u64>, Failure> {
    let request = pb::StatusRequest::default();
    let response = client.call(maintenance_methods::STATUS, &request).await?;
    let status: pb::StatusResponse = response.read()?;
    let member = status.header.map_or(0, |header| header.member_id);
    Ok((member == status.leader).then_some(member))
}
