//! Role-based access control: users, roles, and their permissions on key ranges.
//!
//! ```text
//! row key (tree `auth`)   row
//! "state"                 inline: format (1), enabled (1), revision (8 bytes little-endian)
//! "user/" name            blob: a user record
//! "role/" name            blob: a role record
//! ```
//!
//! Only applied commands write these rows ([`change`]), so all members have the same ones, and snapshots include them. A read is
//! authorized against the same state of the store that it reads (`check`). A write is authorized when it is applied, using the user
//! name and auth revision in the command's header, so all members reach the same decision.
//!
//! Every change to users or roles increments the auth revision, which invalidates the [`PermissionCache`].

mod change;
mod check;
mod import;
mod permissions;
mod records;
mod rows;
mod spans;

pub use crate::command::{Access, Permission, Secret};
pub use crate::rows::AuthRefusal;
pub use check::{Need, PermissionCheck};
pub use import::{import_role, import_state, import_user};
pub use permissions::{PermissionCache, Permissions};
pub use records::{RoleRecord, UserRecord};
pub use rows::{AuthState, load_role, load_user, role_names, user_names};

pub(crate) use change::AuthChange;

/// The name of the root user, which cannot be deleted while authentication is enabled, and of the root role, which has all
/// permissions.
pub const ROOT: &[u8] = b"root";

/// A command's effect on tokens, which each member keeps in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// A token was issued.
    Issued {
        /// The user who authenticated.
        user: Vec<u8>,
        /// The token returned to the client.
        token: Secret<String>,
    },
    /// All tokens of this user are revoked.
    RevokedOf(Vec<u8>),
    /// All tokens are revoked.
    AllRevoked,
}

/// The identity that a request is made with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caller<'a> {
    /// The user name. Empty if the caller is not authenticated.
    pub user: &'a [u8],
    /// The auth revision of the caller's credentials, or 0 if there are none.
    pub revision: u64,
}
