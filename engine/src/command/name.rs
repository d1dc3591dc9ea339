//! The names of commands in metrics and logs.

use super::{AuthCommand, Body};

impl Body<'_> {
    /// The name that etcd's metrics use for this operation.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Put(_) => "Put",
            Self::DeleteRange(_) => "DeleteRange",
            Self::Txn(_) => "Txn",
            Self::Compact(_) => "Compaction",
            Self::LeaseGrant(_) => "LeaseGrant",
            Self::LeaseRevoke(_) => "LeaseRevoke",
            Self::LeaseCheckpoints(_) => "LeaseCheckpoint",
            Self::MemberAttributes(_) => "ClusterMemberAttrSet",
            Self::ClusterVersion(_) => "ClusterVersionSet",
            Self::Downgrade(_) => "DowngradeInfoSet",
            Self::Settings(_) => "SettingsSet",
            Self::Quota(_) => "PrefixQuota",
            Self::Alarm(_) => "Alarm",
            Self::Auth(command) => command.name(),
        }
    }
}

impl AuthCommand<'_> {
    fn name(&self) -> &'static str {
        match self {
            Self::Enable => "AuthEnable",
            Self::Disable => "AuthDisable",
            Self::Authenticate { .. } => "Authenticate",
            Self::UserAdd { .. } => "AuthUserAdd",
            Self::UserDelete { .. } => "AuthUserDelete",
            Self::UserChangePassword { .. } => "AuthUserChangePassword",
            Self::UserGrantRole { .. } => "AuthUserGrantRole",
            Self::UserRevokeRole { .. } => "AuthUserRevokeRole",
            Self::RoleAdd { .. } => "AuthRoleAdd",
            Self::RoleDelete { .. } => "AuthRoleDelete",
            Self::RoleGrantPermission { .. } => "AuthRoleGrantPermission",
            Self::RoleRevokePermission { .. } => "AuthRoleRevokePermission",
        }
    }
}
