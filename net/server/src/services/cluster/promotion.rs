//! Forwards a learner's promotion over HTTP to the leader, which is the only member that knows the learner's progress.

use crate::config::Url;
use crate::protocols::grpc::{Code, Status};
use crate::replica::peer::http::{PeerClient, PeerRefusal, PeerResponse};
use crate::runtime::log::RepeatedLines;
use crate::runtime::reactor;
use crate::services::errors;
use reeve_node::MemberRecord;

/// The HTTP statuses of a failed promotion.
const NOT_FOUND: u16 = 404;
const TIMED_OUT: u16 = 408;
const FAILED: u16 = 412;
const INTERNAL: u16 = 500;

/// The HTTP error for a failed promotion. The texts match etcd's where it has one.
pub(crate) fn refusal(status: &Status) -> PeerRefusal {
    let (code, text) = if *status == errors::member_not_found() {
        (NOT_FOUND, "membership: ID not found".to_owned())
    } else if *status == errors::member_not_learner() {
        (
            FAILED,
            "membership: can only promote a learner member".to_owned(),
        )
    } else if *status == errors::timed_out() {
        (TIMED_OUT, status.message.clone().into_owned())
    } else if pass_through_errors().contains(status) {
        (FAILED, status.message.clone().into_owned())
    } else {
        (INTERNAL, status.message.clone().into_owned())
    };
    PeerRefusal { status: code, text }
}

/// The leader's errors that are passed on to the client unchanged.
fn pass_through_errors() -> [Status; 3] {
    [
        errors::learner_not_ready(),
        errors::not_enough_started(),
        errors::too_many_requests(),
    ]
}

/// What the leader did with a forwarded promotion.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Forwarded {
    /// The leader promoted the learner.
    Promoted,
    /// The leader only checked that the learner may be promoted.
    Ready,
}

/// Forwards a promotion to the leader. Returns `None` if the outcome is unknown; the caller should then retry, since the leader may
/// have changed. `warnings` deduplicates the log lines of this promotion.
pub(super) async fn promote_at(
    client: PeerClient,
    leader: &MemberRecord,
    path: &str,
    warnings: &RepeatedLines,
) -> Option<Result<Forwarded, Status>> {
    let urls = leader
        .peer_urls
        .iter()
        .filter_map(|url| Url::parse(url).ok());
    for url in urls {
        let client = client.clone();
        let path = path.to_owned();
        let request_task =
            reactor::spawn_blocking(move || client.request("POST", &url, &path, &[], ""));
        match request_task.await {
            Ok(response) => {
                if let Some(outcome) = parse_promotion_response(&response) {
                    return Some(outcome);
                }
            }
            Err(error) => {
                let error = error.to_string();
                if warnings.should_log(error.clone()).is_some() {
                    crate::warn!(
                        "failed to forward the promotion of a member to the leader",
                        "leader" => format!("{:x}", leader.id),
                        "error" => error,
                    );
                }
            }
        }
    }
    None
}

/// Interprets the leader's response. Returns `None` for errors that are worth retrying, such as lost leadership.
fn parse_promotion_response(response: &PeerResponse) -> Option<Result<Forwarded, Status>> {
    let text = String::from_utf8_lossy(&response.body);
    let text = text.trim_end();
    match response.status {
        200 => Some(Ok(Forwarded::Promoted)),
        202 => Some(Ok(Forwarded::Ready)),
        NOT_FOUND => Some(Err(errors::member_not_found())),
        TIMED_OUT => Some(Err(errors::timed_out())),
        FAILED if text.ends_with("can only promote a learner member") => {
            Some(Err(errors::member_not_learner()))
        }
        FAILED => {
            let known = pass_through_errors()
                .into_iter()
                .find(|status| status.message == text);
            let unknown = || {
                Status::new(
                    Code::Unknown,
                    format!("member promote: unknown error({text})"),
                )
            };
            Some(Err(known.unwrap_or_else(unknown)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leaders_errors_survive_forwarding() {
        let statuses = [
            errors::member_not_found(),
            errors::member_not_learner(),
            errors::learner_not_ready(),
            errors::not_enough_started(),
            errors::timed_out(),
        ];
        for status in statuses {
            let PeerRefusal { status: code, text } = refusal(&status);
            let response = PeerResponse::new(code, format!("{text}\n").into_bytes());
            assert_eq!(parse_promotion_response(&response), Some(Err(status)));
        }
        let lost_leadership = refusal(&errors::not_leader());
        assert_eq!(
            parse_promotion_response(&PeerResponse::new(lost_leadership.status, Vec::new())),
            None
        );
    }
}
