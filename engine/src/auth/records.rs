//! User and role records, and their encoding.

use crate::command::{Access, Permission, Secret};
use crate::rows::{RowReader, put_varint};

/// The format version in the first byte of a record. Other values are rejected.
const FORMAT: u8 = 1;

/// The flag bit for a user without a password.
const NO_PASSWORD: u8 = 1;

/// A user's password hash and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserRecord {
    /// The hash of the password.
    pub password: Secret<Vec<u8>>,
    /// Whether the user can authenticate only with a client certificate.
    pub no_password: bool,
    /// The user's roles, in bytewise order.
    pub roles: Vec<Vec<u8>>,
}

/// A role's permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleRecord {
    /// The permissions, ordered by key.
    pub permissions: Vec<Permission<Vec<u8>>>,
}

impl UserRecord {
    /// Whether the user has a role.
    #[must_use]
    pub fn has_role(&self, role: &[u8]) -> bool {
        let found = self.roles.binary_search_by(|own| own.as_slice().cmp(role));
        found.is_ok()
    }

    /// Encodes format, flags, password, number of roles and roles. Each string is prefixed with its length (varint).
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![FORMAT, if self.no_password { NO_PASSWORD } else { 0 }];
        put_text(&mut out, &self.password.0);
        put_varint(&mut out, self.roles.len() as u64);
        for role in &self.roles {
            put_text(&mut out, role);
        }
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = RowReader::new(bytes);
        let (format, flags) = (reader.byte()?, reader.byte()?);
        if format != FORMAT || flags & !NO_PASSWORD != 0 {
            return None;
        }
        let password = Secret(take_text(&mut reader)?);
        let mut record = UserRecord {
            password,
            no_password: flags & NO_PASSWORD != 0,
            roles: Vec::new(),
        };
        for _ in 0..reader.length()? {
            record.roles.push(take_text(&mut reader)?);
        }
        reader.is_empty().then_some(record)
    }
}

impl RoleRecord {
    /// Encodes format and number of permissions, then each permission's access type, key and range end. Each string is prefixed
    /// with its length (varint).
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        put_varint(&mut out, self.permissions.len() as u64);
        for permission in &self.permissions {
            out.push(permission.access.number());
            put_text(&mut out, &permission.key);
            put_text(&mut out, &permission.range_end);
        }
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = RowReader::new(bytes);
        if reader.byte()? != FORMAT {
            return None;
        }
        let mut record = RoleRecord::default();
        for _ in 0..reader.length()? {
            record.permissions.push(Permission {
                access: Access::from_number(reader.byte()?)?,
                key: take_text(&mut reader)?,
                range_end: take_text(&mut reader)?,
            });
        }
        reader.is_empty().then_some(record)
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    put_varint(out, text.len() as u64);
    out.extend_from_slice(text);
}

fn take_text(reader: &mut RowReader<'_>) -> Option<Vec<u8>> {
    let length = reader.length()?;
    Some(reader.take(length)?.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_malformed_ones_are_rejected() {
        let user = UserRecord {
            password: Secret(b"hash".to_vec()),
            no_password: true,
            roles: vec![b"a".to_vec(), b"root".to_vec()],
        };
        let role = RoleRecord {
            permissions: vec![Permission {
                access: Access::ReadWrite,
                key: b"k".to_vec(),
                range_end: vec![0],
            }],
        };
        let (user_bytes, role_bytes) = (user.to_bytes(), role.to_bytes());
        assert_eq!(UserRecord::from_bytes(&user_bytes), Some(user));
        assert_eq!(RoleRecord::from_bytes(&role_bytes), Some(role));
        for length in 0..user_bytes.len() {
            assert_eq!(UserRecord::from_bytes(&user_bytes[..length]), None);
        }
        for length in 0..role_bytes.len() {
            assert_eq!(RoleRecord::from_bytes(&role_bytes[..length]), None);
        }
        let longer = |bytes: &[u8]| [bytes, &[0]].concat();
        assert_eq!(UserRecord::from_bytes(&longer(&user_bytes)), None);
        assert_eq!(RoleRecord::from_bytes(&longer(&role_bytes)), None);
    }

    #[test]
    fn the_hash_of_a_password_is_not_shown() {
        let user = UserRecord {
            password: Secret(b"hash".to_vec()),
            ..UserRecord::default()
        };
        let shown = format!("{user:?}");
        let bytes = format!("{:?}", b"hash");
        assert!(!shown.contains("hash") && !shown.contains(bytes.trim_matches(['[', ']'])));
    }
}
