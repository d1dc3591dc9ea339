//! The Downgrade RPC. It records the target version, and snapshots are then written in a format that this etcd version can restore.
//! Reeve's own files do not change.

use super::command_format::wait_for_format;
use super::errors;
use super::require_leader::check_leader;
use crate::config::CLUSTER_VERSION;
use crate::protocols::grpc::{Code, RequestContext, Status};
use crate::replica::auth::Proposer;
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::Priority;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::downgrade_request::DowngradeAction;
use reeve_engine::apply::Applied;
use reeve_engine::command::{Body, DOWNGRADE_FORMAT, Downgrade};
use reeve_engine::members::load_downgrade;
use reeve_engine::mvcc::State;
use std::rc::Rc;

/// The major and minor number of a cluster version.
type MinorVersion = (i64, i64);

/// Validates, enables or cancels a downgrade.
pub(super) async fn downgrade(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::DowngradeRequest,
) -> Result<pb::DowngradeResponse, Status> {
    check_leader(&handle, &context)?;
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => {
            validate_target(&handle, &request.version).await?;
        }
        Ok(DowngradeAction::Enable) => {
            let (major, minor) = validate_target(&handle, &request.version).await?;
            set_target(&handle, &context, &format!("{major}.{minor}.0")).await?;
        }
        // As in etcd, cancelling without a downgrade in progress is not an error.
        Ok(DowngradeAction::Cancel) => {
            handle.linearizable().await?;
            if target(&handle).await?.is_some() {
                set_target(&handle, &context, "").await?;
            }
        }
        Err(_) => return Err(Status::new(Code::Unknown, "etcdserver: unknown method")),
    }
    let state = handle.read(|reader| State::load(&reader.view())).await?;
    let (major, minor) = own_version();
    Ok(pb::DowngradeResponse {
        header: Some(handle.header(state.revision)),
        version: format!("{major}.{minor}"),
    })
}

/// The target version of the downgrade in progress, if there is one.
pub(super) async fn target(handle: &SequencerHandle) -> Result<Option<String>, Failure> {
    handle.read(|reader| load_downgrade(&reader.view())).await
}

/// Parses the requested version and checks that the cluster can be downgraded to it now.
async fn validate_target(handle: &SequencerHandle, version: &str) -> Result<MinorVersion, Status> {
    let wanted = parse_version(version).ok_or_else(errors::downgrade_format)?;
    if !handle.published.is_version_settled() {
        return Err(errors::cluster_version_unknown());
    }
    handle.linearizable().await?;
    let (major, minor) = own_version();
    if wanted != (major, minor - 1) {
        return Err(errors::downgrade_target());
    }
    match target(handle).await? {
        Some(_) => Err(errors::downgrade_in_process()),
        None => Ok(wanted),
    }
}

async fn set_target(
    handle: &SequencerHandle,
    context: &RequestContext,
    target: &str,
) -> Result<(), Status> {
    let feature = "a downgrade can be enabled";
    wait_for_format(handle, DOWNGRADE_FORMAT, feature).await?;
    let body = Body::Downgrade(Downgrade {
        target: target.as_bytes(),
    });
    let proposer = Proposer::Client(context);
    match handle.propose(proposer, &body, Priority::System).await? {
        Applied::Downgrade(_) => Ok(()),
        other => unreachable!("unexpected result of a downgrade command: {other:?}"),
    }
}

fn own_version() -> MinorVersion {
    parse_version(CLUSTER_VERSION).unwrap_or_default()
}

/// Parses a version such as `3.6` or `3.6.1`, with optional pre-release and build suffixes.
fn parse_version(version: &str) -> Option<MinorVersion> {
    parse_semver(version).or_else(|| parse_semver(&format!("{version}.0")))
}

fn parse_semver(version: &str) -> Option<MinorVersion> {
    let is_name = |name: &str| {
        let is_part = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
        name.chars().all(is_part)
    };
    let (version, build) = version.split_once('+').unwrap_or((version, ""));
    let (version, stage) = version.split_once('-').unwrap_or((version, ""));
    if !is_name(build) || !is_name(stage) {
        return None;
    }
    let number = |text: &str| {
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i64>().ok().filter(|_| is_number)
    };
    let numbers: Option<Vec<i64>> = version.split('.').map(number).collect();
    match numbers?[..] {
        [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_etcd_reads_them() {
        for (text, expected) in [
            ("3.6", Some((3, 6))),
            ("3.6.0", Some((3, 6))),
            ("3.6.12", Some((3, 6))),
            ("3.6.1-rc.0+build", Some((3, 6))),
            ("03.06.0", Some((3, 6))),
            ("", None),
            ("3", None),
            ("3.", None),
            ("3.6.0.1", None),
            ("v3.6.0", None),
            ("3.6.x", None),
            ("3.+6", None),
            ("3.6.0-rc_1", None),
            ("3.99999999999999999999", None),
        ] {
            assert_eq!(parse_version(text), expected, "{text:?}");
        }
    }
}
