//! The owner of a member's data directory, in the layout of every release and at every step of a migration.
//!
//! Every operation on the directory has three parts:
//!
//! 1. `Layout::inspect` reads a `State`, and changes nothing.
//! 2. A method of that state decides, without I/O. It returns a `Plan` or a `Refusal`. Each operation has a module: `start`,
//!    `conversion`, `import`, `rollback`, `restore` and `rebuild`.
//! 3. `Plan::run` executes the steps, each of them durably. `Plan::check` finds beforehand whether this user may.
//!
//! After a crash or an I/O error, the next inspection leads to the rest of the operation. All functions do blocking file I/O.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod conversion;
pub mod failure;
pub mod files;
mod import;
pub mod layout;
pub mod lock;
pub mod names;
mod permissions;
mod plan;
mod rebuild;
mod refusal;
mod restore;
mod rollback;
mod start;
mod state;

pub use plan::Plan;
pub use refusal::{DataDirectoryError, REBUILD_ADVICE, Reason, Refusal};
pub use restore::NewDirectory;
pub use start::Start;
pub use state::State;

#[cfg(test)]
mod test_faults;
#[cfg(test)]
mod tests;
