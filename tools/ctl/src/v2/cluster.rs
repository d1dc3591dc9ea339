//! `member list` and `cluster-health`.

use super::Failure;
use super::endpoints::Endpoints;
use crate::output::print;
use reeve_v2::client::ClientError;
use reeve_v2::{Member, MemberList};
use serde_json::Value;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

async fn members(endpoints: &Endpoints) -> Result<Vec<Member>, ClientError> {
    let reply = endpoints.send("GET", "/v2/members", &Vec::new()).await?;
    Ok(reply.decode::<MemberList>()?.members)
}

pub(super) async fn list_members(endpoints: &Endpoints) -> Result<(), Failure> {
    let members = members(endpoints).await?;
    let no_fields = Vec::new();
    let reply = endpoints.send("GET", "/v2/members/leader", &no_fields);
    let leader: Member = reply.await?.decode()?;
    for member in members {
        let (id, name, peers) = (&member.id, &member.name, member.peer_urls.join(","));
        let (clients, is_leader) = (member.client_urls.join(","), member.id == leader.id);
        print(if name.is_empty() {
            format!("{id}[unstarted]: peerURLs={peers}")
        } else {
            format!("{id}: name={name} peerURLs={peers} clientURLs={clients} isLeader={is_leader}")
        });
    }
    Ok(())
}

pub(super) async fn check_health(endpoints: &Endpoints, forever: bool) -> Result<(), Failure> {
    let members = members(endpoints).await;
    let members =
        members.inspect_err(|_| print("cluster may be unhealthy: failed to list members"))?;
    loop {
        let mut healthy = 0;
        for member in &members {
            healthy += usize::from(check_member(endpoints, member).await);
        }
        let is_healthy = healthy == members.len();
        print(match healthy {
            _ if is_healthy => "cluster is healthy",
            0 => "cluster is unavailable",
            _ => "cluster is degraded",
        });
        if !forever {
            return is_healthy.then_some(()).ok_or(Failure::Unhealthy);
        }
        let seconds = CHECK_INTERVAL.as_secs();
        print(format!("\nnext check after {seconds} second...\n"));
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Prints the member's health and returns whether it is healthy.
async fn check_member(endpoints: &Endpoints, member: &Member) -> bool {
    let id = &member.id;
    for url in &member.client_urls {
        match is_healthy(endpoints, url).await {
            Ok(is_healthy) => {
                let state = if is_healthy { "healthy" } else { "unhealthy" };
                print(format!(
                    "member {id} is {state}: got {state} result from {url}"
                ));
                return is_healthy;
            }
            Err(error) => print(format!(
                "failed to check the health of member {id} on {url}: {error}"
            )),
        }
    }
    let reason = if member.client_urls.is_empty() {
        "no available published client urls".to_owned()
    } else {
        format!("[{}] are all unreachable", member.client_urls.join(" "))
    };
    print(format!("member {id} is unreachable: {reason}"));
    false
}

async fn is_healthy(endpoints: &Endpoints, url: &str) -> Result<bool, ClientError> {
    // An unhealthy member responds with status 503 and the same JSON.
    let reply = endpoints.get_anonymously(&format!("{url}/health")).await?;
    let body = serde_json::from_slice::<Value>(&reply.body);
    let body = body.map_err(|_| ClientError::Unexpected(reply.status))?;
    Ok(body["health"] == "true" || body["health"] == true)
}
