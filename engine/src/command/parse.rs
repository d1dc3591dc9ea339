//! Verifies and decodes commands.

use flatbuffers::InvalidFlatbuffer;

use crate::value::StoredValue;

use super::schema::{
    self, Fields, Node, alarm, cluster_version, command, compact, compare, delete_range, downgrade,
    lease_grant, lease_revoke, member_attributes, operation, put, quota, range, settings, txn,
};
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
    Malformed(#[from] InvalidFlatbuffer),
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
        match super::fast_path::read(buffer) {
            Some(command) => Ok(command),
            None => Self::verify_and_read(buffer),
        }
    }

    pub(super) fn verify_and_read(buffer: &'a [u8]) -> Result<Self, CommandError> {
        let Some(root) = schema::verified_root(buffer)? else {
            return Err(CommandError::NotACommand {
                length: buffer.len(),
            });
        };
        Self::read(root, read_body)
    }

    /// Decodes the command whose root table is `root`.
    #[inline]
    pub(super) fn read<T: Fields<'a>>(
        root: T,
        read_body: impl FnOnce(T) -> Result<Body<'a>, CommandError>,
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
        let body = read_body(root)?;
        if must_understand & command::PACKED_VALUES != 0
            && let Some(put) = body.find_put(&|put| StoredValue::from_packed(put.value).is_none())
        {
            let codec = put.value.first().copied().unwrap_or(0);
            return Err(unknown("the codec or header of Put.value", codec));
        }
        Ok(Self { header, body })
    }
}

/// Whether the values of the command's puts are packed (see [`crate::value`]). The command must be one that [`Command::parse`]
/// accepts.
#[must_use]
pub fn has_packed_values(command: &[u8]) -> bool {
    super::fast_path::must_understand(command)
        .is_some_and(|bits| bits & command::PACKED_VALUES != 0)
}

fn read_body(root: Node<'_>) -> Result<Body<'_>, CommandError> {
    let member = root.byte(command::BODY_TYPE);
    // The verifier skips the body of an unknown kind, so only the arm of a known kind may read it.
    let body = || {
        root.node(command::BODY)
            .ok_or(unknown("Command.body", member))
    };
    Ok(match member {
        command::PUT => Body::Put(read_put(body()?)?),
        command::DELETE_RANGE => Body::DeleteRange(read_delete_range(body()?)?),
        command::TXN => Body::Txn(read_txn(body()?, 1)?),
        command::COMPACT => Body::Compact(read_compact(body()?)?),
        command::LEASE_GRANT => Body::LeaseGrant(LeaseGrant {
            id: body()?.signed(lease_grant::ID),
            ttl: body()?.signed(lease_grant::TTL),
        }),
        command::LEASE_REVOKE => Body::LeaseRevoke(LeaseRevoke {
            id: body()?.signed(lease_revoke::ID),
            expired_in_term: body()?.unsigned(lease_revoke::EXPIRED_IN_TERM),
        }),
        command::MEMBER_ATTRIBUTES => Body::MemberAttributes(MemberAttributes {
            member: body()?.unsigned(member_attributes::MEMBER),
            name: body()?.bytes(member_attributes::NAME),
            client_urls: body()?.bytes(member_attributes::CLIENT_URLS),
            format: body()?.unsigned(member_attributes::FORMAT),
        }),
        command::CLUSTER_VERSION => read_cluster_version(body()?),
        command::QUOTA => Body::Quota(QuotaChange {
            prefix: body()?.bytes(quota::PREFIX),
            limit: Amount {
                bytes: body()?.unsigned(quota::BYTES),
                keys: body()?.unsigned(quota::KEYS),
            },
            count_keys: body()?.unsigned(quota::COUNT_KEYS),
        }),
        command::ALARM => Body::Alarm(read_alarm(body()?)?),
        command::AUTH => Body::Auth(auth::read(body()?)?),
        command::DOWNGRADE => Body::Downgrade(Downgrade {
            target: body()?.bytes(downgrade::TARGET),
        }),
        command::SETTINGS => Body::Settings(ReplaceSettings {
            expected_hash: body()?.unsigned(settings::EXPECTED_HASH),
            encoded: body()?.bytes(settings::ENCODED),
        }),
        _ => return Err(unknown("Command.body", member)),
    })
}

/// Lease checkpoints share their table with the cluster version.
fn read_cluster_version(node: Node<'_>) -> Body<'_> {
    let version = ClusterVersion {
        version: node.bytes(cluster_version::VERSION),
        format: node.unsigned(cluster_version::FORMAT),
        jump_floor: node.unsigned(cluster_version::JUMP_FLOOR),
    };

    let checkpoints = LeaseCheckpoint::decode_all(node.bytes(cluster_version::LEASE_CHECKPOINTS));
    if checkpoints.is_empty() {
        return Body::ClusterVersion(version);
    }
    Body::LeaseCheckpoints(LeaseCheckpoints {
        checkpoints,
        cluster_version: version,
    })
}

fn read_alarm(node: Node<'_>) -> Result<AlarmChange, CommandError> {
    let known = alarm::DISARM | alarm::FOUND;
    let flags = known_flags("Alarm.flags", node.byte(alarm::FLAGS), known)?;
    Ok(AlarmChange {
        alarm: Alarm {
            kind: node.signed(alarm::KIND),
            member: node.unsigned(alarm::MEMBER),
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
pub(super) fn read_put<'a>(node: impl Fields<'a>) -> Result<Put<'a>, CommandError> {
    let known = put::PREV_KV | put::IGNORE_VALUE | put::IGNORE_LEASE;
    let flags = known_flags("Put.flags", node.byte(put::FLAGS), known)?;
    Ok(Put {
        key: node.required_bytes(put::KEY),
        value: node.bytes(put::VALUE),
        lease: node.signed(put::LEASE),
        prev_kv: flags & put::PREV_KV != 0,
        ignore_value: flags & put::IGNORE_VALUE != 0,
        ignore_lease: flags & put::IGNORE_LEASE != 0,
    })
}

fn read_delete_range<'a>(node: impl Fields<'a>) -> Result<DeleteRange<'a>, CommandError> {
    let flags = node.byte(delete_range::FLAGS);
    let flags = known_flags("DeleteRange.flags", flags, delete_range::PREV_KV)?;
    Ok(DeleteRange {
        key: node.required_bytes(delete_range::KEY),
        range_end: node.bytes(delete_range::RANGE_END),
        prev_kv: flags & delete_range::PREV_KV != 0,
    })
}

fn read_range<'a>(node: impl Fields<'a>) -> Result<RangeRequest<'a>, CommandError> {
    let known = range::KEYS_ONLY | range::COUNT_ONLY | range::SERIALIZABLE;
    let flags = known_flags("Range.flags", node.byte(range::FLAGS), known)?;
    let order = node.byte(range::SORT_ORDER);
    let target = node.byte(range::SORT_TARGET);
    Ok(RangeRequest {
        key: node.required_bytes(range::KEY),
        range_end: node.bytes(range::RANGE_END),
        limit: node.signed(range::LIMIT),
        revision: node.signed(range::REVISION),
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
        min_mod_revision: node.signed(range::MIN_MOD_REVISION),
        max_mod_revision: node.signed(range::MAX_MOD_REVISION),
        min_create_revision: node.signed(range::MIN_CREATE_REVISION),
        max_create_revision: node.signed(range::MAX_CREATE_REVISION),
    })
}

fn unknown(field: &'static str, value: u8) -> CommandError {
    CommandError::Unknown { field, value }
}

fn read_compare<'a>(node: impl Fields<'a>) -> Result<Compare<'a>, CommandError> {
    // Read the value for every target, because the fast path checks only the fields that are read.
    let (number, value) = (node.signed(compare::NUMBER), node.bytes(compare::VALUE));
    let target = match node.byte(compare::TARGET) {
        0 => CompareTarget::Version(number),
        1 => CompareTarget::Create(number),
        2 => CompareTarget::Mod(number),
        3 => CompareTarget::Value(value),
        4 => CompareTarget::Lease(number),
        compare::UNKNOWN => CompareTarget::Unknown,
        value => return Err(unknown("Compare.target", value)),
    };
    let relation = match node.byte(compare::RELATION) {
        compare::UNKNOWN => Relation::Unknown,
        value => match Relation::from_number(i32::from(value)) {
            Relation::Unknown => return Err(unknown("Compare.relation", value)),
            known => known,
        },
    };
    Ok(Compare {
        key: node.required_bytes(compare::KEY),
        range_end: node.bytes(compare::RANGE_END),
        target,
        relation,
    })
}

pub(super) fn read_txn<'a>(node: impl Fields<'a>, depth: usize) -> Result<Txn<'a>, CommandError> {
    if depth > MAX_TXN_DEPTH {
        return Err(CommandError::TooDeep);
    }
    Ok(Txn {
        compares: node
            .nodes(txn::COMPARES)
            .map(read_compare)
            .collect::<Result<_, _>>()?,
        success: read_operations(node.nodes(txn::SUCCESS), depth)?,
        failure: read_operations(node.nodes(txn::FAILURE), depth)?,
    })
}

fn read_operations<'a>(
    nodes: impl ExactSizeIterator<Item = impl Fields<'a>>,
    depth: usize,
) -> Result<Vec<Operation<'a>>, CommandError> {
    let mut operations = Vec::with_capacity(nodes.len());
    for node in nodes {
        operations.push(read_operation(node, depth)?);
    }
    Ok(operations)
}

fn read_operation<'a>(node: impl Fields<'a>, depth: usize) -> Result<Operation<'a>, CommandError> {
    let member = node.union_member(operation::BODY_TYPE);
    // The verifier skips the body of an empty union or an unknown kind, so only the arm of a known kind may read it.
    let body = || node.node(operation::BODY);
    let operation = match member {
        0 => None,
        operation::RANGE => body().map(|body| read_range(body).map(Operation::Range)),
        operation::PUT => body().map(|body| read_put(body).map(Operation::Put)),
        operation::DELETE_RANGE => {
            body().map(|body| read_delete_range(body).map(Operation::DeleteRange))
        }
        operation::TXN => body().map(|body| read_txn(body, depth + 1).map(Operation::Txn)),
        _ => return Err(unknown("Operation.body", member)),
    };
    operation.unwrap_or(Ok(Operation::Unset))
}

fn read_compact(node: Node<'_>) -> Result<Compact, CommandError> {
    let flags = known_flags(
        "Compact.flags",
        node.byte(compact::FLAGS),
        compact::PHYSICAL,
    )?;
    Ok(Compact {
        revision: node.signed(compact::REVISION),
        physical: flags & compact::PHYSICAL != 0,
    })
}
