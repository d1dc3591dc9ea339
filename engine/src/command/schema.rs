//! The tables of `command.fbs`: the slots of their fields, and the numbers of their flags and union members.

use flatbuffers::VOffsetT;

/// The file identifier at offset 4 of every command: format "RVC", version 1.
pub(super) const IDENTIFIER: &str = "RVC1";

/// The byte position of a field's entry in a vtable.
const fn slot(field: u16) -> VOffsetT {
    4 + 2 * field
}

/// Fields of `Put`.
pub(super) mod put {
    use super::{VOffsetT, slot};
    pub(in super::super) const KEY: VOffsetT = slot(0);
    pub(in super::super) const VALUE: VOffsetT = slot(1);
    pub(in super::super) const LEASE: VOffsetT = slot(2);
    pub(in super::super) const FLAGS: VOffsetT = slot(3);
    pub(in super::super) const PREV_KV: u8 = 1;
    pub(in super::super) const IGNORE_VALUE: u8 = 2;
    pub(in super::super) const IGNORE_LEASE: u8 = 4;
}

/// Fields of `DeleteRange`.
pub(super) mod delete_range {
    use super::{VOffsetT, slot};
    pub(in super::super) const KEY: VOffsetT = slot(0);
    pub(in super::super) const RANGE_END: VOffsetT = slot(1);
    pub(in super::super) const FLAGS: VOffsetT = slot(2);
    pub(in super::super) const PREV_KV: u8 = 1;
}

/// Fields of `Range`.
pub(super) mod range {
    use super::{VOffsetT, slot};
    pub(in super::super) const KEY: VOffsetT = slot(0);
    pub(in super::super) const RANGE_END: VOffsetT = slot(1);
    pub(in super::super) const LIMIT: VOffsetT = slot(2);
    pub(in super::super) const REVISION: VOffsetT = slot(3);
    pub(in super::super) const SORT_ORDER: VOffsetT = slot(4);
    pub(in super::super) const SORT_TARGET: VOffsetT = slot(5);
    pub(in super::super) const FLAGS: VOffsetT = slot(6);
    pub(in super::super) const MIN_MOD_REVISION: VOffsetT = slot(7);
    pub(in super::super) const MAX_MOD_REVISION: VOffsetT = slot(8);
    pub(in super::super) const MIN_CREATE_REVISION: VOffsetT = slot(9);
    pub(in super::super) const MAX_CREATE_REVISION: VOffsetT = slot(10);
    pub(in super::super) const KEYS_ONLY: u8 = 1;
    pub(in super::super) const COUNT_ONLY: u8 = 2;
    pub(in super::super) const SERIALIZABLE: u8 = 4;
}

/// Fields of `Compare`.
pub(super) mod compare {
    use super::{VOffsetT, slot};
    pub(in super::super) const KEY: VOffsetT = slot(0);
    pub(in super::super) const RANGE_END: VOffsetT = slot(1);
    pub(in super::super) const TARGET: VOffsetT = slot(2);
    pub(in super::super) const RELATION: VOffsetT = slot(3);
    pub(in super::super) const NUMBER: VOffsetT = slot(4);
    pub(in super::super) const VALUE: VOffsetT = slot(5);
    pub(in super::super) const UNKNOWN: u8 = 255;
}

/// Fields of `Operation`, and the members of its union.
pub(super) mod operation {
    use super::{VOffsetT, slot};
    pub(in super::super) const BODY_TYPE: VOffsetT = slot(0);
    pub(in super::super) const BODY: VOffsetT = slot(1);
    pub(in super::super) const RANGE: u8 = 1;
    pub(in super::super) const PUT: u8 = 2;
    pub(in super::super) const DELETE_RANGE: u8 = 3;
    pub(in super::super) const TXN: u8 = 4;
}

/// Fields of `Txn`.
pub(super) mod txn {
    use super::{VOffsetT, slot};
    pub(in super::super) const COMPARES: VOffsetT = slot(0);
    pub(in super::super) const SUCCESS: VOffsetT = slot(1);
    pub(in super::super) const FAILURE: VOffsetT = slot(2);
}

/// Fields of `Compact`.
pub(super) mod compact {
    use super::{VOffsetT, slot};
    pub(in super::super) const REVISION: VOffsetT = slot(0);
    pub(in super::super) const FLAGS: VOffsetT = slot(1);
    pub(in super::super) const PHYSICAL: u8 = 1;
}

/// Fields of `LeaseGrant`.
pub(super) mod lease_grant {
    use super::{VOffsetT, slot};
    pub(in super::super) const ID: VOffsetT = slot(0);
    pub(in super::super) const TTL: VOffsetT = slot(1);
}

/// Fields of `LeaseRevoke`.
pub(super) mod lease_revoke {
    use super::{VOffsetT, slot};
    pub(in super::super) const ID: VOffsetT = slot(0);
    pub(in super::super) const EXPIRED_IN_TERM: VOffsetT = slot(1);
}

/// Fields of `MemberAttributes`.
pub(super) mod member_attributes {
    use super::{VOffsetT, slot};
    pub(in super::super) const MEMBER: VOffsetT = slot(0);
    pub(in super::super) const NAME: VOffsetT = slot(1);
    pub(in super::super) const CLIENT_URLS: VOffsetT = slot(2);
    pub(in super::super) const FORMAT: VOffsetT = slot(3);
}

/// Fields of `ClusterVersion`.
pub(super) mod cluster_version {
    use super::{VOffsetT, slot};
    pub(in super::super) const VERSION: VOffsetT = slot(0);
    pub(in super::super) const FORMAT: VOffsetT = slot(1);
    pub(in super::super) const LEASE_CHECKPOINTS: VOffsetT = slot(2);
    pub(in super::super) const JUMP_FLOOR: VOffsetT = slot(3);
}

/// Fields of `Quota`.
pub(super) mod quota {
    use super::{VOffsetT, slot};
    pub(in super::super) const PREFIX: VOffsetT = slot(0);
    pub(in super::super) const BYTES: VOffsetT = slot(1);
    pub(in super::super) const KEYS: VOffsetT = slot(2);
    pub(in super::super) const COUNT_KEYS: VOffsetT = slot(3);
}

/// Fields of `Alarm`.
pub(super) mod alarm {
    use super::{VOffsetT, slot};
    pub(in super::super) const KIND: VOffsetT = slot(0);
    pub(in super::super) const MEMBER: VOffsetT = slot(1);
    pub(in super::super) const FLAGS: VOffsetT = slot(2);
    pub(in super::super) const DISARM: u8 = 1;
    pub(in super::super) const FOUND: u8 = 2;
}

/// Fields of `Auth`, and its actions.
pub(super) mod auth {
    use super::{VOffsetT, slot};
    pub(in super::super) const ACTION: VOffsetT = slot(0);
    pub(in super::super) const USER: VOffsetT = slot(1);
    pub(in super::super) const ROLE: VOffsetT = slot(2);
    pub(in super::super) const SECRET: VOffsetT = slot(3);
    pub(in super::super) const KEY: VOffsetT = slot(4);
    pub(in super::super) const RANGE_END: VOffsetT = slot(5);
    pub(in super::super) const ACCESS: VOffsetT = slot(6);
    pub(in super::super) const FLAGS: VOffsetT = slot(7);
    pub(in super::super) const NO_PASSWORD: u8 = 1;
    pub(in super::super) const ENABLE: u8 = 1;
    pub(in super::super) const DISABLE: u8 = 2;
    pub(in super::super) const AUTHENTICATE: u8 = 3;
    pub(in super::super) const USER_ADD: u8 = 4;
    pub(in super::super) const USER_DELETE: u8 = 5;
    pub(in super::super) const USER_CHANGE_PASSWORD: u8 = 6;
    pub(in super::super) const USER_GRANT_ROLE: u8 = 7;
    pub(in super::super) const USER_REVOKE_ROLE: u8 = 8;
    pub(in super::super) const ROLE_ADD: u8 = 9;
    pub(in super::super) const ROLE_DELETE: u8 = 10;
    pub(in super::super) const ROLE_GRANT_PERMISSION: u8 = 11;
    pub(in super::super) const ROLE_REVOKE_PERMISSION: u8 = 12;
}

/// Fields of `Downgrade`.
pub(super) mod downgrade {
    use super::{VOffsetT, slot};
    pub(in super::super) const TARGET: VOffsetT = slot(0);
}

/// Fields of `Settings`.
pub(super) mod settings {
    use super::{VOffsetT, slot};
    pub(in super::super) const EXPECTED_HASH: VOffsetT = slot(0);
    pub(in super::super) const ENCODED: VOffsetT = slot(1);
}

/// Fields of `Command`, and the members of its union.
pub(super) mod command {
    use super::{VOffsetT, slot};
    pub(in super::super) const MUST_UNDERSTAND: VOffsetT = slot(0);
    pub(in super::super) const PACKED_VALUES: u64 = 1;
    pub(in super::super) const JUMP: u64 = 2;
    pub(in super::super) const MEMBER: VOffsetT = slot(1);
    pub(in super::super) const SEQUENCE: VOffsetT = slot(2);
    pub(in super::super) const USER: VOffsetT = slot(3);
    pub(in super::super) const AUTH_REVISION: VOffsetT = slot(4);
    pub(in super::super) const BODY_TYPE: VOffsetT = slot(5);
    pub(in super::super) const BODY: VOffsetT = slot(6);
    pub(in super::super) const PUT: u8 = 1;
    pub(in super::super) const DELETE_RANGE: u8 = 2;
    pub(in super::super) const TXN: u8 = 3;
    pub(in super::super) const COMPACT: u8 = 4;
    pub(in super::super) const LEASE_GRANT: u8 = 5;
    pub(in super::super) const LEASE_REVOKE: u8 = 6;
    pub(in super::super) const MEMBER_ATTRIBUTES: u8 = 7;
    pub(in super::super) const CLUSTER_VERSION: u8 = 8;
    pub(in super::super) const ALARM: u8 = 9;
    pub(in super::super) const AUTH: u8 = 10;
    pub(in super::super) const DOWNGRADE: u8 = 11;
    pub(in super::super) const SETTINGS: u8 = 12;
    pub(in super::super) const QUOTA: u8 = 13;
}
