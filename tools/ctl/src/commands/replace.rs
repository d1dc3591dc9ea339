//! `member replace`: adds a learner, promotes it once it has caught up, and removes the old member. The replacement of a
//! learner stays a learner.
//!
//! The progress is derived from the member list alone, so the command can be run again after any interruption.

use super::member::{cluster_variables, urls};
use super::{Context, leader, targets};
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::Replace;
use crate::output::{print, print_stderr};
use futures_util::future::join_all;
use prost::Message;
use reeve_api::etcdserverpb::{self as pb, cluster_methods, maintenance_methods};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The interval between polls of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The waiting message is repeated after this many polls.
const POLLS_PER_REMINDER: u32 = 60;

/// How long an addition is retried. A voter counts as connected five seconds after its start, so a longer refusal means that one is down.
const ADDITION_TIMEOUT: Duration = Duration::from_secs(15);

const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

/// etcd's errors for membership changes that may succeed later.
const TRANSIENT_ERRORS: [&str; 4] = [
    "etcdserver: can only promote a learner member which is in sync with leader",
    UNHEALTHY,
    "etcdserver: re-configuration failed due to not enough started members",
    "etcdserver: leader changed",
];

pub(super) async fn replace(context: &Context, replace: &Replace) -> Result<(), Failure> {
    let new_urls = urls(&replace.peer_urls)?;
    let (client, _) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
    let members = list(&client).await?;
    let new = members
        .iter()
        .find(|member| same_urls(&member.peer_ur_ls, &new_urls));
    let old = old_member(&members, &replace.old, new)?;
    let new = match (old, new) {
        (Some(old), Some(new)) if old.id == new.id => {
            return Err(Failure::arguments(format!(
                "{} already has these peer URLs: use `reeve rebuild` to replace a member's data at the same address",
                describe_member(old)
            )));
        }
        (None, None) => {
            let text = format!("there is no member {}", readable(replace.old.as_bytes()));
            return Err(Failure::arguments(text));
        }
        (_, Some(new)) => {
            print(format!("Member {:x} was already added: resuming", new.id));
            new.id
        }
        (Some(old), None) => add(&client, replace, old, new_urls).await?,
    };

    // Without the old member, its role is unknown. A further voter is useful only next to an even number of them.
    let voters = members.iter().filter(|member| !member.is_learner).count();
    let needs_vote = old.map_or(voters.is_multiple_of(2), |old| !old.is_learner);
    catch_up(context, &client, new, needs_vote).await?;
    let Some(old) = old else {
        print("The old member was already removed: replacement complete");
        return Ok(());
    };
    remove(context, &client, old, new).await
}

async fn list(client: &Client) -> Result<Vec<pb::Member>, Failure> {
    let request = pb::MemberListRequest { linearizable: true };
    let response = client.call_with_retry(cluster_methods::MEMBER_LIST, &request, usize::MAX);
    Ok(response.await?.read::<pb::MemberListResponse>()?.members)
}

/// Finds the old member by ID or name. The new member may already have the same name.
fn old_member<'a>(
    members: &'a [pb::Member],
    old: &str,
    new: Option<&'a pb::Member>,
) -> Result<Option<&'a pb::Member>, Failure> {
    let id = u64::from_str_radix(old, 16).ok();
    if let Some(found) = members.iter().find(|member| Some(member.id) == id) {
        return Ok(Some(found));
    }
    let is_named = |member: &&pb::Member| !old.is_empty() && member.name == old;
    let is_new = |member: &pb::Member| new.is_some_and(|new| new.id == member.id);
    let mut others = members
        .iter()
        .filter(is_named)
        .filter(|member| !is_new(member));
    match (others.next(), others.next()) {
        (Some(_), Some(_)) => {
            let text = "several members have that name: use the ID from `member list`";
            Err(Failure::arguments(text))
        }
        (found, _) => Ok(found.or(new.filter(is_named))),
    }
}

fn same_urls(one: &[String], other: &[String]) -> bool {
    let sorted = |urls: &[String]| {
        let mut urls = urls.to_vec();
        urls.sort();
        urls
    };
    sorted(one) == sorted(other)
}

fn describe_member(member: &pb::Member) -> String {
    if member.name.is_empty() {
        format!("member {:x}", member.id)
    } else {
        format!(
            "member {:x} ({})",
            member.id,
            readable(member.name.as_bytes())
        )
    }
}

async fn add(
    client: &Client,
    replace: &Replace,
    old: &pb::Member,
    urls: Vec<String>,
) -> Result<u64, Failure> {
    let request = pb::MemberAddRequest {
        peer_ur_ls: urls,
        is_learner: true,
    };
    let path = cluster_methods::MEMBER_ADD;
    let response = match change_membership(client, path, &request, ADDITION_TIMEOUT).await {
        Err(failure) if failure.text.contains(UNHEALTHY) => return Err(too_few_voters(old)),
        Err(failure) if failure.text.contains("too many learner members") => {
            return Err(Failure::error(
                "the new member joins as a learner, but --max-learners leaves no place for it: remove a learner first, or restart \
                 all members with a higher limit. Nothing was changed",
            ));
        }
        response => response?,
    };
    let added: pb::MemberAddResponse = response.read()?;
    let id = added.member.as_ref().map_or(0, |member| member.id);
    print(format!(
        "Member {id:x} added as learner. Start it now with an empty data directory and:"
    ));
    print("");
    let variables = cluster_variables(&added, id, &replace.name, &replace.peer_urls);
    variables.iter().for_each(print);
    print("");
    Ok(id)
}

/// A removal cannot be undone, and the old member may only be restarting, so the operator decides.
fn too_few_voters(old: &pb::Member) -> Failure {
    let refusal = format!(
        "too few voters are connected to add a member ({UNHEALTHY}). Nothing was changed. Start the voters that `reevectl doctor` \
         reports as unreachable, and run this command again"
    );
    if old.is_learner {
        return Failure::error(refusal);
    }
    Failure::error(format!(
        "{refusal}. If {} is lost, run `reevectl member remove {:x}` instead, then add the new member with \
         `reevectl member add --learner`, start it and promote it",
        describe_member(old),
        old.id
    ))
}

/// Sends a membership change, and retries it for `timeout` while the cluster does not allow it.
async fn change_membership(
    client: &Client,
    path: &'static str,
    request: &impl Message,
    timeout: Duration,
) -> Result<crate::response::RawResponse, Failure> {
    let deadline = Instant::now() + timeout;
    let mut polls = 0_u32;
    loop {
        match client.try_call(path, request).await {
            Err(status)
                if Instant::now() < deadline
                    && TRANSIENT_ERRORS
                        .iter()
                        .any(|error| status.message().starts_with(error)) =>
            {
                if polls.is_multiple_of(POLLS_PER_REMINDER) {
                    print_stderr(&format!("Waiting: {}", status.message()));
                }
                polls += 1;
                sleep(POLL_INTERVAL).await;
            }
            outcome => return Ok(outcome?),
        }
    }
}

/// Waits until the new member has caught up, and promotes it if it `needs_vote`.
async fn catch_up(
    context: &Context,
    client: &Client,
    id: u64,
    needs_vote: bool,
) -> Result<(), Failure> {
    let mut last_state = String::new();
    for poll in 0_u32.. {
        let members = list(client).await?;
        let Some(member) = members.iter().find(|member| member.id == id) else {
            return Err(Failure::error(format!(
                "member {id:x} was removed by another client"
            )));
        };
        if !member.is_learner {
            break;
        }
        // A member publishes its client URLs through the log, so it has caught up by then.
        if !needs_vote && !member.client_ur_ls.is_empty() {
            print(format!("Member {id:x} has caught up and stays a learner"));
            break;
        }

        let state = if member.client_ur_ls.is_empty() {
            format!("Waiting for member {id:x} to start")
        } else {
            progress(context, client, member).await
        };
        if state != last_state || poll.is_multiple_of(POLLS_PER_REMINDER) {
            print_stderr(&state);
            last_state = state;
        }
        let request = pb::MemberPromoteRequest { id };
        if !member.client_ur_ls.is_empty() {
            match client
                .try_call(cluster_methods::MEMBER_PROMOTE, &request)
                .await
            {
                Ok(_) => {
                    print(format!("Member {id:x} has caught up and was promoted"));
                    return Ok(());
                }
                Err(status)
                    if TRANSIENT_ERRORS
                        .iter()
                        .any(|error| status.message().starts_with(error)) => {}
                // Another client may have promoted it, or an election is in progress. The next poll will show which.
                Err(status) if status.message().starts_with("etcdserver: can only promote") => {}
                Err(status) if client.inner().should_retry(&status) => {}
                Err(status) => return Err(status.into()),
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Describes how far the new member has caught up.
async fn progress(context: &Context, client: &Client, member: &pb::Member) -> String {
    let id = member.id;
    let status = |response: crate::response::RawResponse| response.read::<pb::StatusResponse>();
    let request = pb::StatusRequest::default();
    let cluster_status = client.call(maintenance_methods::STATUS, &request).await;
    let learner_status = async {
        let client = Client::for_member(&context.globals, &member.client_ur_ls).await?;
        client.call(maintenance_methods::STATUS, &request).await
    };
    match (
        cluster_status.and_then(status),
        learner_status.await.and_then(status),
    ) {
        (Ok(cluster_status), Ok(learner_status)) => {
            let (applied_index, target_index) =
                (learner_status.raft_applied_index, cluster_status.raft_index);
            format!("Member {id:x} has applied {applied_index} of {target_index} entries")
        }
        _ => format!("Member {id:x} has started and is catching up"),
    }
}

/// Whether the member list at `url` lacks the member `id`. From this host, an advertised URL can lead to another cluster. That may
/// even have the same cluster ID and old member IDs, but not the ID of a new member, which depends on the time of its addition.
async fn lacks_member(context: &Context, url: &str, id: u64) -> Result<bool, Failure> {
    let client = targets::client(context, url).await?;
    let request = pb::MemberListRequest::default();
    let response = client.call(cluster_methods::MEMBER_LIST, &request).await?;
    let list: pb::MemberListResponse = response.read()?;
    Ok(list.members.iter().all(|member| member.id != id))
}

/// Removes the old member. If it is the leader, leadership is first transferred to the new one.
async fn remove(
    context: &Context,
    client: &Client,
    old: &pb::Member,
    new: u64,
) -> Result<(), Failure> {
    let all = list(client).await?;
    let advertised = all.iter().flat_map(|member| &member.client_ur_ls);
    let checks = advertised.map(|url| async move {
        let is_foreign = lacks_member(context, url, new).await.unwrap_or(false);
        (!is_foreign).then(|| url.clone())
    });
    let mut urls: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    if let Some((leader, id)) = leader::find_among(context, &urls).await
        && id == old.id
    {
        let request = pb::MoveLeaderRequest { target_id: new };
        match leader
            .call(maintenance_methods::MOVE_LEADER, &request)
            .await
        {
            Ok(_) => print(format!("Leadership transferred from {id:x} to {new:x}")),
            // The remaining members will elect a leader after the removal.
            Err(failure) => print_stderr(&format!(
                "Failed to transfer leadership from the old member: {}",
                failure.text
            )),
        }
    }
    // Send the removal to the other members, because the configured endpoints may belong to the old member.
    urls.retain(|url| {
        let mut others = all.iter().filter(|member| member.id != old.id);
        others.any(|member| member.client_ur_ls.contains(url))
    });
    if urls.is_empty() {
        urls.clone_from(&context.globals.endpoints);
    }
    let client = Client::new(&context.globals, &urls).await?;
    let request = pb::MemberRemoveRequest { id: old.id };
    let path = cluster_methods::MEMBER_REMOVE;
    change_membership(&client, path, &request, BULK_RETRY_TIMEOUT).await?;
    print(format!(
        "Removed {}: replacement complete",
        describe_member(old)
    ));
    Ok(())
}
