//! The rows, one by one.

use super::records::{RoleRecord, UserRecord};
use crate::btree::{Record, TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, RowReader, Step, Writer, bad_record};

pub(super) const STATE: &[u8] = b"state";
pub(super) const USER: &[u8] = b"user/";
pub(super) const ROLE: &[u8] = b"role/";

/// First byte of the state; another value is refused.
const FORMAT: u8 = 1;

/// Whether rights are asked for, and of which revision users and roles are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthState {
    /// Everybody has to say who they are.
    pub enabled: bool,
    /// Grows with each change of users and roles.
    pub revision: u64,
}

impl Default for AuthState {
    /// That of a store in which nobody has changed anything of it.
    fn default() -> Self {
        AuthState {
            enabled: false,
            revision: 1,
        }
    }
}

impl AuthState {
    /// Reads the state of a view.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn load(view: &impl View) -> Outcome<Self> {
        let Some(record) = view.get(TreeId::Auth, STATE)? else {
            return Ok(Self::default());
        };
        let mut reader = RowReader::new(record.inline());
        match (reader.byte(), reader.byte(), reader.word()) {
            (Some(FORMAT), Some(enabled @ (0 | 1)), Some(revision)) if reader.is_empty() => {
                Ok(AuthState {
                    enabled: enabled == 1,
                    revision: revision.cast_unsigned(),
                })
            }
            _ => bad_record(
                TreeId::Auth,
                STATE,
                "the state of authorization is malformed or of a later release",
            ),
        }
    }

    /// The row, without its key.
    pub(super) fn to_bytes(self) -> [u8; 10] {
        let mut row = [0; 10];
        row[0] = FORMAT;
        row[1] = u8::from(self.enabled);
        row[2..].copy_from_slice(&self.revision.to_le_bytes());
        row
    }

    pub(super) fn save(self, store: &mut impl Writer) -> Outcome<()> {
        store.insert(TreeId::Auth, STATE, &self.to_bytes(), None, true)
    }
}

pub(super) fn row_key(prefix: &[u8], name: &[u8]) -> Vec<u8> {
    [prefix, name].concat()
}

/// Reads a user, if there is one of this name.
///
/// # Errors
/// [`Stop`](crate::pages::Stop).
pub fn load_user(view: &impl View, name: &[u8]) -> Outcome<Option<UserRecord>> {
    let key = row_key(USER, name);
    match view.get(TreeId::Auth, &key)? {
        None => Ok(None),
        Some(record) => user_of(&key, &record).map(Some),
    }
}

pub(super) fn user_of(key: &[u8], record: &Record<'_>) -> Outcome<UserRecord> {
    match record.blob()?.and_then(UserRecord::from_bytes) {
        Some(user) => Ok(user),
        None => bad_record(
            TreeId::Auth,
            key,
            "the user is malformed or of a later release",
        ),
    }
}

/// Reads a role, if there is one of this name.
///
/// # Errors
/// [`Stop`](crate::pages::Stop).
pub fn load_role(view: &impl View, name: &[u8]) -> Outcome<Option<RoleRecord>> {
    let key = row_key(ROLE, name);
    let Some(record) = view.get(TreeId::Auth, &key)? else {
        return Ok(None);
    };
    match record.blob()?.and_then(RoleRecord::from_bytes) {
        Some(role) => Ok(Some(role)),
        None => bad_record(
            TreeId::Auth,
            &key,
            "the role is malformed or of a later release",
        ),
    }
}

/// Adds the names of users, in order, to those that are there already; a slice at a time.
///
/// # Errors
/// [`Stop`](crate::pages::Stop); what has been added stays.
pub fn user_names(
    view: &impl View,
    names: &mut Vec<Vec<u8>>,
    budget: &mut Budget,
) -> Outcome<Step<()>> {
    names_behind(USER, view, names, budget)
}

/// Adds the names of roles, in order, to those that are there already; a slice at a time.
///
/// # Errors
/// [`Stop`](crate::pages::Stop); what has been added stays.
pub fn role_names(
    view: &impl View,
    names: &mut Vec<Vec<u8>>,
    budget: &mut Budget,
) -> Outcome<Step<()>> {
    names_behind(ROLE, view, names, budget)
}

fn names_behind(
    prefix: &[u8],
    view: &impl View,
    names: &mut Vec<Vec<u8>>,
    budget: &mut Budget,
) -> Outcome<Step<()>> {
    let resume = match names.last() {
        None => prefix.to_vec(),
        Some(last) => [prefix, last, &[0]].concat(),
    };
    let mut cursor = view.cursor(TreeId::Auth);
    let mut entry = cursor.seek(&resume)?;
    while let Some(here) = entry {
        let key = here.key()?;
        let Some(name) = key.strip_prefix(prefix) else {
            break;
        };
        if !budget.take() {
            return Ok(Step::Yield);
        }
        names.push(name.to_vec());
        entry = cursor.next()?;
    }
    Ok(Step::Done(()))
}
