//! Finds the revision that `--to-time` stands for.

use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::print_stderr;
use futures_util::future::join_all;
use reeve_api::clock::TOLERANCE_MS;
use reeve_api::journalpb::{
    RevisionAtRequest, RevisionAtResponse, RevisionTimesRequest, RevisionTimesResponse,
    journal_methods,
};
use reeve_backup::archive::format_time;
use tonic::{Code, Status};

pub(super) const USE_ARCHIVE: &str = "use --from with a backup";

/// A time such as `10m` is read from this host's clock, and looked up by the cluster's. A server that records no times is not checked.
pub(super) async fn warn_if_clock_is_ahead(client: &Client, revision: i64) {
    let request = RevisionTimesRequest {
        revisions: vec![revision],
    };
    let call = client
        .inner()
        .call_decoded(journal_methods::REVISION_TIMES, &request);
    let response: RevisionTimesResponse = call.await.unwrap_or_default();
    let written_ms = response.times_ms.first().copied().unwrap_or(0);
    let ahead_ms = written_ms.saturating_sub(now_ms());
    if ahead_ms > TOLERANCE_MS {
        print_stderr(&format!(
            "Warning: the cluster's clock was at least {}s ahead of this host's at the last write. --to-time refers to the cluster's clock, so it may select too early a revision",
            ahead_ms / 1000
        ));
    }
}

fn now_ms() -> i64 {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

/// The members' responses for one time.
struct Lookup {
    /// There is at least one.
    responses: Vec<RevisionAtResponse>,
    /// How far the cluster's clock is ahead of this host's, if that exceeds the tolerance.
    offset_ms: Option<i64>,
}

impl Lookup {
    async fn ask(context: &Context, time_ms: i64) -> Result<Self, Failure> {
        let mut clients = Vec::new();
        for endpoint in &context.globals.endpoints {
            let endpoints = std::slice::from_ref(endpoint);
            clients.push(Client::unconnected(&context.globals, endpoints, None)?);
        }
        let request = RevisionAtRequest { time_ms };
        let calls = clients.iter().map(async |client| {
            let sent_ms = now_ms();
            let call = client.call_decoded(journal_methods::REVISION_AT, &request);
            let response: RevisionAtResponse = call.await?;
            // The member read its clock at some moment during the request.
            let own_ms = response.now_ms.min(now_ms()).max(sent_ms);
            let offset_ms = response.now_ms.saturating_sub(own_ms);
            let differs = offset_ms.saturating_abs() > TOLERANCE_MS;
            Ok((response, differs.then_some(offset_ms)))
        });
        let results: Vec<Result<_, Status>> = join_all(calls).await;
        let (responses, offsets): (Vec<_>, Vec<_>) = results.iter().flatten().cloned().unzip();
        if !responses.is_empty() {
            let offset_ms = offsets.into_iter().flatten().next();
            return Ok(Lookup {
                responses,
                offset_ms,
            });
        }
        Err(match results.into_iter().find_map(Result::err) {
            Some(status) if status.code() != Code::Unimplemented => status.into(),
            _ => Failure::error(
                "the server does not record times: it is etcd or a proxy. Use --to-revision",
            ),
        })
    }

    /// The revisions at the moments when the clock showed the time, if there were several.
    fn candidates(&self) -> Option<&[i64]> {
        let lists = self.responses.iter().map(|response| &response.candidates);
        lists.map(Vec::as_slice).find(|list| !list.is_empty())
    }

    /// Members agree on times, but one that has installed a snapshot knows fewer. For times stored under a leader of release 0.2.0,
    /// a member that was lagging reports too low a revision, so the highest one is right.
    fn best(&self) -> Option<&RevisionAtResponse> {
        let known = self
            .responses
            .iter()
            .filter(|response| response.revision > 0);
        known.max_by_key(|response| (response.revision, !response.may_be_stale))
    }

    fn revisions(&self) -> Vec<i64> {
        let best = || Vec::from_iter(self.best().map(|best| best.revision));
        self.candidates().map_or_else(best, <[i64]>::to_vec)
    }
}

fn flags(revisions: &[i64]) -> String {
    let flags = revisions
        .iter()
        .map(|revision| format!("--to-revision={revision}"));
    flags.collect::<Vec<_>>().join(" or ")
}

/// The user may mean the cluster's clock or this host's, so both must select the same revision.
async fn check_both_clocks(
    context: &Context,
    time_ms: i64,
    by_cluster: &Lookup,
) -> Result<(), Failure> {
    let Some(offset_ms) = by_cluster.offset_ms else {
        return Ok(());
    };
    let by_host = Lookup::ask(context, time_ms.saturating_add(offset_ms)).await?;
    let (by_cluster, by_host) = (by_cluster.revisions(), by_host.revisions());
    if by_cluster == by_host {
        return Ok(());
    }
    let choices = [(by_cluster, "the cluster's"), (by_host, "this host's")].into_iter();
    let choices = choices
        .filter(|(revisions, _)| !revisions.is_empty())
        .map(|(revisions, clock)| format!("{} by {clock} clock", flags(&revisions)));
    Err(Failure::error(format!(
        "{} is ambiguous: the cluster's clock is {}s {} this host's. Select {}",
        format_time(time_ms),
        offset_ms.unsigned_abs().saturating_add(500) / 1000,
        if offset_ms > 0 { "ahead of" } else { "behind" },
        choices.collect::<Vec<_>>().join(", or ")
    )))
}

/// The revision at a time, according to all endpoints.
pub(super) async fn revision_at(context: &Context, time_ms: i64) -> Result<i64, Failure> {
    if time_ms > now_ms() {
        return Err(Failure::arguments("--to-time is in the future"));
    }
    let (lookup, time) = (Lookup::ask(context, time_ms).await?, format_time(time_ms));
    if let Some(candidates) = lookup.candidates() {
        return Err(Failure::error(format!(
            "{time} is ambiguous: the cluster's clock was set back, and showed this time more than once. Select {}",
            flags(candidates)
        )));
    }
    check_both_clocks(context, time_ms, &lookup).await?;
    if let Some(best) = lookup.best() {
        if best.may_be_stale {
            print_stderr(
                "Warning: the leader was of an earlier release at that time, so a lagging member may report too low a revision. Check the preview, or list all members in --endpoints",
            );
        }
        return Ok(best.revision);
    }
    let responses = lookup.responses.iter();
    let reason = match responses.map(|response| response.oldest_time_ms).min() {
        Some(oldest_ms) if time_ms < oldest_ms => {
            let oldest = format_time(oldest_ms);
            format!("the members know the revisions only since {oldest}")
        }
        _ => format!(
            "the cluster's clock skipped {time} or has not reached it, or the members were down or lagging then"
        ),
    };
    Err(Failure::error(format!(
        "{reason}: use --to-revision, or {USE_ARCHIVE}"
    )))
}
