//! Cluster membership, stored as rows of the `members` tree.
//!
//! ```text
//! row key                             blob                                   written by
//! "configuration"                     voters and learners, encoded by Raft   the node
//! "member/" ID (8 bytes big-endian)   the member's record                    membership changes, attribute commands
//! "removed/" ID (8 bytes big-endian)  none                                   member removals
//! "version"                           the cluster version                    cluster version commands
//! "downgrade"                         the downgrade's target version         downgrade commands
//! "identity"                          a random number, 8 bytes               cluster version commands from format 7 on
//! "settings"                          see `crate::settings`                  settings commands
//! ```
//!
//! Only applied entries write these rows, so all members have the same ones. Other threads read them from the published state like
//! any other row.

mod record;
mod table;

#[cfg(test)]
mod members_test;

pub use record::{AgreedVersion, MemberRecord};
pub use table::{MemberTable, remove_member, save_member, save_version};

pub(crate) use table::{load_identity, save_identity};

use crate::btree::View;
use crate::command::{ClusterVersion, Downgrade, MemberAttributes};
use crate::pages::Outcome;
use crate::rows::{Refusal, Writer};

/// Applies a member's published attributes. If the member does not exist, changes nothing and returns [`Refusal::MemberNotFound`].
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The store is
/// unchanged.
pub(crate) fn set_attributes(
    store: &mut impl Writer,
    attributes: &MemberAttributes<'_>,
) -> Outcome<Result<MemberRecord, Refusal>> {
    let Some(mut record) = table::load_member(store, attributes.member)? else {
        return Ok(Err(Refusal::MemberNotFound));
    };
    record.name = text(attributes.name);
    record.client_urls = attributes
        .client_urls
        .split(|&byte| byte == b'\n')
        .filter(|url| !url.is_empty())
        .map(text)
        .collect();
    record.format = attributes.format;
    save_member(store, &record)?;
    Ok(Ok(record))
}

/// Sets the cluster version, unless that would lower the command format. Returns the resulting version.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The store is
/// unchanged.
pub(crate) fn set_version(
    store: &mut impl Writer,
    version: &ClusterVersion<'_>,
) -> Outcome<AgreedVersion> {
    let next = AgreedVersion {
        format: version.format,
        text: text(version.version),
    };
    match load_version(store)? {
        Some(current) if current.format > next.format => Ok(current),
        _ => {
            save_version(store, &next)?;
            Ok(next)
        }
    }
}

/// Starts or ends a downgrade, and returns its target version, if any.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The store is
/// unchanged.
pub(crate) fn set_downgrade(
    store: &mut impl Writer,
    downgrade: &Downgrade<'_>,
) -> Outcome<Option<String>> {
    let target = (!downgrade.target.is_empty()).then(|| text(downgrade.target));
    table::save_downgrade(store, target.as_deref())?;
    Ok(target)
}

/// The target version of the downgrade in progress, if any.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
pub fn load_downgrade(view: &impl View) -> Outcome<Option<String>> {
    table::load_downgrade(view)
}

/// The committed cluster version, if one has been set.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
pub fn load_version(view: &impl View) -> Outcome<Option<AgreedVersion>> {
    table::load_version(view)
}

/// Names and URLs are proposed as bytes. Invalid UTF-8 is replaced in the same way on all members.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
