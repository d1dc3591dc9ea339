//! Verifies and decodes commands.

use flatbuffers::VOffsetT;

use crate::value::StoredValue;

use super::schema::{
    self, alarm, cluster_version, command, compact, compare, delete_range, downgrade, lease_grant,
    lease_revoke, member_attributes, operation, put, quota, range, settings, txn,
};
use super::table::{Input, Malformation, Table};
use super::{
    Alarm, AlarmCause, AlarmChange, Amount, Body, ClusterVersion, Command, Compact, Compare,
    CompareTarget, DeleteRange, Downgrade, Header, LeaseCheckpoint, LeaseCheckpoints, LeaseGrant,
    LeaseRevoke, MAX_TXN_DEPTH, MemberAttributes, Operation, Put, QuotaChange, RangeRequest,
    Relation, ReplaceSettings, RequestId, SortOrder, SortTarget, Txn, auth,
};

/// The must-understand bits that this release knows. A reader must reject a command with any other bit set.
const UNDERSTOOD_BITS: u64 = command::PACKED_VALUES | command::JUMP;

/// Why the bytes are not a command that this release can apply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The bytes do not start with this format's identifier.
    #[error(
        "not a command: its {length} bytes lack the format identifier {:?}",
        schema::IDENTIFIER
    )]
    NotACommand {
        /// The length of the input.
        length: usize,
    },
    /// The bytes are corrupt.
    #[error("malformed command: {0}")]
    Malformed(#[from] Malformation),
    /// A later release set must-understand bits that this one does not know.
    #[error("command from a newer release: must-understand bits {bits:#x}")]
    MustUnderstand {
        /// The bits that are not understood.
        bits: u64,
    },
    /// A later release wrote an unknown union member, enum value or flag.
    #[error("command from a newer release: {field} is {value}")]
    Unknown {
        /// The field of the schema.
        field: &'static str,
        /// The unknown value.
        value: u8,
    },
    /// Transactions are nested more than [`MAX_TXN_DEPTH`] deep.
    #[error("transactions nested more than {MAX_TXN_DEPTH} deep")]
    TooDeep,
}

impl<'a> Command<'a> {
    /// Verifies and decodes a command. Never panics.
    ///
    /// # Errors
    /// Any [`CommandError`], if the bytes are corrupt or come from a later release.
    pub fn parse(buffer: &'a [u8]) -> Result<Self, CommandError> {
        let length = buffer.len();
        let input = Input::new(buffer).ok_or(CommandError::NotACommand { length })?;
        let root = input.root();
        let command = Self::read(root, || read_body(root));

        // A failed read returns a default, which may have caused another error.
        input.check()?;
        command
    }

    /// Parses the transaction with which Kubernetes writes an object, without allocating: it puts a key if that has the expected
    /// mod revision, and otherwise at most reads. Returns the command with the put as its body, and that revision. Returns `None`
    /// for any other command, and if [`Command::parse`] would fail.
    pub(crate) fn parse_guarded_put(buffer: &'a [u8]) -> Option<(Self, i64)> {
        let input = Input::new(buffer)?;
        let root = input.root();
        if root.byte(command::BODY_TYPE) != command::TXN {
            return None;
        }
        let body = root.table(command::BODY);
        let slots = [txn::COMPARES, txn::SUCCESS, txn::FAILURE];
        let [mut compares, mut success, mut failure] = slots.map(|slot| body.tables(slot));
        if compares.len() != 1 || success.len() != 1 || failure.len() > 1 {
            return None;
        }

        let compare = read_compare(compares.next()?).ok()?;
        let (CompareTarget::Mod(expected), Ok(Operation::Put(put))) =
            (compare.target, read_operation(success.next()?, 1))
        else {
            return None;
        };
        let is_guard = compare.relation == Relation::Equal
            && compare.key == put.key
            && compare.range_end.is_empty();
        let only_reads =
            failure.all(|table| matches!(read_operation(table, 1), Ok(Operation::Range(_))));
        let command = Self::read(root, || Ok(Body::Put(put))).ok()?;
        (is_guard && only_reads && input.check().is_ok()).then_some((command, expected))
    }

    /// Decodes the command whose root table is `root`.
    #[inline]
    fn read(
        root: Table<'_, 'a>,
        read_body: impl FnOnce() -> Result<Body<'a>, CommandError>,
    ) -> Result<Self, CommandError> {
        let must_understand = root.unsigned(command::MUST_UNDERSTAND);
        let bits = must_understand & !UNDERSTOOD_BITS;
        if bits != 0 {
            return Err(CommandError::MustUnderstand { bits });
        }
        let header = Header {
            request: RequestId {
                member: root.unsigned(command::MEMBER),
                sequence: root.unsigned(command::SEQUENCE),
            },
            user: root.bytes(command::USER),
            auth_revision: root.unsigned(command::AUTH_REVISION),
        };
        let body = read_body()?;
        if must_understand & command::PACKED_VALUES != 0
            && let Some(put) = body.find_put(&|put| StoredValue::from_packed(put.value).is_none())
        {
            let codec = put.value.first().copied().unwrap_or(0);
            return Err(unknown("the codec or header of Put.value", codec));
        }
        Ok(Self { header, body })
    }
}

#[inline]
fn read_body<'a>(root: Table<'_, 'a>) -> Result<Body<'a>, CommandError> {
    let member = root.union_kind(command::BODY_TYPE, command::BODY);
    let body = root.table(command::BODY);
    Ok(match member {
        command::PUT => Body::Put(read_put(body)?),
        command::DELETE_RANGE => Body::DeleteRange(read_delete_range(body)?),
        command::TXN => Body::Txn(read_txn(body, 1)?),
        command::COMPACT => Body::Compact(read_compact(body)?),
        command::LEASE_GRANT => Body::LeaseGrant(LeaseGrant {
            id: body.signed(lease_grant::ID),
            ttl: body.signed(lease_grant::TTL),
        }),
        command::LEASE_REVOKE => Body::LeaseRevoke(LeaseRevoke {
            id: body.signed(lease_revoke::ID),
            expired_in_term: body.unsigned(lease_revoke::EXPIRED_IN_TERM),
        }),
        command::MEMBER_ATTRIBUTES => Body::MemberAttributes(MemberAttributes {
            member: body.unsigned(member_attributes::MEMBER),
            name: body.bytes(member_attributes::NAME),
            client_urls: body.bytes(member_attributes::CLIENT_URLS),
            format: body.unsigned(member_attributes::FORMAT),
        }),
        command::CLUSTER_VERSION => read_cluster_version(body),
        command::QUOTA => Body::Quota(QuotaChange {
            prefix: body.bytes(quota::PREFIX),
            limit: Amount {
                bytes: body.unsigned(quota::BYTES),
                keys: body.unsigned(quota::KEYS),
            },
            count_keys: body.unsigned(quota::COUNT_KEYS),
        }),
        command::ALARM => Body::Alarm(read_alarm(body)?),
        command::AUTH => Body::Auth(auth::read(body)?),
        command::DOWNGRADE => Body::Downgrade(Downgrade {
            target: body.bytes(downgrade::TARGET),
        }),
        command::SETTINGS => Body::Settings(ReplaceSettings {
            expected_hash: body.unsigned(settings::EXPECTED_HASH),
            encoded: body.bytes(settings::ENCODED),
        }),
        _ => return Err(unknown("Command.body", member)),
    })
}

/// Lease checkpoints share their table with the cluster version.
fn read_cluster_version<'a>(table: Table<'_, 'a>) -> Body<'a> {
    let version = ClusterVersion {
        version: table.bytes(cluster_version::VERSION),
        format: table.unsigned(cluster_version::FORMAT),
        jump_floor: table.unsigned(cluster_version::JUMP_FLOOR),
    };

    let checkpoints = LeaseCheckpoint::decode_all(table.bytes(cluster_version::LEASE_CHECKPOINTS));
    if checkpoints.is_empty() {
        return Body::ClusterVersion(version);
    }
    Body::LeaseCheckpoints(LeaseCheckpoints {
        checkpoints,
        cluster_version: version,
    })
}

fn read_alarm(table: Table<'_, '_>) -> Result<AlarmChange, CommandError> {
    let known = alarm::DISARM | alarm::FOUND;
    let flags = known_flags("Alarm.flags", table.byte(alarm::FLAGS), known)?;
    Ok(AlarmChange {
        alarm: Alarm {
            kind: table.signed(alarm::KIND),
            member: table.unsigned(alarm::MEMBER),
        },
        cause: match flags & alarm::FOUND {
            0 => AlarmCause::Request,
            _ => AlarmCause::Comparison,
        },
        ends: flags & alarm::DISARM != 0,
    })
}

/// Refuses flags that this version does not know.
fn known_flags(field: &'static str, value: u8, known: u8) -> Result<u8, CommandError> {
    if value & !known != 0 {
        return Err(CommandError::Unknown { field, value });
    }
    Ok(value)
}

#[inline]
fn read_put<'a>(table: Table<'_, 'a>) -> Result<Put<'a>, CommandError> {
    let known = put::PREV_KV | put::IGNORE_VALUE | put::IGNORE_LEASE;
    let flags = known_flags("Put.flags", table.byte(put::FLAGS), known)?;
    Ok(Put {
        key: table.required_bytes(put::KEY),
        value: table.bytes(put::VALUE),
        lease: table.signed(put::LEASE),
        prev_kv: flags & put::PREV_KV != 0,
        ignore_value: flags & put::IGNORE_VALUE != 0,
        ignore_lease: flags & put::IGNORE_LEASE != 0,
    })
}

fn read_delete_range<'a>(table: Table<'_, 'a>) -> Result<DeleteRange<'a>, CommandError> {
    let flags = table.byte(delete_range::FLAGS);
    let flags = known_flags("DeleteRange.flags", flags, delete_range::PREV_KV)?;
    Ok(DeleteRange {
        key: table.required_bytes(delete_range::KEY),
        range_end: table.bytes(delete_range::RANGE_END),
        prev_kv: flags & delete_range::PREV_KV != 0,
    })
}

fn read_range<'a>(table: Table<'_, 'a>) -> Result<RangeRequest<'a>, CommandError> {
    let known = range::KEYS_ONLY | range::COUNT_ONLY | range::SERIALIZABLE;
    let flags = known_flags("Range.flags", table.byte(range::FLAGS), known)?;
    let order = table.byte(range::SORT_ORDER);
    let target = table.byte(range::SORT_TARGET);
    Ok(RangeRequest {
        key: table.required_bytes(range::KEY),
        range_end: table.bytes(range::RANGE_END),
        limit: table.signed(range::LIMIT),
        revision: table.signed(range::REVISION),
        sort_order: match SortOrder::from_number(i32::from(order)) {
            SortOrder::Unknown => return Err(unknown("Range.sort_order", order)),
            known => known,
        },
        sort_target: match SortTarget::from_number(i32::from(target)) {
            SortTarget::Unknown => return Err(unknown("Range.sort_target", target)),
            known => known,
        },
        serializable: flags & range::SERIALIZABLE != 0,
        keys_only: flags & range::KEYS_ONLY != 0,
        count_only: flags & range::COUNT_ONLY != 0,
        min_mod_revision: table.signed(range::MIN_MOD_REVISION),
        max_mod_revision: table.signed(range::MAX_MOD_REVISION),
        min_create_revision: table.signed(range::MIN_CREATE_REVISION),
        max_create_revision: table.signed(range::MAX_CREATE_REVISION),
    })
}

fn unknown(field: &'static str, value: u8) -> CommandError {
    CommandError::Unknown { field, value }
}

fn read_compare<'a>(table: Table<'_, 'a>) -> Result<Compare<'a>, CommandError> {
    // Read the value for every target, because only the fields that are read are checked.
    let (number, value) = (table.signed(compare::NUMBER), table.bytes(compare::VALUE));
    let target = match table.byte(compare::TARGET) {
        0 => CompareTarget::Version(number),
        1 => CompareTarget::Create(number),
        2 => CompareTarget::Mod(number),
        3 => CompareTarget::Value(value),
        4 => CompareTarget::Lease(number),
        compare::UNKNOWN => CompareTarget::Unknown,
        value => return Err(unknown("Compare.target", value)),
    };
    let relation = match table.byte(compare::RELATION) {
        compare::UNKNOWN => Relation::Unknown,
        value => match Relation::from_number(i32::from(value)) {
            Relation::Unknown => return Err(unknown("Compare.relation", value)),
            known => known,
        },
    };
    Ok(Compare {
        key: table.required_bytes(compare::KEY),
        range_end: table.bytes(compare::RANGE_END),
        target,
        relation,
    })
}

fn read_txn<'a>(table: Table<'_, 'a>, depth: usize) -> Result<Txn<'a>, CommandError> {
    if depth > MAX_TXN_DEPTH {
        return Err(CommandError::TooDeep);
    }
    Ok(Txn {
        compares: table
            .tables(txn::COMPARES)
            .map(read_compare)
            .collect::<Result<_, _>>()?,
        success: read_operations(table, txn::SUCCESS, depth)?,
        failure: read_operations(table, txn::FAILURE, depth)?,
    })
}

fn read_operations<'a>(
    table: Table<'_, 'a>,
    slot: VOffsetT,
    depth: usize,
) -> Result<Vec<Operation<'a>>, CommandError> {
    let tables = table.tables(slot);
    let mut operations = Vec::with_capacity(tables.len());
    for table in tables {
        operations.push(read_operation(table, depth)?);
    }
    Ok(operations)
}

fn read_operation<'a>(table: Table<'_, 'a>, depth: usize) -> Result<Operation<'a>, CommandError> {
    let body = || table.table(operation::BODY);
    match table.union_kind(operation::BODY_TYPE, operation::BODY) {
        0 => Ok(Operation::Unset),
        operation::RANGE => read_range(body()).map(Operation::Range),
        operation::PUT => read_put(body()).map(Operation::Put),
        operation::DELETE_RANGE => read_delete_range(body()).map(Operation::DeleteRange),
        operation::TXN => read_txn(body(), depth + 1).map(Operation::Txn),
        member => Err(unknown("Operation.body", member)),
    }
}

fn read_compact(table: Table<'_, '_>) -> Result<Compact, CommandError> {
    let flags = known_flags(
        "Compact.flags",
        table.byte(compact::FLAGS),
        compact::PHYSICAL,
    )?;
    Ok(Compact {
        revision: table.signed(compact::REVISION),
        physical: flags & compact::PHYSICAL != 0,
    })
}
