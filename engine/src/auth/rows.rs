//! Reads and writes the rows of the `auth` tree.

use super::records::{RoleRecord, UserRecord};
use crate::btree::{Record, TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, RowReader, Step, Writer, bad_record};

pub(super) const STATE: &[u8] = b"state";
pub(super) const USER: &[u8] = b"user/";
pub(super) const ROLE: &[u8] = b"role/";

/// The format version in the first byte of the state row. Other values are rejected.
const FORMAT: u8 = 1;

/// Whether authentication is enabled, and the auth revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthState {
    /// Whether requests must be authenticated.
    pub enabled: bool,
    /// The auth revision, which every change to users or roles increments.
    pub revision: u64,
}

impl Default for AuthState {
    /// The state of a new store.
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
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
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
                "the auth state is malformed or was written by a newer release",
            ),
        }
    }

    /// The inline part of the state row.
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
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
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
            "the user is malformed or was written by a newer release",
        ),
    }
}

/// Reads a role, if there is one of this name.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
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
            "the role is malformed or was written by a newer release",
        ),
    }
}

/// Appends user names in order, as many as `budget` allows. The next call resumes after the last entry of `names`.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError). The names appended so far are kept.
pub fn user_names(
    view: &impl View,
    names: &mut Vec<Vec<u8>>,
    budget: &mut Budget,
) -> Outcome<Step<()>> {
    names_with_prefix(USER, view, names, budget)
}

/// Appends role names in order, as many as `budget` allows. The next call resumes after the last entry of `names`.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError). The names appended so far are kept.
pub fn role_names(
    view: &impl View,
    names: &mut Vec<Vec<u8>>,
    budget: &mut Budget,
) -> Outcome<Step<()>> {
    names_with_prefix(ROLE, view, names, budget)
}

fn names_with_prefix(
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
    while let Some(current_entry) = entry {
        let key = current_entry.key()?;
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
