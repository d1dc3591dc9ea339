//! Permission checks: the permissions that a request requires, and whether its caller has them.

use super::Caller;
use super::permissions::{AccessKind, PermissionCache};
use super::rows::AuthState;
use super::spans::SpanEnd;
use crate::btree::{TreeId, View};
use crate::command::{AuthCommand, Body, DeleteRange, Interval, LeaseRevoke, Operation, Put, Txn};
use crate::lease::{lease_key, lease_row_key};
use crate::pages::Outcome;
use crate::rows::{AuthRefusal, Budget, Step};
use std::collections::BTreeSet;

/// One permission that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// The root role.
    Root,
    /// Read permission on these keys.
    Read(Interval<'a>),
    /// Write permission on these keys, which includes deleting them.
    Write(Interval<'a>),
    /// Read permission on the keys attached to this lease.
    ReadLease(i64),
    /// Write permission on the keys attached to this lease, because revoking it deletes them.
    WriteLease(i64),
    /// Credentials of exactly the current auth revision. This shows that a password check made at that revision is still valid.
    Current,
}

impl<'a> Need<'a> {
    /// The permissions that a command requires when it is applied. Every new kind of command must be listed here.
    #[must_use]
    pub fn of(body: &'a Body<'a>) -> Vec<Self> {
        let mut needs = Requirements::default();
        match body {
            Body::Put(put) => needs.put(put),
            Body::DeleteRange(delete) => needs.delete_range(delete),
            Body::Txn(txn) => needs.txn(txn),
            Body::LeaseRevoke(LeaseRevoke {
                id,
                expired_in_term: 0,
            }) => needs.write_lease(*id),
            // A user who is logging in has no permissions yet. The password was checked before the command was proposed.
            Body::Auth(AuthCommand::Authenticate { .. }) => needs.all.push(Need::Current),
            Body::Auth(_) | Body::Settings(_) => needs.all.push(Need::Root),
            // Members propose these commands themselves. Those that a client can request are authorized before they are proposed.
            Body::LeaseRevoke(_)
            | Body::LeaseGrant(_)
            | Body::Compact(_)
            | Body::MemberAttributes(_)
            | Body::Quota(_)
            | Body::ClusterVersion(_)
            | Body::LeaseCheckpoints(_)
            | Body::Downgrade(_)
            | Body::Alarm(_) => {}
        }
        needs.all
    }

    /// The permissions that a transaction requires, for both branches and all nested transactions.
    #[must_use]
    pub fn of_txn(txn: &'a Txn<'a>) -> Vec<Self> {
        let mut needs = Requirements::default();
        needs.txn(txn);
        needs.all
    }
}

#[derive(Default)]
struct Requirements<'a> {
    all: Vec<Need<'a>>,
    /// The leases already in `all`. Many puts of one transaction may use the same lease.
    leases: BTreeSet<i64>,
}

impl<'a> Requirements<'a> {
    fn put(&mut self, put: &Put<'a>) {
        let key = Interval::Key(put.key);
        self.all.push(Need::Write(key));
        if put.lease != 0 {
            // As in etcd, attaching a key requires write permission on the lease's other keys. Otherwise a caller could prevent
            // other users from revoking the lease.
            self.write_lease(put.lease);
        }
        if put.prev_kv {
            self.all.push(Need::Read(key));
        }
    }

    fn delete_range(&mut self, delete: &DeleteRange<'a>) {
        let interval = Interval::new(delete.key, delete.range_end);
        self.all.push(Need::Write(interval));
        if delete.prev_kv {
            self.all.push(Need::Read(interval));
        }
    }

    fn txn(&mut self, txn: &Txn<'a>) {
        for compare in &txn.compares {
            let interval = Interval::new(compare.key, compare.range_end);
            self.all.push(Need::Read(interval));
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                Operation::Range(range) => self.all.push(Need::Read(range.interval())),
                Operation::Put(put) => self.put(put),
                Operation::DeleteRange(delete) => self.delete_range(delete),
                Operation::Txn(nested) => self.txn(nested),
                Operation::Unset => {}
            }
        }
    }

    fn write_lease(&mut self, id: i64) {
        if self.leases.insert(id) {
            self.all.push(Need::WriteLease(id));
        }
    }
}

/// Checks that a caller has the permissions that a request requires. The check runs in slices (bounded steps).
#[derive(Debug, Default)]
pub struct PermissionCheck {
    /// The number of requirements that have passed.
    passed_count: usize,
    /// Where the scan of a lease's keys resumes. Empty before it starts.
    resume: Vec<u8>,
}

impl PermissionCheck {
    /// Runs one slice: as much of the work as `budget` allows. All slices must get the same `needs`, but may use newer views.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step(
        &mut self,
        view: &impl View,
        permission_cache: &mut PermissionCache,
        state: &AuthState,
        caller: &Caller<'_>,
        needs: &[Need<'_>],
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let mut authorizer = Authorizer {
            view,
            permission_cache,
            state,
            caller,
        };
        while let Some(need) = needs.get(self.passed_count) {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            let result = match need {
                Need::Root => authorizer.is_root()?,
                Need::Current if caller.revision == state.revision => Ok(()),
                Need::Current => Err(AuthRefusal::OldRevision),
                Need::Read(interval) => authorizer.check_range(AccessKind::Read, interval)?,
                Need::Write(interval) => authorizer.check_range(AccessKind::Write, interval)?,
                Need::ReadLease(id) | Need::WriteLease(id) => {
                    let access = match need {
                        Need::ReadLease(_) => AccessKind::Read,
                        _ => AccessKind::Write,
                    };
                    match authorizer.next_of_lease(access, *id, &mut self.resume)? {
                        Ok(true) => Ok(()),
                        Ok(false) => continue,
                        Err(refusal) => Err(refusal),
                    }
                }
            };
            if let Err(refusal) = result {
                return Ok(Step::Refused(refusal.into()));
            }
            self.passed_count += 1;
            self.resume.clear();
        }
        Ok(Step::Done(()))
    }
}

/// Authorizes one caller against one view.
struct Authorizer<'a, V> {
    view: &'a V,
    permission_cache: &'a mut PermissionCache,
    state: &'a AuthState,
    caller: &'a Caller<'a>,
}

type AuthOutcome<T> = Outcome<Result<T, AuthRefusal>>;

impl<V: View> Authorizer<'_, V> {
    /// As in etcd, credentials of an old auth revision are accepted here. Only the user's current roles matter.
    fn is_root(&mut self) -> AuthOutcome<()> {
        if self.caller.user.is_empty() {
            return Ok(Err(AuthRefusal::UserEmpty));
        }
        let permissions = self
            .permission_cache
            .of(self.view, self.state, self.caller.user)?;
        Ok(match permissions {
            None => Err(AuthRefusal::UserNotFound),
            Some(permissions) if permissions.is_root() => Ok(()),
            Some(_) => Err(AuthRefusal::Denied),
        })
    }

    fn check_credentials(&self) -> Result<(), AuthRefusal> {
        match self.caller.revision {
            0 => Err(AuthRefusal::UserEmpty),
            revision if revision < self.state.revision => Err(AuthRefusal::OldRevision),
            _ => Ok(()),
        }
    }

    fn check_range(&mut self, access: AccessKind, interval: &Interval<'_>) -> AuthOutcome<()> {
        if let Err(refusal) = self.check_credentials() {
            return Ok(Err(refusal));
        }
        let permissions = self
            .permission_cache
            .of(self.view, self.state, self.caller.user)?;
        let is_allowed = permissions.is_some_and(|granted| granted.allow(access, interval));
        Ok(is_allowed.then_some(()).ok_or(AuthRefusal::Denied))
    }

    /// Checks the caller's permission on the next unchecked key of a lease. Returns true if no key is left to check. All following
    /// keys in the same permitted range are skipped, so a lease with a million keys usually costs no more than one with a few.
    fn next_of_lease(
        &mut self,
        access: AccessKind,
        id: i64,
        resume: &mut Vec<u8>,
    ) -> AuthOutcome<bool> {
        if !self.caller.user.is_empty() && self.is_root()?.is_ok() {
            return Ok(Ok(true));
        }
        let prefix = lease_row_key(id);
        if resume.is_empty() {
            resume.extend_from_slice(&prefix);
        }
        let mut cursor = self.view.cursor(TreeId::LeaseKeys);
        let Some(entry) = cursor.seek(resume)? else {
            return Ok(Ok(true));
        };
        let row = entry.key()?;
        let Some(key) = row.strip_prefix(&prefix[..]) else {
            return Ok(Ok(true));
        };
        if let Err(refusal) = self.check_credentials() {
            return Ok(Err(refusal));
        }
        let permissions = self
            .permission_cache
            .of(self.view, self.state, self.caller.user)?;
        Ok(
            match permissions.and_then(|granted| granted.span_end(access, key)) {
                None => Err(AuthRefusal::Denied),
                Some(SpanEnd::Everything) => Ok(true),
                Some(SpanEnd::UpTo(end)) => {
                    lease_key(id, end, resume);
                    Ok(false)
                }
            },
        )
    }
}
