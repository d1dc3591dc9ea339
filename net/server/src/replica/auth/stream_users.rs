//! The users that have open streams on a reactor. After an auth change, each user's rights are loaded once, and only the streams of
//! the users whose rights differ are authorized again.

use super::credentials::PasswordId;
use crate::runtime::reactor::{Signal, Waiters};
use reeve_engine::auth::{AuthState, PermissionCache, Permissions, load_user};
use reeve_engine::btree::View;
use reeve_engine::pages::Outcome;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// Everything that decides whether a user's streams may go on.
#[derive(Debug, Default, PartialEq, Eq)]
enum Rights {
    /// The caller is anonymous, or the user does not exist.
    #[default]
    None,
    /// Authentication is disabled.
    Unrestricted,
    User(PasswordId, Permissions),
}

/// A user with open streams. Anonymous streams share the user with the empty name.
#[derive(Debug, Default)]
pub(crate) struct StreamUser {
    name: Vec<u8>,
    /// The auth state from which `rights` were loaded.
    state: Cell<Option<AuthState>>,
    rights: RefCell<Rights>,
    version: Cell<u64>,
    waiters: Waiters,
}

impl StreamUser {
    pub(super) fn name(&self) -> &[u8] {
        &self.name
    }

    /// How often the user's rights have changed.
    pub(crate) fn version(&self) -> u64 {
        self.version.get()
    }

    /// Waits until the rights are newer than `version`, and returns their version.
    pub(crate) async fn changed_since(&self, version: u64) -> u64 {
        while self.version() == version {
            self.waiters.wait().await;
        }
        self.version()
    }

    /// Loads the rights from `view`, which must be the newest one, and returns its auth state.
    pub(super) fn refresh(
        &self,
        view: &impl View,
        cache: &mut PermissionCache,
    ) -> Outcome<AuthState> {
        let state = AuthState::load(view)?;
        if self.state.get() == Some(state) {
            return Ok(state);
        }

        let rights = if !state.enabled {
            Rights::Unrestricted
        } else if let Some(record) = load_user(view, &self.name)?
            && let Some(permissions) = cache.of(view, &state, &self.name)?
        {
            Rights::User(PasswordId::of(&record), permissions.clone())
        } else {
            Rights::None
        };

        self.state.set(Some(state));
        if *self.rights.borrow() != rights {
            self.rights.replace(rights);
            self.version.set(self.version() + 1);
            self.waiters.wake_all();
        }
        Ok(state)
    }
}

/// The identity with which a stream was opened.
#[derive(Debug)]
pub(crate) struct StreamCaller {
    pub(crate) user: Rc<StreamUser>,
    /// The password behind the stream's token. A certificate does not depend on the password.
    pub(super) password: Option<PasswordId>,
}

impl StreamCaller {
    /// Whether the password has changed or the user was deleted. Authentication must be enabled.
    pub(super) fn has_lost_password(&self) -> bool {
        let rights = self.user.rights.borrow();
        let is_current = |own| matches!(&*rights, Rights::User(current, _) if *current == own);
        !self.password.is_none_or(is_current)
    }

    /// Whether the caller still is an existing user, so that a grant can restore its access.
    pub(crate) fn is_valid_user(&self) -> bool {
        match &*self.user.rights.borrow() {
            Rights::None => false,
            Rights::Unrestricted => true,
            Rights::User(..) => !self.has_lost_password(),
        }
    }
}

/// All users with open streams.
#[derive(Debug, Default)]
pub(crate) struct StreamUsers {
    by_name: RefCell<BTreeMap<Vec<u8>, Weak<StreamUser>>>,
    /// Raised when their rights need to be loaded again.
    pub(crate) outdated: Signal,
}

impl StreamUsers {
    pub(super) fn get(&self, name: Vec<u8>) -> Rc<StreamUser> {
        let mut by_name = self.by_name.borrow_mut();
        if let Some(user) = by_name.get(&name).and_then(Weak::upgrade) {
            return user;
        }

        if by_name.len().is_power_of_two() {
            by_name.retain(|_, user| user.strong_count() > 0);
        }
        let user = Rc::new(StreamUser {
            name: name.clone(),
            ..StreamUser::default()
        });
        by_name.insert(name, Rc::downgrade(&user));
        user
    }

    pub(crate) fn all(&self) -> Vec<Rc<StreamUser>> {
        let by_name = self.by_name.borrow();
        by_name.values().filter_map(Weak::upgrade).collect()
    }
}
