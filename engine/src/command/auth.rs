//! Commands for users, roles and permissions. All use one flatbuffer table and are distinguished by its `action` field.

use flatbuffers::{FlatBufferBuilder, TableFinishedWIPOffset, WIPOffset};

use super::schema::auth;
use super::table::Table;
use super::{Access, CommandError, Permission, Secret};

/// A command that changes authentication or authorization. Names are bytes here, although clients can only send UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthCommand<'a> {
    /// Enables authentication.
    Enable,
    /// Disables authentication.
    Disable,
    /// Issues a token, valid on all members, to a user whose password has been verified.
    Authenticate {
        /// The user name.
        user: &'a [u8],
        /// The random part of the token.
        token: Secret<&'a [u8]>,
    },
    /// Adds a user.
    UserAdd {
        /// The user name.
        user: &'a [u8],
        /// The hash of the password.
        password: Secret<&'a [u8]>,
        /// Whether the user can authenticate only with a client certificate.
        no_password: bool,
    },
    /// Deletes a user.
    UserDelete {
        /// The user name.
        user: &'a [u8],
    },
    /// Changes a user's password.
    UserChangePassword {
        /// The user name.
        user: &'a [u8],
        /// The hash of the password.
        password: Secret<&'a [u8]>,
    },
    /// Grants a role to a user.
    UserGrantRole {
        /// The user name.
        user: &'a [u8],
        /// The role name.
        role: &'a [u8],
    },
    /// Revokes a role from a user.
    UserRevokeRole {
        /// The user name.
        user: &'a [u8],
        /// The role name.
        role: &'a [u8],
    },
    /// Adds a role without any permission.
    RoleAdd {
        /// The role name.
        role: &'a [u8],
    },
    /// Deletes a role and revokes it from all users.
    RoleDelete {
        /// The role name.
        role: &'a [u8],
    },
    /// Grants a permission to a role, or changes the access type of an existing one.
    RoleGrantPermission {
        /// The role name.
        role: &'a [u8],
        /// The permission to grant.
        permission: Permission<&'a [u8]>,
    },
    /// Revokes a permission from a role.
    RoleRevokePermission {
        /// The role name.
        role: &'a [u8],
        /// The permission's key.
        key: &'a [u8],
        /// The permission's range end.
        range_end: &'a [u8],
    },
}

/// The fields of the flatbuffer table.
#[derive(Clone, Copy, Default)]
struct Fields<'a> {
    action: u8,
    user: &'a [u8],
    role: &'a [u8],
    secret: &'a [u8],
    key: &'a [u8],
    range_end: &'a [u8],
    access: u8,
    flags: u8,
}

impl<'a> AuthCommand<'a> {
    fn fields(&self) -> Fields<'a> {
        let with_action = |action| Fields {
            action,
            ..Fields::default()
        };
        match *self {
            Self::Enable => with_action(auth::ENABLE),
            Self::Disable => with_action(auth::DISABLE),
            Self::Authenticate { user, token } => Fields {
                user,
                secret: token.0,
                ..with_action(auth::AUTHENTICATE)
            },
            Self::UserAdd {
                user,
                password,
                no_password,
            } => Fields {
                user,
                secret: password.0,
                flags: if no_password { auth::NO_PASSWORD } else { 0 },
                ..with_action(auth::USER_ADD)
            },
            Self::UserDelete { user } => Fields {
                user,
                ..with_action(auth::USER_DELETE)
            },
            Self::UserChangePassword { user, password } => Fields {
                user,
                secret: password.0,
                ..with_action(auth::USER_CHANGE_PASSWORD)
            },
            Self::UserGrantRole { user, role } => Fields {
                user,
                role,
                ..with_action(auth::USER_GRANT_ROLE)
            },
            Self::UserRevokeRole { user, role } => Fields {
                user,
                role,
                ..with_action(auth::USER_REVOKE_ROLE)
            },
            Self::RoleAdd { role } => Fields {
                role,
                ..with_action(auth::ROLE_ADD)
            },
            Self::RoleDelete { role } => Fields {
                role,
                ..with_action(auth::ROLE_DELETE)
            },
            Self::RoleGrantPermission { role, permission } => Fields {
                role,
                key: permission.key,
                range_end: permission.range_end,
                access: permission.access.number(),
                ..with_action(auth::ROLE_GRANT_PERMISSION)
            },
            Self::RoleRevokePermission {
                role,
                key,
                range_end,
            } => Fields {
                role,
                key,
                range_end,
                ..with_action(auth::ROLE_REVOKE_PERMISSION)
            },
        }
    }

    /// The total length of the command's strings.
    pub(super) fn text_bytes(&self) -> usize {
        let fields = self.fields();
        let texts = [
            fields.user,
            fields.role,
            fields.secret,
            fields.key,
            fields.range_end,
        ];
        texts.iter().map(|text| text.len()).sum()
    }
}

/// Writes the table.
pub(super) fn write(
    builder: &mut FlatBufferBuilder<'static>,
    command: &AuthCommand<'_>,
) -> WIPOffset<TableFinishedWIPOffset> {
    let fields = command.fields();
    let texts = [
        (auth::RANGE_END, fields.range_end),
        (auth::KEY, fields.key),
        (auth::SECRET, fields.secret),
        (auth::ROLE, fields.role),
        (auth::USER, fields.user),
    ];
    let texts = texts.map(|(slot, text)| {
        // An empty string is omitted, and reads back as empty.
        let written = (!text.is_empty()).then(|| builder.create_byte_string(text));
        (slot, written)
    });
    let start = builder.start_table();
    for (slot, text) in texts {
        if let Some(text) = text {
            builder.push_slot_always(slot, text);
        }
    }
    builder.push_slot(auth::ACTION, fields.action, 0);
    builder.push_slot(auth::ACCESS, fields.access, 0);
    builder.push_slot(auth::FLAGS, fields.flags, 0);
    builder.end_table(start)
}

/// Reads the table.
pub(super) fn read<'a>(table: Table<'_, 'a>) -> Result<AuthCommand<'a>, CommandError> {
    let unknown = |field, value| CommandError::Unknown { field, value };
    let flags = table.byte(auth::FLAGS);
    if flags & !auth::NO_PASSWORD != 0 {
        return Err(unknown("Auth.flags", flags));
    }
    let (user, role) = (table.bytes(auth::USER), table.bytes(auth::ROLE));
    let (key, range_end) = (table.bytes(auth::KEY), table.bytes(auth::RANGE_END));
    let (secret, access) = (Secret(table.bytes(auth::SECRET)), table.byte(auth::ACCESS));
    Ok(match table.byte(auth::ACTION) {
        auth::ENABLE => AuthCommand::Enable,
        auth::DISABLE => AuthCommand::Disable,
        auth::AUTHENTICATE => AuthCommand::Authenticate {
            user,
            token: secret,
        },
        auth::USER_ADD => AuthCommand::UserAdd {
            user,
            password: secret,
            no_password: flags & auth::NO_PASSWORD != 0,
        },
        auth::USER_DELETE => AuthCommand::UserDelete { user },
        auth::USER_CHANGE_PASSWORD => AuthCommand::UserChangePassword {
            user,
            password: secret,
        },
        auth::USER_GRANT_ROLE => AuthCommand::UserGrantRole { user, role },
        auth::USER_REVOKE_ROLE => AuthCommand::UserRevokeRole { user, role },
        auth::ROLE_ADD => AuthCommand::RoleAdd { role },
        auth::ROLE_DELETE => AuthCommand::RoleDelete { role },
        auth::ROLE_GRANT_PERMISSION => {
            let Some(access) = Access::from_number(access) else {
                return Err(unknown("Auth.access", access));
            };
            let permission = Permission {
                access,
                key,
                range_end,
            };
            AuthCommand::RoleGrantPermission { role, permission }
        }
        auth::ROLE_REVOKE_PERMISSION => AuthCommand::RoleRevokePermission {
            role,
            key,
            range_end,
        },
        action => return Err(unknown("Auth.action", action)),
    })
}
