//! The tables of `command.fbs`: their fields, their verification, and typed access to verified data.
//!
//! Each table's layout is stated once, in its [`Verifiable`] implementation. A [`Node`] can only come from [`verified_root`] or
//! from following a verified field. Its accessors check bounds all the same, so a slot or type that differs from the verified one cannot
//! read outside the buffer.

use flatbuffers::{
    ForwardsUOffset, InvalidFlatbuffer, VOffsetT, Vector, Verifiable, Verifier, VerifierOptions,
};

use super::MAX_TXN_DEPTH;

/// The file identifier at offset 4 of every command: format "RVC", version 1.
pub(super) const IDENTIFIER: &str = "RVC1";

/// The shortest buffer that can hold the root offset and the identifier.
pub(super) const MIN_BYTES: usize = 8;

/// Two tables per nesting level (the operation and its body), plus the command and a margin.
const MAX_TABLE_DEPTH: usize = 2 * MAX_TXN_DEPTH + 8;

/// A table takes at least its vtable offset and one offset that points to it.
pub(super) const MIN_BYTES_PER_TABLE: usize = 8;

/// The byte position of a field's entry in a vtable.
const fn slot(field: u16) -> VOffsetT {
    4 + 2 * field
}

type Bytes<'a> = ForwardsUOffset<Vector<'a, u8>>;
type Tables<'a, T> = ForwardsUOffset<Vector<'a, ForwardsUOffset<T>>>;
type VerifyResult = Result<(), InvalidFlatbuffer>;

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

struct PutTable;
struct DeleteRangeTable;
struct RangeTable;
struct CompareTable;
struct OperationTable;
struct TxnTable;
struct CompactTable;
struct LeaseGrantTable;
struct LeaseRevokeTable;
struct MemberAttributesTable;
struct ClusterVersionTable;
struct QuotaTable;
struct AlarmTable;
struct AuthTable;
struct DowngradeTable;
struct SettingsTable;
struct CommandTable;

impl Verifiable for PutTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Bytes<'_>>("key", put::KEY, true)?
            .visit_field::<Bytes<'_>>("value", put::VALUE, false)?
            .visit_field::<i64>("lease", put::LEASE, false)?
            .visit_field::<u8>("flags", put::FLAGS, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for DeleteRangeTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Bytes<'_>>("key", delete_range::KEY, true)?
            .visit_field::<Bytes<'_>>("range_end", delete_range::RANGE_END, false)?
            .visit_field::<u8>("flags", delete_range::FLAGS, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for RangeTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Bytes<'_>>("key", range::KEY, true)?
            .visit_field::<Bytes<'_>>("range_end", range::RANGE_END, false)?
            .visit_field::<i64>("limit", range::LIMIT, false)?
            .visit_field::<i64>("revision", range::REVISION, false)?
            .visit_field::<u8>("sort_order", range::SORT_ORDER, false)?
            .visit_field::<u8>("sort_target", range::SORT_TARGET, false)?
            .visit_field::<u8>("flags", range::FLAGS, false)?
            .visit_field::<i64>("min_mod_revision", range::MIN_MOD_REVISION, false)?
            .visit_field::<i64>("max_mod_revision", range::MAX_MOD_REVISION, false)?
            .visit_field::<i64>("min_create_revision", range::MIN_CREATE_REVISION, false)?
            .visit_field::<i64>("max_create_revision", range::MAX_CREATE_REVISION, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for CompareTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Bytes<'_>>("key", compare::KEY, true)?
            .visit_field::<Bytes<'_>>("range_end", compare::RANGE_END, false)?
            .visit_field::<u8>("target", compare::TARGET, false)?
            .visit_field::<u8>("relation", compare::RELATION, false)?
            .visit_field::<i64>("number", compare::NUMBER, false)?
            .visit_field::<Bytes<'_>>("value", compare::VALUE, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for OperationTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_union::<u8, _>(
                "body_type",
                operation::BODY_TYPE,
                "body",
                operation::BODY,
                false,
                verify_operation_body,
            )?
            .finish();
        Ok(())
    }
}

/// An unknown union member is not verified. Reading it fails later.
fn verify_operation_body(member: u8, v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
    match member {
        operation::RANGE => v.verify_union_variant::<ForwardsUOffset<RangeTable>>("Range", pos),
        operation::PUT => v.verify_union_variant::<ForwardsUOffset<PutTable>>("Put", pos),
        operation::DELETE_RANGE => {
            v.verify_union_variant::<ForwardsUOffset<DeleteRangeTable>>("DeleteRange", pos)
        }
        operation::TXN => v.verify_union_variant::<ForwardsUOffset<TxnTable>>("Txn", pos),
        _ => Ok(()),
    }
}

impl Verifiable for TxnTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Tables<'_, CompareTable>>("compares", txn::COMPARES, false)?
            .visit_field::<Tables<'_, OperationTable>>("success", txn::SUCCESS, false)?
            .visit_field::<Tables<'_, OperationTable>>("failure", txn::FAILURE, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for CompactTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<i64>("revision", compact::REVISION, false)?
            .visit_field::<u8>("flags", compact::FLAGS, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for LeaseGrantTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<i64>("id", lease_grant::ID, false)?
            .visit_field::<i64>("ttl", lease_grant::TTL, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for LeaseRevokeTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<i64>("id", lease_revoke::ID, false)?
            .visit_field::<u64>("expired_in_term", lease_revoke::EXPIRED_IN_TERM, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for MemberAttributesTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<u64>("member", member_attributes::MEMBER, false)?
            .visit_field::<Bytes<'_>>("name", member_attributes::NAME, false)?
            .visit_field::<Bytes<'_>>("client_urls", member_attributes::CLIENT_URLS, false)?
            .visit_field::<u64>("format", member_attributes::FORMAT, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for ClusterVersionTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Bytes<'_>>("version", cluster_version::VERSION, false)?
            .visit_field::<u64>("format", cluster_version::FORMAT, false)?
            .visit_field::<u64>("jump_floor", cluster_version::JUMP_FLOOR, false)?
            .visit_field::<Bytes<'_>>(
                "lease_checkpoints",
                cluster_version::LEASE_CHECKPOINTS,
                false,
            )?
            .finish();
        Ok(())
    }
}

impl Verifiable for QuotaTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Bytes<'_>>("prefix", quota::PREFIX, true)?
            .visit_field::<u64>("bytes", quota::BYTES, false)?
            .visit_field::<u64>("keys", quota::KEYS, false)?
            .visit_field::<u64>("count_keys", quota::COUNT_KEYS, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for AlarmTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<i64>("kind", alarm::KIND, false)?
            .visit_field::<u64>("member", alarm::MEMBER, false)?
            .visit_field::<u8>("flags", alarm::FLAGS, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for AuthTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<u8>("action", auth::ACTION, false)?
            .visit_field::<Bytes<'_>>("user", auth::USER, false)?
            .visit_field::<Bytes<'_>>("role", auth::ROLE, false)?
            .visit_field::<Bytes<'_>>("secret", auth::SECRET, false)?
            .visit_field::<Bytes<'_>>("key", auth::KEY, false)?
            .visit_field::<Bytes<'_>>("range_end", auth::RANGE_END, false)?
            .visit_field::<u8>("access", auth::ACCESS, false)?
            .visit_field::<u8>("flags", auth::FLAGS, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for DowngradeTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<Bytes<'_>>("target", downgrade::TARGET, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for SettingsTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<u64>("expected_hash", settings::EXPECTED_HASH, false)?
            .visit_field::<Bytes<'_>>("encoded", settings::ENCODED, false)?
            .finish();
        Ok(())
    }
}

impl Verifiable for CommandTable {
    fn run_verifier(v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
        v.visit_table(pos)?
            .visit_field::<u64>("must_understand", command::MUST_UNDERSTAND, false)?
            .visit_field::<u64>("member", command::MEMBER, false)?
            .visit_field::<u64>("sequence", command::SEQUENCE, false)?
            .visit_field::<Bytes<'_>>("user", command::USER, false)?
            .visit_field::<u64>("auth_revision", command::AUTH_REVISION, false)?
            .visit_union::<u8, _>(
                "body_type",
                command::BODY_TYPE,
                "body",
                command::BODY,
                true,
                verify_command_body,
            )?
            .finish();
        Ok(())
    }
}

/// An unknown union member is not verified. Reading it fails later.
fn verify_command_body(member: u8, v: &mut Verifier<'_, '_>, pos: usize) -> VerifyResult {
    match member {
        command::PUT => v.verify_union_variant::<ForwardsUOffset<PutTable>>("Put", pos),
        command::DELETE_RANGE => {
            v.verify_union_variant::<ForwardsUOffset<DeleteRangeTable>>("DeleteRange", pos)
        }
        command::TXN => v.verify_union_variant::<ForwardsUOffset<TxnTable>>("Txn", pos),
        command::COMPACT => v.verify_union_variant::<ForwardsUOffset<CompactTable>>("Compact", pos),
        command::LEASE_GRANT => {
            v.verify_union_variant::<ForwardsUOffset<LeaseGrantTable>>("LeaseGrant", pos)
        }
        command::LEASE_REVOKE => {
            v.verify_union_variant::<ForwardsUOffset<LeaseRevokeTable>>("LeaseRevoke", pos)
        }
        command::MEMBER_ATTRIBUTES => v
            .verify_union_variant::<ForwardsUOffset<MemberAttributesTable>>(
                "MemberAttributes",
                pos,
            ),
        command::CLUSTER_VERSION => {
            v.verify_union_variant::<ForwardsUOffset<ClusterVersionTable>>("ClusterVersion", pos)
        }
        command::QUOTA => v.verify_union_variant::<ForwardsUOffset<QuotaTable>>("Quota", pos),
        command::ALARM => v.verify_union_variant::<ForwardsUOffset<AlarmTable>>("Alarm", pos),
        command::AUTH => v.verify_union_variant::<ForwardsUOffset<AuthTable>>("Auth", pos),
        command::DOWNGRADE => {
            v.verify_union_variant::<ForwardsUOffset<DowngradeTable>>("Downgrade", pos)
        }
        command::SETTINGS => {
            v.verify_union_variant::<ForwardsUOffset<SettingsTable>>("Settings", pos)
        }
        _ => Ok(()),
    }
}

/// A table that has been verified, including all its fields.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    buffer: &'a [u8],
    start: usize,
}

/// Reads a scalar, which must be aligned to its size.
#[inline]
pub(super) fn number<const N: usize>(buffer: &[u8], at: usize) -> Option<[u8; N]> {
    let bytes = buffer.get(at..)?.first_chunk()?;
    at.is_multiple_of(N).then_some(*bytes)
}

/// The position that the offset at `at` points to.
#[inline]
pub(super) fn follow(buffer: &[u8], at: usize) -> Option<usize> {
    at.checked_add(u32::from_le_bytes(number(buffer, at)?) as usize)
}

impl<'a> Node<'a> {
    /// The table that the offset at `at` points to.
    fn behind(buffer: &'a [u8], at: usize) -> Self {
        let start = follow(buffer, at).unwrap_or(buffer.len());
        Node { buffer, start }
    }

    /// `None` if the field is absent.
    fn field_position(self, slot: VOffsetT) -> Option<usize> {
        let distance = i32::from_le_bytes(number(self.buffer, self.start)?);
        let vtable = self.start.checked_add_signed(-(distance as isize))?;
        let entry =
            |at: VOffsetT| number(self.buffer, vtable + usize::from(at)).map(u16::from_le_bytes);
        let offset = if slot < entry(0)? { entry(slot)? } else { 0 };
        (offset != 0).then_some(self.start + usize::from(offset))
    }

    fn scalar<const N: usize>(self, slot: VOffsetT) -> [u8; N] {
        let at = self.field_position(slot);
        at.and_then(|at| number(self.buffer, at)).unwrap_or([0; N])
    }

    /// The position of a vector's first element, and the bytes of all its elements.
    fn vector(self, slot: VOffsetT, element_bytes: usize) -> Option<(usize, &'a [u8])> {
        let start = follow(self.buffer, self.field_position(slot)?)?;
        let count = u32::from_le_bytes(number(self.buffer, start)?) as usize;
        let elements = self.buffer.get(start + 4..)?;
        Some((
            start + 4,
            elements.get(..count.checked_mul(element_bytes)?)?,
        ))
    }
}

/// Verifies the buffer as a command and returns its root table. Returns `None` if the buffer lacks this format's identifier.
pub(super) fn verified_root(buffer: &[u8]) -> Result<Option<Node<'_>>, InvalidFlatbuffer> {
    if buffer.len() < MIN_BYTES || !flatbuffers::buffer_has_identifier(buffer, IDENTIFIER, false) {
        return Ok(None);
    }
    let options = VerifierOptions {
        max_depth: MAX_TABLE_DEPTH,
        max_tables: buffer.len() / MIN_BYTES_PER_TABLE,
        ..VerifierOptions::default()
    };
    let mut verifier = Verifier::new(&options, buffer);
    <ForwardsUOffset<CommandTable>>::run_verifier(&mut verifier, 0)?;
    Ok(Some(Node::behind(buffer, 0)))
}

/// Read access to the fields of a table. An absent field reads as 0 or as empty.
pub(super) trait Fields<'a>: Copy {
    fn byte(self, slot: VOffsetT) -> u8;
    fn signed(self, slot: VOffsetT) -> i64;
    fn unsigned(self, slot: VOffsetT) -> u64;
    fn bytes(self, slot: VOffsetT) -> &'a [u8];
    /// The table that an offset field or a known union member points to.
    fn node(self, slot: VOffsetT) -> Option<Self>;
    /// The tables of a vector.
    fn nodes(self, slot: VOffsetT) -> impl ExactSizeIterator<Item = Self>;

    /// A byte string that the schema requires.
    fn required_bytes(self, slot: VOffsetT) -> &'a [u8] {
        self.bytes(slot)
    }

    /// The type field of a union.
    fn union_member(self, slot: VOffsetT) -> u8 {
        self.byte(slot)
    }
}

impl<'a> Fields<'a> for Node<'a> {
    fn byte(self, slot: VOffsetT) -> u8 {
        u8::from_le_bytes(self.scalar(slot))
    }

    fn signed(self, slot: VOffsetT) -> i64 {
        i64::from_le_bytes(self.scalar(slot))
    }

    fn unsigned(self, slot: VOffsetT) -> u64 {
        u64::from_le_bytes(self.scalar(slot))
    }

    fn bytes(self, slot: VOffsetT) -> &'a [u8] {
        self.vector(slot, 1).unwrap_or_default().1
    }

    fn node(self, slot: VOffsetT) -> Option<Node<'a>> {
        Some(Node::behind(self.buffer, self.field_position(slot)?))
    }

    fn nodes(self, slot: VOffsetT) -> impl ExactSizeIterator<Item = Node<'a>> {
        let (first, offsets) = self.vector(slot, 4).unwrap_or_default();
        (0..offsets.len() / 4).map(move |index| Node::behind(self.buffer, first + 4 * index))
    }
}
