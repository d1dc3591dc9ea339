//! What a user may do, all roles taken together.

use super::ROOT;
use super::rows::{AuthState, load_role, load_user};
use super::spans::{Reach, Spans};
use crate::btree::View;
use crate::command::{Interval, Permission};
use crate::pages::Outcome;
use std::collections::BTreeMap;

/// So many users are remembered; with more they are worked out anew.
const MAX_CACHED_USERS: usize = 4096;

/// Reading, or writing and deleting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessKind {
    Read,
    Write,
}

/// The rights of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    is_root: bool,
    read: Spans,
    write: Spans,
}

impl Permissions {
    /// Works them out; `None` if there is no such user.
    fn load(view: &impl View, user: &[u8]) -> Outcome<Option<Self>> {
        let Some(user) = load_user(view, user)? else {
            return Ok(None);
        };
        if user.has_role(ROOT) {
            return Ok(Some(Permissions {
                is_root: true,
                ..Permissions::default()
            }));
        }
        let mut granted = Vec::new();
        for role in &user.roles {
            // The root role may be granted before it is made; no other can be.
            if let Some(role) = load_role(view, role)? {
                granted.extend(role.permissions);
            }
        }
        let union = |allows: fn(&Permission<Vec<u8>>) -> bool| {
            let allowed = granted.iter().filter(|permission| allows(permission));
            Spans::union(allowed.map(|grant| Interval::new(&grant.key, &grant.range_end)))
        };
        Ok(Some(Permissions {
            is_root: false,
            read: union(|permission| permission.access.reads()),
            write: union(|permission| permission.access.writes()),
        }))
    }

    /// Whether the user may do everything.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.is_root
    }

    /// Whether the user may do this with every key of the interval.
    pub(super) fn allow(&self, access: AccessKind, interval: &Interval<'_>) -> bool {
        self.is_root || self.of(access).cover(interval)
    }

    /// How far the right reaches from a key on without a gap; `None` if the user lacks it for the key.
    pub(super) fn reach(&self, access: AccessKind, key: &[u8]) -> Option<Reach<'_>> {
        if self.is_root {
            Some(Reach::Everything)
        } else {
            self.of(access).reach(key)
        }
    }

    fn of(&self, access: AccessKind) -> &Spans {
        match access {
            AccessKind::Read => &self.read,
            AccessKind::Write => &self.write,
        }
    }
}

/// Remembers the rights of users as of one revision.
#[derive(Debug, Default)]
pub struct PermissionCache {
    revision: u64,
    users: BTreeMap<Vec<u8>, Permissions>,
}

impl PermissionCache {
    /// The rights of a user, in a view whose state is this; `None` if there is no such user.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn of(
        &mut self,
        view: &impl View,
        state: &AuthState,
        user: &[u8],
    ) -> Outcome<Option<&Permissions>> {
        if self.revision != state.revision || self.users.len() > MAX_CACHED_USERS {
            self.users.clear();
            self.revision = state.revision;
        }
        if !self.users.contains_key(user) {
            let Some(permissions) = Permissions::load(view, user)? else {
                return Ok(None);
            };
            self.users.insert(user.to_vec(), permissions);
        }
        Ok(self.users.get(user))
    }
}
