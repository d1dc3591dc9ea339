//! Holds back commands in a newer format until every member supports that format.

use crate::protocols::grpc::{Code, Status};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor;
use reeve_engine::members::MemberTable;
use std::time::{Duration, Instant};

/// How often to check the committed cluster version.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until the cluster version allows commands of this format. A new cluster needs a moment to commit its version. Fails
/// immediately if a member does not support the format; `feature` names the feature in the error.
pub(super) async fn wait_for_format(
    handle: &SequencerHandle,
    format: u64,
    feature: &str,
) -> Result<(), Status> {
    let deadline = Instant::now() + handle.settings.timeout;
    loop {
        let table = handle
            .read(|reader| MemberTable::load(&reader.view()))
            .await?;
        if table
            .version
            .is_some_and(|version| version.format >= format)
        {
            return Ok(());
        }
        let all_support_it = table.members.values().all(|member| member.format >= format);
        if !all_support_it || Instant::now() >= deadline {
            let text = format!("etcdserver: {feature} once every member runs this release");
            return Err(Status::new(Code::Unavailable, text));
        }
        handle.published.check_serving()?;
        reactor::sleep(POLL_INTERVAL).await;
    }
}
