//! Encodes commands as flatbuffers.

use bytes::{Bytes, BytesMut};
use flatbuffers::{
    FlatBufferBuilder, ForwardsUOffset, TableFinishedWIPOffset, UnionWIPOffset, Vector, WIPOffset,
};

use super::schema::{
    IDENTIFIER, alarm, cluster_version, command, compact, compare, delete_range, downgrade,
    lease_grant, lease_revoke, member_attributes, operation, put, quota, range, settings, txn,
};
use super::{
    AlarmCause, AlarmChange, Body, ClusterVersion, CommandError, Compact, Compare, CompareTarget,
    DeleteRange, Downgrade, Header, LeaseCheckpoint, LeaseGrant, LeaseRevoke, MAX_TXN_DEPTH,
    MemberAttributes, Operation, Put, QuotaChange, RangeRequest, Relation, ReplaceSettings,
    SortOrder, SortTarget, Txn, ValueEncoding, auth,
};
use crate::value::{MAX_COMPRESSED_BYTES, MIN_PACKED_BYTES, Packer};

/// The size of the buffer that an encoder keeps between commands.
const KEPT_BUFFER_BYTES: usize = 4 << 10;

/// A command of at least this size is returned in the buffer it was built in, because copying it would cost more than allocating a
/// new buffer.
const MIN_ZERO_COPY_BYTES: usize = 16 << 10;

/// Small commands share chunks of memory. The thread that applies them then reads adjacent bytes, and frees one allocation for many
/// commands. Chunks grow to this size, so that an encoder that is used once allocates little.
const CHUNK_BYTES: usize = 16 << 10;

/// A larger command gets its own allocation, because it could leave much of a chunk unused.
const MAX_SHARING_BYTES: usize = CHUNK_BYTES / 8;

/// The maximum overhead of a command other than a transaction, excluding its keys and values.
const FRAME_BYTES: usize = 192;

type Table = WIPOffset<TableFinishedWIPOffset>;
type Tables = WIPOffset<Vector<'static, ForwardsUOffset<TableFinishedWIPOffset>>>;

/// Encodes commands in a reusable buffer, so that a command needs at most one allocation. Each thread that serves clients has one
/// encoder.
pub struct Encoder {
    builder: FlatBufferBuilder<'static>,
    /// The unused part of the current chunk, and the size of that chunk.
    chunk: BytesMut,
    chunk_bytes: usize,
    /// A stack of the tables whose vectors are not written yet.
    tables: Vec<Table>,
    packer: Packer,
    /// `Some` while a command with packed values (see [`crate::value`]) is being written. It holds the number of bytes that the
    /// command may still compress.
    allowance: Option<usize>,
}

impl std::fmt::Debug for Encoder {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Default for Encoder {
    fn default() -> Self {
        Self::new()
    }
}

impl Encoder {
    /// Creates an encoder.
    #[must_use]
    pub fn new() -> Self {
        Self {
            builder: FlatBufferBuilder::with_capacity(KEPT_BUFFER_BYTES),
            chunk: BytesMut::new(),
            chunk_bytes: 0,
            tables: Vec::new(),
            packer: Packer::default(),
            allowance: None,
        }
    }

    /// Encodes one command with plain values.
    ///
    /// # Errors
    /// [`CommandError::TooDeep`] if transactions are nested too deep; nothing else.
    pub fn encode(&mut self, header: &Header<'_>, body: &Body<'_>) -> Result<Bytes, CommandError> {
        self.encode_as(header, body, ValueEncoding::Plain)
    }

    /// Encodes one command. A command without a large value uses plain values regardless of `encoding`.
    ///
    /// # Errors
    /// As for [`Encoder::encode`].
    pub fn encode_as(
        &mut self,
        header: &Header<'_>,
        body: &Body<'_>,
        encoding: ValueEncoding,
    ) -> Result<Bytes, CommandError> {
        let is_large = |put: &Put<'_>| put.value.len() >= MIN_PACKED_BYTES;
        self.allowance = match encoding {
            ValueEncoding::Plain => None,
            ValueEncoding::Packed => body.find_put(&is_large).map(|_| 0),
            ValueEncoding::Compressed => body.find_put(&is_large).map(|_| MAX_COMPRESSED_BYTES),
        };
        let must_understand = match body {
            Body::ClusterVersion(version) if version.jump_floor != 0 => command::JUMP,
            _ => self.allowance.map_or(0, |_| command::PACKED_VALUES),
        };
        let (member, body) = match self.write_body(body) {
            Ok(written) => written,
            Err(error) => {
                self.builder.reset();
                self.tables.clear();
                return Err(error);
            }
        };
        Ok(self.finish(header, must_understand, member, body))
    }

    fn finish(
        &mut self,
        header: &Header<'_>,
        must_understand: u64,
        member: u8,
        body: Table,
    ) -> Bytes {
        let builder = &mut self.builder;
        let user = (!header.user.is_empty()).then(|| builder.create_byte_string(header.user));
        let start = builder.start_table();
        builder.push_slot(command::MUST_UNDERSTAND, must_understand, 0);
        builder.push_slot(command::MEMBER, header.request.member, 0);
        builder.push_slot(command::SEQUENCE, header.request.sequence, 0);
        builder.push_slot(command::AUTH_REVISION, header.auth_revision, 0);
        if let Some(user) = user {
            builder.push_slot_always(command::USER, user);
        }
        builder.push_slot_always(command::BODY, body);
        builder.push_slot_always(command::BODY_TYPE, member);
        let root = builder.end_table(start);
        builder.finish(root, Some(IDENTIFIER));
        self.take()
    }

    /// Returns the finished command and resets the encoder.
    fn take(&mut self) -> Bytes {
        let finished = self.builder.finished_data();
        if finished.len() <= MAX_SHARING_BYTES {
            if self.chunk.capacity() < finished.len() {
                self.chunk_bytes = (2 * self.chunk_bytes).clamp(finished.len(), CHUNK_BYTES);
                self.chunk = BytesMut::with_capacity(self.chunk_bytes);
            }
            self.chunk.extend_from_slice(finished);
            self.builder.reset();
            return self.chunk.split().freeze();
        }
        if finished.len() < MIN_ZERO_COPY_BYTES {
            let bytes = Bytes::copy_from_slice(finished);
            self.builder.reset();
            return bytes;
        }
        let fresh = FlatBufferBuilder::with_capacity(KEPT_BUFFER_BYTES);
        let (buffer, start) = std::mem::replace(&mut self.builder, fresh).collapse();
        Bytes::from(buffer).slice(start..)
    }

    fn write_body(&mut self, body: &Body<'_>) -> Result<(u8, Table), CommandError> {
        Ok(match body {
            Body::Put(body) => (command::PUT, self.write_put(body)),
            Body::DeleteRange(body) => (command::DELETE_RANGE, self.write_delete_range(body)),
            Body::Txn(body) => (command::TXN, self.write_txn(body, 1)?),
            Body::Compact(body) => (command::COMPACT, self.write_compact(body)),
            Body::LeaseGrant(body) => (command::LEASE_GRANT, self.write_lease_grant(body)),
            Body::LeaseRevoke(body) => (command::LEASE_REVOKE, self.write_lease_revoke(body)),
            Body::MemberAttributes(body) => {
                (command::MEMBER_ATTRIBUTES, self.write_attributes(body))
            }
            Body::ClusterVersion(body) => (
                command::CLUSTER_VERSION,
                self.write_cluster_version(body, &[]),
            ),
            Body::LeaseCheckpoints(body) => (
                command::CLUSTER_VERSION,
                self.write_cluster_version(&body.cluster_version, &body.checkpoints),
            ),
            Body::Quota(body) => (command::QUOTA, self.write_quota(body)),
            Body::Alarm(body) => (command::ALARM, self.write_alarm(body)),
            Body::Auth(body) => (command::AUTH, auth::write(&mut self.builder, body)),
            Body::Downgrade(body) => (command::DOWNGRADE, self.write_downgrade(body)),
            Body::Settings(body) => (command::SETTINGS, self.write_settings(body)),
        })
    }

    /// An empty string is omitted, and reads back as empty.
    fn write_optional_bytes(&mut self, bytes: &[u8]) -> Option<WIPOffset<&'static [u8]>> {
        // A flatbuffer byte string is a byte vector with a trailing zero. The builder copies a byte string in one piece, which it
        // does not do for a vector.
        (!bytes.is_empty()).then(|| self.builder.create_byte_string(bytes))
    }

    fn write_value(&mut self, put: &Put<'_>) -> Option<WIPOffset<&'static [u8]>> {
        let value = match &mut self.allowance {
            _ if put.value.is_empty() => return None,
            Some(allowance) => self.packer.pack(put.value, allowance),
            None => put.value,
        };
        // Size the buffer for a large first value up front, to avoid repeated doubling.
        let length = put.key.len() + value.len() + FRAME_BYTES;
        if length >= MIN_ZERO_COPY_BYTES && self.builder.unfinished_data().is_empty() {
            self.builder = FlatBufferBuilder::with_capacity(length);
        }
        let written = self.builder.create_byte_string(value);
        self.packer.release_buffer();
        Some(written)
    }

    fn write_put(&mut self, body: &Put<'_>) -> Table {
        let value = self.write_value(body);
        let key = self.builder.create_byte_string(body.key);
        let flags = flag(body.prev_kv, put::PREV_KV)
            | flag(body.ignore_value, put::IGNORE_VALUE)
            | flag(body.ignore_lease, put::IGNORE_LEASE);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(put::LEASE, body.lease, 0);
        if let Some(value) = value {
            builder.push_slot_always(put::VALUE, value);
        }
        builder.push_slot_always(put::KEY, key);
        builder.push_slot(put::FLAGS, flags, 0);
        builder.end_table(start)
    }

    fn write_delete_range(&mut self, body: &DeleteRange<'_>) -> Table {
        let range_end = self.write_optional_bytes(body.range_end);
        let key = self.builder.create_byte_string(body.key);
        let builder = &mut self.builder;
        let start = builder.start_table();
        if let Some(range_end) = range_end {
            builder.push_slot_always(delete_range::RANGE_END, range_end);
        }
        builder.push_slot_always(delete_range::KEY, key);
        let flags = flag(body.prev_kv, delete_range::PREV_KV);
        builder.push_slot(delete_range::FLAGS, flags, 0);
        builder.end_table(start)
    }

    fn write_range(&mut self, body: &RangeRequest<'_>) -> Table {
        let range_end = self.write_optional_bytes(body.range_end);
        let key = self.builder.create_byte_string(body.key);
        let flags = flag(body.keys_only, range::KEYS_ONLY)
            | flag(body.count_only, range::COUNT_ONLY)
            | flag(body.serializable, range::SERIALIZABLE);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(range::LIMIT, body.limit, 0);
        builder.push_slot(range::REVISION, body.revision, 0);
        builder.push_slot(range::MIN_MOD_REVISION, body.min_mod_revision, 0);
        builder.push_slot(range::MAX_MOD_REVISION, body.max_mod_revision, 0);
        builder.push_slot(range::MIN_CREATE_REVISION, body.min_create_revision, 0);
        builder.push_slot(range::MAX_CREATE_REVISION, body.max_create_revision, 0);
        if let Some(range_end) = range_end {
            builder.push_slot_always(range::RANGE_END, range_end);
        }
        builder.push_slot_always(range::KEY, key);
        builder.push_slot(range::SORT_ORDER, order_number(body.sort_order), 0);
        builder.push_slot(range::SORT_TARGET, target_number(body.sort_target), 0);
        builder.push_slot(range::FLAGS, flags, 0);
        builder.end_table(start)
    }

    fn write_compare(&mut self, body: &Compare<'_>) -> Table {
        let (target, number, value): (u8, i64, &[u8]) = match body.target {
            CompareTarget::Version(number) => (0, number, &[]),
            CompareTarget::Create(number) => (1, number, &[]),
            CompareTarget::Mod(number) => (2, number, &[]),
            CompareTarget::Value(value) => (3, 0, value),
            CompareTarget::Lease(number) => (4, number, &[]),
            CompareTarget::Unknown => (compare::UNKNOWN, 0, &[]),
        };
        let relation = match body.relation {
            Relation::Equal => 0,
            Relation::Greater => 1,
            Relation::Less => 2,
            Relation::NotEqual => 3,
            Relation::Unknown => compare::UNKNOWN,
        };
        let value = self.write_optional_bytes(value);
        let range_end = self.write_optional_bytes(body.range_end);
        let key = self.builder.create_byte_string(body.key);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(compare::NUMBER, number, 0);
        if let Some(value) = value {
            builder.push_slot_always(compare::VALUE, value);
        }
        if let Some(range_end) = range_end {
            builder.push_slot_always(compare::RANGE_END, range_end);
        }
        builder.push_slot_always(compare::KEY, key);
        builder.push_slot(compare::TARGET, target, 0);
        builder.push_slot(compare::RELATION, relation, 0);
        builder.end_table(start)
    }

    fn write_txn(&mut self, body: &Txn<'_>, depth: usize) -> Result<Table, CommandError> {
        if depth > MAX_TXN_DEPTH {
            return Err(CommandError::TooDeep);
        }
        let failure = self.write_operations(&body.failure, depth)?;
        let success = self.write_operations(&body.success, depth)?;
        for compare in &body.compares {
            let table = self.write_compare(compare);
            self.tables.push(table);
        }
        let compares = self.write_tables(body.compares.len());
        let builder = &mut self.builder;
        let start = builder.start_table();
        for (slot, tables) in [
            (txn::FAILURE, failure),
            (txn::SUCCESS, success),
            (txn::COMPARES, compares),
        ] {
            if let Some(tables) = tables {
                builder.push_slot_always(slot, tables);
            }
        }
        Ok(builder.end_table(start))
    }

    fn write_operations(
        &mut self,
        operations: &[Operation<'_>],
        depth: usize,
    ) -> Result<Option<Tables>, CommandError> {
        for operation in operations {
            let table = self.write_operation(operation, depth)?;
            self.tables.push(table);
        }
        Ok(self.write_tables(operations.len()))
    }

    /// Writes a vector of the last `count` tables, and removes them from the stack.
    fn write_tables(&mut self, count: usize) -> Option<Tables> {
        let start = self.tables.len() - count;
        let vector = (count > 0).then(|| self.builder.create_vector(&self.tables[start..]));
        self.tables.truncate(start);
        vector
    }

    fn write_operation(
        &mut self,
        operation: &Operation<'_>,
        depth: usize,
    ) -> Result<Table, CommandError> {
        let (member, body) = match operation {
            Operation::Range(body) => (operation::RANGE, Some(self.write_range(body))),
            Operation::Put(body) => (operation::PUT, Some(self.write_put(body))),
            Operation::DeleteRange(body) => {
                (operation::DELETE_RANGE, Some(self.write_delete_range(body)))
            }
            Operation::Txn(body) => (operation::TXN, Some(self.write_txn(body, depth + 1)?)),
            Operation::Unset => (0, None),
        };
        let body: Option<WIPOffset<UnionWIPOffset>> = body.map(|table| table.as_union_value());
        let builder = &mut self.builder;
        let start = builder.start_table();
        if let Some(body) = body {
            builder.push_slot_always(operation::BODY, body);
            builder.push_slot_always(operation::BODY_TYPE, member);
        }
        Ok(builder.end_table(start))
    }

    fn write_compact(&mut self, body: &Compact) -> Table {
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(compact::REVISION, body.revision, 0);
        let flags = flag(body.physical, compact::PHYSICAL);
        builder.push_slot(compact::FLAGS, flags, 0);
        builder.end_table(start)
    }

    fn write_lease_grant(&mut self, body: &LeaseGrant) -> Table {
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(lease_grant::ID, body.id, 0);
        builder.push_slot(lease_grant::TTL, body.ttl, 0);
        builder.end_table(start)
    }

    fn write_lease_revoke(&mut self, body: &LeaseRevoke) -> Table {
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(lease_revoke::ID, body.id, 0);
        builder.push_slot(lease_revoke::EXPIRED_IN_TERM, body.expired_in_term, 0);
        builder.end_table(start)
    }

    fn write_attributes(&mut self, body: &MemberAttributes<'_>) -> Table {
        let client_urls = self.write_optional_bytes(body.client_urls);
        let name = self.write_optional_bytes(body.name);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(member_attributes::MEMBER, body.member, 0);
        builder.push_slot(member_attributes::FORMAT, body.format, 0);
        for (slot, bytes) in [
            (member_attributes::CLIENT_URLS, client_urls),
            (member_attributes::NAME, name),
        ] {
            if let Some(bytes) = bytes {
                builder.push_slot_always(slot, bytes);
            }
        }
        builder.end_table(start)
    }

    fn write_cluster_version(
        &mut self,
        body: &ClusterVersion<'_>,
        checkpoints: &[LeaseCheckpoint],
    ) -> Table {
        let checkpoints = self.write_optional_bytes(&LeaseCheckpoint::encode_all(checkpoints));
        let version = self.write_optional_bytes(body.version);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(cluster_version::FORMAT, body.format, 0);
        builder.push_slot(cluster_version::JUMP_FLOOR, body.jump_floor, 0);
        if let Some(version) = version {
            builder.push_slot_always(cluster_version::VERSION, version);
        }
        if let Some(checkpoints) = checkpoints {
            builder.push_slot_always(cluster_version::LEASE_CHECKPOINTS, checkpoints);
        }
        builder.end_table(start)
    }

    fn write_quota(&mut self, body: &QuotaChange<'_>) -> Table {
        let prefix = self.builder.create_byte_string(body.prefix);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(quota::BYTES, body.limit.bytes, 0);
        builder.push_slot(quota::KEYS, body.limit.keys, 0);
        builder.push_slot(quota::COUNT_KEYS, body.count_keys, 0);
        builder.push_slot_always(quota::PREFIX, prefix);
        builder.end_table(start)
    }

    fn write_alarm(&mut self, body: &AlarmChange) -> Table {
        let flags = flag(body.ends, alarm::DISARM)
            | flag(body.cause == AlarmCause::Comparison, alarm::FOUND);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(alarm::KIND, body.alarm.kind, 0);
        builder.push_slot(alarm::MEMBER, body.alarm.member, 0);
        builder.push_slot(alarm::FLAGS, flags, 0);
        builder.end_table(start)
    }

    fn write_settings(&mut self, body: &ReplaceSettings<'_>) -> Table {
        let encoded = self.write_optional_bytes(body.encoded);
        let builder = &mut self.builder;
        let start = builder.start_table();
        builder.push_slot(settings::EXPECTED_HASH, body.expected_hash, 0);
        if let Some(encoded) = encoded {
            builder.push_slot_always(settings::ENCODED, encoded);
        }
        builder.end_table(start)
    }

    fn write_downgrade(&mut self, body: &Downgrade<'_>) -> Table {
        let target = self.write_optional_bytes(body.target);
        let builder = &mut self.builder;
        let start = builder.start_table();
        if let Some(target) = target {
            builder.push_slot_always(downgrade::TARGET, target);
        }
        builder.end_table(start)
    }
}

fn flag(set: bool, bit: u8) -> u8 {
    if set { bit } else { 0 }
}

/// Validation rejects an unknown order. If one is encoded anyway, it becomes `None`.
fn order_number(order: SortOrder) -> u8 {
    match order {
        SortOrder::None | SortOrder::Unknown => 0,
        SortOrder::Ascend => 1,
        SortOrder::Descend => 2,
    }
}

/// Validation rejects an unknown target. If one is encoded anyway, it becomes `Key`.
fn target_number(target: SortTarget) -> u8 {
    match target {
        SortTarget::Key | SortTarget::Unknown => 0,
        SortTarget::Version => 1,
        SortTarget::Create => 2,
        SortTarget::Mod => 3,
        SortTarget::Value => 4,
    }
}
