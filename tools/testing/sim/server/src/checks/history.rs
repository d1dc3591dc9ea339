//! What the clients have requested and observed. It adds permissions to the shared checks, and reports their results.

use super::permissions::{Permissions, RequiredPermission, User, needs_of};
use crate::report::{self, fail};
use crate::scheduler::{SECOND, now};
use reeve_api::etcdserverpb::{TxnRequest, TxnResponse};
use reeve_api::mvccpb::Event;
use reeve_sim_checks::{Leases, Ledger, StateAtRequest, is_read_only, is_serializable};
use std::cell::RefCell;
use std::rc::Rc;

/// The prefix of the keys that the Lock service creates. The Lock check covers them instead of the model.
const LOCKS: &[u8] = b"d/";

/// The circumstances in which a request was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Invocation {
    pub(crate) user: User,
    pub(crate) time: u64,
    pub(crate) state: StateAtRequest,
}

/// What the clients have requested and observed.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) ledger: Rc<RefCell<Ledger>>,
    pub(crate) permissions: Permissions,
    pub(crate) leases: Leases,
    /// The highest revision that may have been compacted, and the highest whose compaction has been acknowledged.
    pub(crate) compaction_requested: i64,
    pub(crate) compaction_acknowledged: i64,
    /// The highest revision of the clusters that a recovery with a jump has replaced.
    pub(crate) issued_before_recovery: i64,
    /// The writes that got no definite response. Each may take effect at any later time.
    in_doubt: Vec<(Invocation, TxnRequest)>,
}

impl History {
    pub(crate) fn invoke(&self, user: User) -> Invocation {
        Invocation {
            user,
            time: now(),
            state: StateAtRequest {
                revision: self.ledger.borrow().revision(),
                compacted: self.compaction_acknowledged,
            },
        }
    }

    /// Checks that the user may have held the permissions in `needs` at some time from `since` on.
    pub(crate) fn check_permissions(
        &self,
        user: User,
        needs: &[RequiredPermission],
        since: u64,
        what: &str,
    ) {
        if let Some((zone, permission)) = self.permissions.first_missing(user, needs, since) {
            let zone = char::from(zone);
            fail!(
                Permission,
                "{what} succeeded for {user:?} without permission {permission} on zone {zone}"
            );
        }
    }

    /// Records a request whose outcome is unknown.
    pub(crate) fn record_in_doubt(&mut self, invocation: Invocation, request: TxnRequest) {
        if !is_read_only(&request) {
            report::count("writes in doubt");
            self.in_doubt.push((invocation, request));
        }
    }

    /// Checks a successful response.
    pub(crate) fn check_response(
        &self,
        invocation: Invocation,
        request: &TxnRequest,
        response: TxnResponse,
    ) {
        report::count("KV responses checked");
        let revision = response.header.map_or(0, |header| header.revision);
        let issued = self.issued_before_recovery;
        if revision <= issued {
            return fail!(
                Recovery,
                "a response has revision {revision}, but those up to {issued} were issued before the recovery"
            );
        }

        let mut since = invocation.time;
        if is_serializable(request) {
            // A serializable read is authorized against the same, possibly old, state that it reads.
            since = since.min(self.ledger.borrow().before(revision));
        }
        self.check_permissions(invocation.user, &needs_of(request), since, "a KV request");
        let ledger = &mut self.ledger.borrow_mut();
        report::unless_violated(reeve_sim_checks::check_response(
            ledger,
            invocation.state,
            request,
            response,
        ));
    }

    /// Prepares for a cluster that starts with the state at `revision`, and must jump past all revisions so far.
    pub(crate) fn expect_jump_from(&mut self, revision: i64) {
        let ledger = &mut *self.ledger.borrow_mut();
        self.issued_before_recovery = self.issued_before_recovery.max(ledger.revision());
        ledger.truncate(revision);
        ledger.allow_jump();
    }

    /// Records a successful grant or renewal whose request was sent at `sent_at`.
    pub(crate) fn record_renewal(&mut self, lease: i64, sent_at: u64, ttl: i64) {
        // A member's clock may be up to one percent fast.
        self.leases
            .promise(lease, sent_at + ttl.unsigned_abs() * SECOND / 100 * 99);
    }

    /// Checks the observation that a lease has ended.
    pub(crate) fn check_lease_end(&self, lease: i64) {
        if report::unless_violated(self.leases.check_end(lease, now())) == Some(true) {
            report::count("lease expiries checked");
        }
    }

    /// Checks that each revision without an acknowledged write comes from a permitted write in doubt, a lock or the end of a lease.
    /// Call it after all clients have finished.
    pub(crate) fn explain_revisions(&mut self) {
        let is_permitted = |(invocation, request): &(Invocation, TxnRequest)| {
            let (user, needs) = (invocation.user, needs_of(request));
            self.permissions
                .first_missing(user, &needs, invocation.time)
                .is_none()
        };
        let permitted = self.in_doubt.drain(..).filter(is_permitted);
        let in_doubt = permitted
            .map(|(invocation, request)| (invocation.state, request))
            .collect();
        let is_lock = |event: &Event| event.kv.iter().all(|pair| pair.key.starts_with(LOCKS));
        let ledger = self.ledger.borrow();
        let causes = reeve_sim_checks::explain_revisions(&ledger, in_doubt, &self.leases, is_lock);
        if let Some(causes) = report::unless_violated(causes) {
            report::count_many("writes in doubt that were applied", causes.writes_in_doubt);
            report::count_many("lease expiries checked", causes.expiries);
        }
    }
}
