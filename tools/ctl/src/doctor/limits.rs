//! Asks the members for their limits on clients, which their metrics only count.

use crate::client::Client;
use crate::context::Context;
use reeve_api::clientspb::{LimitsRequest, LimitsResponse, clients_methods};
use reeve_doctor::{ClusterState, Member, limits};

/// Leaves a member as it is if the caller lacks the root role.
pub(super) async fn read(context: &Context, cluster: &mut ClusterState) {
    let ask = async |member: &Member| {
        let endpoint = std::slice::from_ref(&member.endpoint);
        let client = Client::for_member(&context.globals, endpoint).await.ok()?;
        let response = client
            .call(clients_methods::LIMITS, &LimitsRequest {})
            .await;
        response.ok()?.read::<LimitsResponse>().ok()
    };
    for member in &mut cluster.members {
        if limits::count(member) > 0
            && let Some(response) = ask(member).await
        {
            member.client_limits = response.limits;
        }
    }
}
