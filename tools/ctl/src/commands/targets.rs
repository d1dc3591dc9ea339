//! Selects the endpoints of a command that addresses each of them separately, and connects to them.

use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use reeve_api::etcdserverpb::{self as pb, cluster_methods};

/// The endpoints from the flags, or those of all members with `--cluster`.
pub(super) async fn endpoints(context: &Context, cluster: bool) -> Result<Vec<String>, Failure> {
    Ok(endpoints_and_cluster_id(context, cluster).await?.0)
}

/// Like [`endpoints`], with the cluster ID if the endpoints come from a member list that has one.
pub(super) async fn endpoints_and_cluster_id(
    context: &Context,
    cluster: bool,
) -> Result<(Vec<String>, Option<u64>), Failure> {
    if !cluster {
        return Ok((context.globals.endpoints.clone(), None));
    }

    let (client, _) = context.connect().await?;
    let request = pb::MemberListRequest { linearizable: true };
    let response = client.call(cluster_methods::MEMBER_LIST, &request).await;
    let response = response.map_err(|failure| {
        let text = "failed to fetch endpoints from etcd cluster member list";
        Failure::error(format!("{text}: {}", failure.text))
    })?;

    let list: pb::MemberListResponse = response.read()?;
    let members = list.members.into_iter();
    let urls = members.flat_map(|member| member.client_ur_ls).collect();
    Ok((urls, list.header.map(|header| header.cluster_id)))
}

pub(super) async fn client(context: &Context, endpoint: &str) -> Result<Client, Failure> {
    Client::for_member(&context.globals, &[endpoint.to_owned()]).await
}

/// A client of one of `count` endpoints. As in etcdctl, a failed login at the only endpoint ends the command, which is the outer error.
/// Among several, it must not keep the others from being served.
pub(super) async fn client_among(
    context: &Context,
    endpoint: &str,
    count: usize,
) -> Result<Result<Client, Failure>, Failure> {
    match client(context, endpoint).await {
        Err(failure) if count == 1 => Err(failure),
        client => Ok(client),
    }
}
