//! Commands that not every release reads.

use crate::grpc::{Code, Status};
use crate::reactor;
use crate::sequencer::Gate;
use reeve_engine::members::MemberTable;
use std::time::{Duration, Instant};

/// How often it is looked whether the members have agreed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns when a command of this format may be proposed: every member reads it then. A cluster that has just begun is about to
/// agree on that. `what` says in the refusal what cannot be done yet.
pub(super) async fn wait_for_format(gate: &Gate, format: u64, what: &str) -> Result<(), Status> {
    let until = Instant::now() + gate.settings.patience;
    loop {
        let table = gate
            .read(|reader| MemberTable::load(&reader.view()))
            .await?;
        if table
            .version
            .is_some_and(|version| version.format >= format)
        {
            return Ok(());
        }
        let all_support_it = table.members.values().all(|member| member.format >= format);
        if !all_support_it || Instant::now() >= until {
            let text = format!("etcdserver: {what} once every member runs this release");
            return Err(Status::new(Code::Unavailable, text));
        }
        gate.published.check_serving()?;
        reactor::sleep(POLL_INTERVAL).await;
    }
}
