//! Applies the commands that change users, roles and permissions.
//!
//! A step may stop because a page is not in memory, and is then retried from the start. The user or role record that the command
//! validates against is therefore written last, and all earlier writes are idempotent.

use super::records::{RoleRecord, UserRecord};
use super::rows::{AuthState, ROLE, USER, load_role, load_user, row_key, user_of};
use super::{ROOT, TokenChange};
use crate::btree::TreeId;
use crate::command::{AuthCommand, Interval, Permission, Secret};
use crate::pages::Outcome;
use crate::rows::{AuthRefusal, Budget, Step, Writer};

/// The maximum size of a user or role record. It is bounded because permission checks for any number of clients may read it.
const RECORD_BYTES: usize = 8 << 20;

/// The result of an auth change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AppliedChange {
    /// The new auth state.
    pub(crate) state: AuthState,
    /// The key and contents of the last row written or removed, for the state digest.
    pub(crate) row: Option<(Vec<u8>, Vec<u8>)>,
}

impl AppliedChange {
    /// The command's effect on tokens. `index` is the Raft index of its entry, which makes each token unique.
    pub(crate) fn tokens(&self, command: &AuthCommand<'_>, index: u64) -> Option<TokenChange> {
        match *command {
            AuthCommand::Authenticate { user, token } => Some(TokenChange::Issued {
                user: user.to_vec(),
                token: Secret(format!("{}.{index}", String::from_utf8_lossy(token.0))),
            }),
            AuthCommand::UserDelete { user } | AuthCommand::UserChangePassword { user, .. } => {
                Some(TokenChange::RevokedOf(user.to_vec()))
            }
            AuthCommand::Disable => Some(TokenChange::AllRevoked),
            AuthCommand::Enable
            | AuthCommand::UserAdd { .. }
            | AuthCommand::UserGrantRole { .. }
            | AuthCommand::UserRevokeRole { .. }
            | AuthCommand::RoleAdd { .. }
            | AuthCommand::RoleDelete { .. }
            | AuthCommand::RoleGrantPermission { .. }
            | AuthCommand::RoleRevokePermission { .. } => None,
        }
    }
}

/// The progress of an auth command, kept between slices (bounded steps).
#[derive(Debug, Default)]
pub(crate) struct AuthChange {
    /// The key at which the scan of users resumes.
    resume: Vec<u8>,
}

type ChangeOutcome = Outcome<Step<AppliedChange>>;

/// The context in which an auth change is applied.
struct Changer<'a, W> {
    store: &'a mut W,
    state: AuthState,
}

impl AuthChange {
    /// Runs one slice: as much of the work as `budget` allows.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub(crate) fn step<W: Writer>(
        &mut self,
        store: &mut W,
        state: AuthState,
        command: &AuthCommand<'_>,
        budget: &mut Budget,
    ) -> ChangeOutcome {
        let mut changer = Changer { store, state };
        match *command {
            AuthCommand::Enable => changer.enable(),
            AuthCommand::Disable => changer.disable(),
            AuthCommand::Authenticate { user, .. } => changer.authenticate(user),
            AuthCommand::UserAdd {
                user,
                password,
                no_password,
            } => changer.add_user(user, password, no_password),
            AuthCommand::UserDelete { user } => changer.delete_user(user),
            AuthCommand::UserChangePassword { user, password } => {
                changer.change_password(user, password)
            }
            AuthCommand::UserGrantRole { user, role } => changer.grant_role(user, role),
            AuthCommand::UserRevokeRole { user, role } => changer.revoke_role(user, role),
            AuthCommand::RoleAdd { role } => changer.add_role(role),
            AuthCommand::RoleDelete { role } => changer.delete_role(role, &mut self.resume, budget),
            AuthCommand::RoleGrantPermission { role, permission } => {
                changer.grant_permission(role, &permission)
            }
            AuthCommand::RoleRevokePermission {
                role,
                key,
                range_end,
            } => changer.revoke_permission(role, key, range_end),
        }
    }
}

fn refused(refusal: AuthRefusal) -> ChangeOutcome {
    Ok(Step::Refused(refusal.into()))
}

impl<W: Writer> Changer<'_, W> {
    fn unchanged(&self) -> ChangeOutcome {
        Ok(Step::Done(AppliedChange {
            state: self.state,
            row: None,
        }))
    }

    fn changed(state: AuthState, key: Vec<u8>, row: Vec<u8>) -> ChangeOutcome {
        Ok(Step::Done(AppliedChange {
            state,
            row: Some((key, row)),
        }))
    }

    /// The state after a change of users or roles.
    fn next_state(&self) -> AuthState {
        AuthState {
            revision: self.state.revision + 1,
            ..self.state
        }
    }

    fn enable(&mut self) -> ChangeOutcome {
        if self.state.enabled {
            return self.unchanged();
        }
        let Some(root) = load_user(self.store, ROOT)? else {
            return refused(AuthRefusal::NoRootUser);
        };
        if !root.has_role(ROOT) {
            return refused(AuthRefusal::NoRootRole);
        }
        self.set_state(AuthState {
            enabled: true,
            ..self.state
        })
    }

    fn disable(&mut self) -> ChangeOutcome {
        if !self.state.enabled {
            return self.unchanged();
        }
        self.set_state(AuthState {
            enabled: false,
            ..self.next_state()
        })
    }

    fn set_state(&mut self, state: AuthState) -> ChangeOutcome {
        state.save(self.store)?;
        Self::changed(state, Vec::new(), state.to_bytes().to_vec())
    }

    fn authenticate(&mut self, user: &[u8]) -> ChangeOutcome {
        if !self.state.enabled {
            return refused(AuthRefusal::NotEnabled);
        }
        match load_user(self.store, user)? {
            Some(record) if !record.no_password => self.unchanged(),
            _ => refused(AuthRefusal::Failed),
        }
    }

    fn save_user(&mut self, name: &[u8], record: &UserRecord) -> ChangeOutcome {
        self.save(row_key(USER, name), record.to_bytes())
    }

    fn save_role(&mut self, name: &[u8], record: &RoleRecord) -> ChangeOutcome {
        self.save(row_key(ROLE, name), record.to_bytes())
    }

    /// Writes the new auth state, then the changed record.
    fn save(&mut self, key: Vec<u8>, row: Vec<u8>) -> ChangeOutcome {
        if row.len() + key.len() > RECORD_BYTES {
            return refused(AuthRefusal::TooLarge);
        }
        let state = self.next_state();
        state.save(self.store)?;
        self.store
            .insert(TreeId::Auth, &key, &[], Some(&row), true)?;
        Self::changed(state, key, row)
    }

    fn remove(&mut self, key: Vec<u8>) -> ChangeOutcome {
        let state = self.next_state();
        state.save(self.store)?;
        self.store.remove(TreeId::Auth, &key)?;
        Self::changed(state, key, Vec::new())
    }

    fn add_user(
        &mut self,
        name: &[u8],
        password: Secret<&[u8]>,
        no_password: bool,
    ) -> ChangeOutcome {
        if name.is_empty() {
            return refused(AuthRefusal::UserEmpty);
        }
        if load_user(self.store, name)?.is_some() {
            return refused(AuthRefusal::UserExists);
        }
        let record = UserRecord {
            password: Secret(password.0.to_vec()),
            no_password,
            roles: Vec::new(),
        };
        self.save_user(name, &record)
    }

    fn delete_user(&mut self, name: &[u8]) -> ChangeOutcome {
        if self.state.enabled && name == ROOT {
            return refused(AuthRefusal::InvalidManagement);
        }
        if load_user(self.store, name)?.is_none() {
            return refused(AuthRefusal::UserNotFound);
        }
        self.remove(row_key(USER, name))
    }

    fn change_password(&mut self, name: &[u8], password: Secret<&[u8]>) -> ChangeOutcome {
        let Some(mut record) = load_user(self.store, name)? else {
            return refused(AuthRefusal::UserNotFound);
        };
        if !record.no_password {
            record.password = Secret(password.0.to_vec());
        }
        self.save_user(name, &record)
    }

    fn grant_role(&mut self, name: &[u8], role: &[u8]) -> ChangeOutcome {
        let Some(mut record) = load_user(self.store, name)? else {
            return refused(AuthRefusal::UserNotFound);
        };
        if role != ROOT && load_role(self.store, role)?.is_none() {
            return refused(AuthRefusal::RoleNotFound);
        }
        let index = record
            .roles
            .binary_search_by(|own| own.as_slice().cmp(role));
        match index {
            Ok(_) => self.unchanged(),
            Err(index) => {
                record.roles.insert(index, role.to_vec());
                self.save_user(name, &record)
            }
        }
    }

    fn revoke_role(&mut self, name: &[u8], role: &[u8]) -> ChangeOutcome {
        if self.state.enabled && name == ROOT && role == ROOT {
            return refused(AuthRefusal::InvalidManagement);
        }
        let Some(mut record) = load_user(self.store, name)? else {
            return refused(AuthRefusal::UserNotFound);
        };
        if !record.has_role(role) {
            return refused(AuthRefusal::RoleNotGranted);
        }
        record.roles.retain(|own| own != role);
        self.save_user(name, &record)
    }

    fn add_role(&mut self, name: &[u8]) -> ChangeOutcome {
        if name.is_empty() {
            return refused(AuthRefusal::RoleEmpty);
        }
        if load_role(self.store, name)?.is_some() {
            return refused(AuthRefusal::RoleExists);
        }
        self.save_role(name, &RoleRecord::default())
    }

    /// Revokes the role from all users, and then deletes it. The role is deleted last because each resumed step checks that it
    /// exists.
    fn delete_role(
        &mut self,
        name: &[u8],
        resume: &mut Vec<u8>,
        budget: &mut Budget,
    ) -> ChangeOutcome {
        if self.state.enabled && name == ROOT {
            return refused(AuthRefusal::InvalidManagement);
        }
        if load_role(self.store, name)?.is_none() {
            return refused(AuthRefusal::RoleNotFound);
        }
        if resume.is_empty() {
            resume.extend_from_slice(USER);
        }
        while let Some((key, record)) = self.next_user(resume)? {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            if record.has_role(name) {
                let mut record = record;
                record.roles.retain(|own| own != name);
                let row = record.to_bytes();
                self.store
                    .insert(TreeId::Auth, &key, &[], Some(&row), true)?;
            }
            *resume = key;
            resume.push(0);
        }
        self.remove(row_key(ROLE, name))
    }

    /// The first user whose row key is at or after `from`.
    fn next_user(&self, from: &[u8]) -> Outcome<Option<(Vec<u8>, UserRecord)>> {
        let mut cursor = self.store.cursor(TreeId::Auth);
        let Some(entry) = cursor.seek(from)? else {
            return Ok(None);
        };
        let key = &*entry.key()?;
        if !key.starts_with(USER) {
            return Ok(None);
        }
        Ok(Some((key.to_vec(), user_of(key, &entry.record())?)))
    }

    fn grant_permission(&mut self, name: &[u8], permission: &Permission<&[u8]>) -> ChangeOutcome {
        let Permission {
            access,
            key,
            range_end,
        } = *permission;
        if key.is_empty() || Interval::new(key, range_end).is_empty() {
            return refused(AuthRefusal::InvalidManagement);
        }
        let Some(mut record) = load_role(self.store, name)? else {
            return refused(AuthRefusal::RoleNotFound);
        };
        let all = &mut record.permissions;
        let existing = all
            .iter_mut()
            .find(|granted| granted.key == key && granted.range_end == range_end);
        match existing {
            Some(existing) => existing.access = access,
            None => {
                let index = all.partition_point(|granted| granted.key.as_slice() <= key);
                all.insert(
                    index,
                    Permission {
                        access,
                        key: key.to_vec(),
                        range_end: range_end.to_vec(),
                    },
                );
            }
        }
        self.save_role(name, &record)
    }

    fn revoke_permission(&mut self, name: &[u8], key: &[u8], range_end: &[u8]) -> ChangeOutcome {
        let Some(mut record) = load_role(self.store, name)? else {
            return refused(AuthRefusal::RoleNotFound);
        };
        let before = record.permissions.len();
        record
            .permissions
            .retain(|granted| granted.key != key || granted.range_end != range_end);
        if record.permissions.len() == before {
            return refused(AuthRefusal::PermissionNotGranted);
        }
        self.save_role(name, &record)
    }
}
