//! Checks that every revision has a cause.

use crate::ledger::describe;
use crate::model::evaluate;
use crate::{Leases, Ledger, StateAtRequest, Violation};
use reeve_api::etcdserverpb::TxnRequest;
use reeve_api::mvccpb::Event;
use reeve_api::mvccpb::event::EventType;

/// The causes of the revisions that no acknowledged write has created.
#[derive(Debug, Default)]
pub struct Causes {
    /// Revisions of writes that got no definite response.
    pub writes_in_doubt: u64,
    /// Revisions of leases that expired.
    pub expiries: u64,
}

/// Explains each revision that [`check_response`](crate::check_response) has not matched to a write: by a write in doubt, which may
/// take effect at any time after its request, or by the end of a lease. Revisions whose events all satisfy `is_exempt` are skipped.
/// Call it after all clients have finished.
///
/// # Errors
/// If a revision has no cause, or a lease ended too early.
pub fn explain_revisions(
    ledger: &Ledger,
    mut in_doubt: Vec<(StateAtRequest, TxnRequest)>,
    leases: &Leases,
    is_exempt: impl Fn(&Event) -> bool,
) -> Result<Causes, Violation> {
    let mut causes = Causes::default();
    for (revision, recorded) in ledger.since(0) {
        let events = &recorded.events;
        if recorded.is_explained || events.iter().all(&is_exempt) {
            continue;
        }
        let explains = |(before, request): &(StateAtRequest, TxnRequest)| {
            before.revision < revision && evaluate(ledger, revision - 1, request).events == *events
        };
        if let Some(index) = in_doubt.iter().position(explains) {
            causes.writes_in_doubt += 1;
            // Values are unique, so a put can explain only one revision. Deletions can be identical, so it is unknown which was used.
            if events.iter().any(|event| event.r#type() == EventType::Put) {
                in_doubt.remove(index);
            }
        } else if let Some(lease) = ended_lease(ledger, revision, events) {
            causes.expiries += u64::from(leases.check_end(lease, recorded.applied_at)?);
        } else {
            let text = format!("no request could have caused {}", describe(events));
            return Err(Violation::Linearizability(text));
        }
    }
    Ok(causes)
}

/// If a revision deletes exactly the keys of one lease, returns that lease.
fn ended_lease(ledger: &Ledger, revision: i64, events: &[Event]) -> Option<i64> {
    let lease = events.first()?.prev_kv.as_ref()?.lease;
    let is_attached = |event: &Event| {
        let previous = event.prev_kv.as_ref();
        event.r#type() == EventType::Delete && previous.is_some_and(|pair| pair.lease == lease)
    };
    let deletes_all_attached_keys = || {
        ledger
            .leased(revision)
            .iter()
            .all(|pair| pair.lease != lease)
    };
    (lease != 0 && events.iter().all(is_attached) && deletes_all_attached_keys()).then_some(lease)
}
