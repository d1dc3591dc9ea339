//! Authorization: users, their roles, and what these allow on which keys.
//!
//! ```text
//! row key (tree `auth`)   row
//! "state"                 inline: format (1), enabled (1), revision (8 bytes little-endian)
//! "user/" name            blob: a record of a user
//! "role/" name            blob: a record of a role
//! ```
//!
//! The rows are written by applied commands alone ([`change`]), so that every member has the same, and travel with snapshots
//! like all others. Whoever reads judges by the root that answers (`judge`), whoever writes is judged when the command is
//! applied, by its name and the revision that stand in the command's header: all members decide alike.
//!
//! Each change of users and roles raises the revision, so what has been worked out from them ([`PermissionCache`]) holds as long as
//! the revision does.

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

#[allow(deprecated)]
pub use crate::deprecated_store::auth::{
    Judgement, Permits, take_over_role, take_over_state, take_over_user,
};

pub(crate) use change::AuthChange;

/// The user that cannot be deleted, and the role that may do everything.
pub const ROOT: &[u8] = b"root";

/// What a command means for tokens, which live in the memory of each member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// From now on this token stands for this user.
    Issued {
        /// Who has logged in.
        user: Vec<u8>,
        /// What the client was given.
        token: Secret<String>,
    },
    /// No token stands for this user any more.
    RevokedOf(Vec<u8>),
    /// No token is worth anything any more.
    AllRevoked,
}

/// Who asks for something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caller<'a> {
    /// The name; empty if nobody has logged in.
    pub user: &'a [u8],
    /// The revision that the caller's credentials are of; 0 if there are none.
    pub revision: u64,
}
