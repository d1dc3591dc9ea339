//! Imports users, roles and the auth state from another store.

use super::records::{RoleRecord, UserRecord};
use super::rows::{AuthState, ROLE, USER, row_key};
use crate::btree::TreeId;
use crate::pages::Outcome;
use crate::rows::Writer;

/// Writes a user.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The store is
/// unchanged.
pub fn import_user(store: &mut impl Writer, name: &[u8], user: &UserRecord) -> Outcome<()> {
    let (key, row) = (row_key(USER, name), user.to_bytes());
    store.insert(TreeId::Auth, &key, &[], Some(&row), true)
}

/// Writes a role.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The store is
/// unchanged.
pub fn import_role(store: &mut impl Writer, name: &[u8], role: &RoleRecord) -> Outcome<()> {
    let (key, row) = (row_key(ROLE, name), role.to_bytes());
    store.insert(TreeId::Auth, &key, &[], Some(&row), true)
}

/// Writes the auth state.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The store is
/// unchanged.
pub fn import_state(store: &mut impl Writer, state: AuthState) -> Outcome<()> {
    state.save(store)
}
