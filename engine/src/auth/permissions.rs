//! The effective permissions of users, combined from all their roles, and a cache of them.

use super::ROOT;
use super::rows::{AuthState, load_role, load_user};
use super::spans::{SpanEnd, Spans};
use crate::btree::View;
use crate::command::{Interval, Permission};
use crate::pages::Outcome;
use std::collections::BTreeMap;

/// The cache is cleared when it holds more users than this.
const MAX_CACHED_USERS: usize = 4096;

/// The kind of access to check. Writing includes deleting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessKind {
    Read,
    Write,
}

/// The effective permissions of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    is_root: bool,
    read: Spans,
    write: Spans,
}

impl Permissions {
    /// Computes a user's permissions. Returns `None` if there is no such user.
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
            // A granted role may have no record: the root role can be granted without being created.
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

    /// Whether the user has the root role.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.is_root
    }

    /// Whether the user has this access to every key in the range.
    pub(super) fn allow(&self, access: AccessKind, interval: &Interval<'_>) -> bool {
        self.is_root || self.of(access).cover(interval)
    }

    /// The end of the contiguous permitted range that contains `key`, or `None` if the user lacks this access to `key`.
    pub(super) fn span_end(&self, access: AccessKind, key: &[u8]) -> Option<SpanEnd<'_>> {
        if self.is_root {
            Some(SpanEnd::Everything)
        } else {
            self.of(access).span_end(key)
        }
    }

    fn of(&self, access: AccessKind) -> &Spans {
        match access {
            AccessKind::Read => &self.read,
            AccessKind::Write => &self.write,
        }
    }
}

/// Caches the permissions of users for one auth revision.
#[derive(Debug, Default)]
pub struct PermissionCache {
    revision: u64,
    users: BTreeMap<Vec<u8>, Permissions>,
}

impl PermissionCache {
    /// Returns a user's permissions, or `None` if there is no such user. `state` must be the auth state of `view`.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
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
