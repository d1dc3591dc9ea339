//! Asks the members for the clients of their lagging and overtaken watchers, which their metrics only count.

use crate::client::Client;
use crate::context::Context;
use reeve_api::clientspb::list_request::Order;
use reeve_api::clientspb::{ListRequest, ListResponse, clients_methods};
use reeve_api::spacepb::{OvertakenRequest, OvertakenResponse, space_methods};
use reeve_doctor::{ClusterState, LaggingClient, Member, has_overtaken_watcher, lagging_streams};

/// Leaves a member as it is if the caller lacks the root role.
pub(super) async fn read(context: &Context, cluster: &mut ClusterState) {
    for member in &mut cluster.members {
        if lagging_streams(member) > 0 {
            member.most_lagging_client = most_lagging_client(context, member).await;
        }
        if has_overtaken_watcher(member) {
            member.overtaken_watcher = overtaken_watcher(context, member).await;
        }
    }
}

async fn overtaken_watcher(context: &Context, member: &Member) -> Option<OvertakenResponse> {
    let endpoint = std::slice::from_ref(&member.endpoint);
    let client = Client::for_member(&context.globals, endpoint).await.ok()?;
    let response = client
        .call(space_methods::OVERTAKEN, &OvertakenRequest {})
        .await;
    response.ok()?.read().ok()
}

async fn most_lagging_client(context: &Context, member: &Member) -> Option<LaggingClient> {
    let endpoint = std::slice::from_ref(&member.endpoint);
    let client = Client::for_member(&context.globals, endpoint).await.ok()?;
    let request = ListRequest {
        milliseconds: 1,
        order: Order::Lag.into(),
        ..ListRequest::default()
    };
    let response = client.call(clients_methods::LIST, &request).await;
    let list: ListResponse = response.ok()?.read().ok()?;

    // A watcher without unread bytes waits for the store, and not for its client.
    let mut connections = list.connections.into_iter();
    let found =
        connections.find(|found| !found.backup && found.lag > 0 && found.unsent_bytes > 0)?;
    let names = found.users.into_iter().take(1).chain([found.common_name]);
    Some(LaggingClient {
        address: found.address,
        names: names.collect(),
        revisions: found.lag.unsigned_abs(),
    })
}
