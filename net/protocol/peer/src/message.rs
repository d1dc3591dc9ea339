//! The encoding of Raft messages as frames.
//!
//! A frame holds the length of a FlatBuffers table (4 bytes, little-endian), the table (`Message` in `peer.fbs`), and then the
//! concatenated payloads of the entries or proposals.

use crate::frame::FrameKind;
use crate::output::Output;
use crate::table::{Malformed, Slot, Table, entry};
use bytes::Bytes;
use flatbuffers::FlatBufferBuilder;
use reeve_raft::{
    Body, ConfigurationState, Entry, EntryKind, LogPoint, MemberId, Message, ReadContext, Report,
    SnapshotPoint,
};
use std::sync::Arc;

/// The flatbuffer identifier of a message table.
const IDENTIFIER: &str = "RVM1";

/// The size of an entry's descriptor: term, length and kind.
const ENTRY_BYTES: usize = 13;

/// Fields of the table.
mod field {
    use super::Slot;
    pub(super) const FROM: Slot = 1;
    pub(super) const TO: Slot = 2;
    pub(super) const TERM: Slot = 3;
    pub(super) const KIND: Slot = 4;
    pub(super) const POINT_INDEX: Slot = 5;
    pub(super) const POINT_TERM: Slot = 6;
    pub(super) const INDEX: Slot = 7;
    pub(super) const COMMIT: Slot = 8;
    pub(super) const NUMBER: Slot = 9;
    pub(super) const INCARNATION: Slot = 10;
    pub(super) const FLAG: Slot = 11;
    pub(super) const ENTRY_KIND: Slot = 12;
    pub(super) const ENTRIES: Slot = 13;
    pub(super) const LENGTHS: Slot = 14;
    pub(super) const CONFIGURATION: Slot = 15;
}

/// Kinds of messages.
mod kind {
    pub(super) const PRE_VOTE: u8 = 1;
    pub(super) const PRE_VOTE_RESPONSE: u8 = 2;
    pub(super) const VOTE: u8 = 3;
    pub(super) const VOTE_RESPONSE: u8 = 4;
    pub(super) const APPEND: u8 = 5;
    /// Also an offer: see [`Decoder`](super::Decoder).
    pub(super) const APPEND_RESPONSE: u8 = 6;
    pub(super) const APPEND_REJECTED: u8 = 7;
    pub(super) const HEARTBEAT: u8 = 8;
    pub(super) const HEARTBEAT_RESPONSE: u8 = 9;
    pub(super) const COMMIT: u8 = 10;
    pub(super) const SNAPSHOT: u8 = 11;
    pub(super) const TIMEOUT_NOW: u8 = 12;
    pub(super) const READ_INDEX: u8 = 13;
    pub(super) const READ_INDEX_RESPONSE: u8 = 14;
    pub(super) const PROPOSE: u8 = 15;
    pub(super) const PROPOSE_REFUSED: u8 = 16;
    pub(super) const NEWER_TERM: u8 = 17;
}

/// The flags of follower commit, in the highest bits of the field `number`. No counter reaches these bits.
mod bit {
    /// In a heartbeat, and echoed in its response.
    pub(super) const WANTS_REPORT: u64 = 1 << 63;
    /// In a heartbeat response.
    pub(super) const IS_REPORT: u64 = 1 << 62;
    /// In a read index request and in its response.
    pub(super) const PROVISIONAL: u64 = 1 << 63;
}

/// The table's fields other than sender, recipient and term. Fields that a kind does not use are zero and are omitted.
#[derive(Default)]
struct Fields {
    kind: u8,
    point: LogPoint,
    index: u64,
    commit: u64,
    number: u64,
    incarnation: u64,
    flag: bool,
    entry_kind: u8,
}

impl Fields {
    fn of(body: &Body) -> Fields {
        let fields = |kind| Fields {
            kind,
            ..Fields::default()
        };
        match body {
            Body::PreVote { last } => fields(kind::PRE_VOTE).with_point(*last),
            Body::PreVoteResponse {
                campaign_term,
                granted,
            } => fields(kind::PRE_VOTE_RESPONSE)
                .with_number(*campaign_term)
                .with_flag(*granted),
            Body::Vote { last, transfer } => {
                fields(kind::VOTE).with_point(*last).with_flag(*transfer)
            }
            Body::VoteResponse { granted } => fields(kind::VOTE_RESPONSE).with_flag(*granted),
            Body::Append {
                previous, commit, ..
            } => fields(kind::APPEND)
                .with_point(*previous)
                .with_commit(*commit),
            Body::AppendResponse { index } | Body::Offer { index } => {
                fields(kind::APPEND_RESPONSE).with_index(*index)
            }
            Body::AppendRejected { previous, hint } => fields(kind::APPEND_REJECTED)
                .with_point(*hint)
                .with_index(*previous),
            Body::Heartbeat {
                round,
                wants_report,
            } => fields(kind::HEARTBEAT)
                .with_number(*round)
                .with_bit(bit::WANTS_REPORT, *wants_report),
            Body::HeartbeatResponse {
                round,
                commit,
                matched,
                report,
            } => fields(kind::HEARTBEAT_RESPONSE)
                .with_number(*round)
                .with_bit(bit::WANTS_REPORT, *report != Report::NotRequested)
                .with_bit(bit::IS_REPORT, *report == Report::Given)
                .with_commit(*commit)
                .with_index(*matched),
            Body::Commit { point } => fields(kind::COMMIT).with_point(*point),
            Body::Snapshot { point: snapshot } => fields(kind::SNAPSHOT).with_point(snapshot.point),
            Body::TimeoutNow => fields(kind::TIMEOUT_NOW),
            Body::ReadIndex {
                context,
                accepts_provisional,
            } => fields(kind::READ_INDEX)
                .with_context(*context)
                .with_bit(bit::PROVISIONAL, *accepts_provisional),
            Body::ReadIndexResponse {
                context,
                index,
                is_provisional,
            } => fields(kind::READ_INDEX_RESPONSE)
                .with_context(*context)
                .with_bit(bit::PROVISIONAL, *is_provisional)
                .with_index(*index),
            Body::Propose { id, kind, .. } => Fields {
                entry_kind: kind.to_byte(),
                ..fields(kind::PROPOSE).with_number(*id)
            },
            Body::ProposeRefused { id } => fields(kind::PROPOSE_REFUSED).with_number(*id),
            Body::NewerTerm => fields(kind::NEWER_TERM),
        }
    }

    fn with_point(self, point: LogPoint) -> Self {
        Fields { point, ..self }
    }

    fn with_index(self, index: u64) -> Self {
        Fields { index, ..self }
    }

    fn with_commit(self, commit: u64) -> Self {
        Fields { commit, ..self }
    }

    fn with_number(self, number: u64) -> Self {
        Fields { number, ..self }
    }

    /// Adds a flag to the number, which must have been set before.
    fn with_bit(self, bit: u64, is_set: bool) -> Self {
        let number = self.number | if is_set { bit } else { 0 };
        Fields { number, ..self }
    }

    fn with_flag(self, flag: bool) -> Self {
        Fields { flag, ..self }
    }

    fn with_context(self, context: ReadContext) -> Self {
        Fields {
            number: context.number,
            incarnation: context.incarnation,
            ..self
        }
    }
}

/// Encodes messages, reusing its buffers.
#[derive(Default)]
pub struct Encoder {
    builder: FlatBufferBuilder<'static>,
    entry_headers: Vec<u8>,
    lengths: Vec<u32>,
    head: Vec<u8>,
}

impl std::fmt::Debug for Encoder {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Encoder {
    /// Appends a message as a frame. Entry indexes are not encoded, because an append's entries always follow its `previous`
    /// without gaps.
    pub fn push_message(&mut self, message: &Message, output: &mut Output) {
        self.entry_headers.clear();
        self.lengths.clear();
        let mut configuration = Bytes::new();
        match &message.body {
            Body::Append { entries, .. } => {
                self.entry_headers.reserve(entries.len() * ENTRY_BYTES);
                for entry in entries.iter() {
                    self.entry_headers
                        .extend_from_slice(&entry.term.to_le_bytes());
                    let length = length(&entry.data).to_le_bytes();
                    self.entry_headers.extend_from_slice(&length);
                    self.entry_headers.push(entry.kind.to_byte());
                }
            }
            Body::Propose { data, .. } => self.lengths.extend(data.iter().map(length)),
            Body::Snapshot { point } => configuration = point.configuration.to_bytes(),
            _ => {}
        }
        self.write_table(message, &configuration);
        let table = self.builder.finished_data();
        self.head.clear();
        self.head
            .extend_from_slice(&(table.len() as u32).to_le_bytes());
        self.head.extend_from_slice(table);
        self.builder.reset();
        let kind = FrameKind::Message;
        match &message.body {
            Body::Append { entries, .. } => {
                output.push_gathered(kind, &self.head, entries.iter().map(|entry| &entry.data));
            }
            Body::Propose { data, .. } => output.push_gathered(kind, &self.head, data.iter()),
            _ => output.push_gathered(kind, &self.head, [].iter()),
        }
    }

    fn write_table(&mut self, message: &Message, configuration: &[u8]) {
        let builder = &mut self.builder;
        let bytes = |builder: &mut FlatBufferBuilder<'static>, bytes: &[u8]| {
            (!bytes.is_empty()).then(|| builder.create_vector(bytes))
        };
        let entries = bytes(builder, &self.entry_headers);
        let configuration = bytes(builder, configuration);
        let lengths = (!self.lengths.is_empty()).then(|| builder.create_vector(&self.lengths));
        let fields = Fields::of(&message.body);
        let start = builder.start_table();
        for (slot, value) in [
            (field::FROM, message.from),
            (field::TO, message.to),
            (field::TERM, message.term),
            (field::POINT_INDEX, fields.point.index),
            (field::POINT_TERM, fields.point.term),
            (field::INDEX, fields.index),
            (field::COMMIT, fields.commit),
            (field::NUMBER, fields.number),
            (field::INCARNATION, fields.incarnation),
        ] {
            builder.push_slot(entry(slot), value, 0);
        }
        if let Some(entries) = entries {
            builder.push_slot_always(entry(field::ENTRIES), entries);
        }
        if let Some(lengths) = lengths {
            builder.push_slot_always(entry(field::LENGTHS), lengths);
        }
        if let Some(configuration) = configuration {
            builder.push_slot_always(entry(field::CONFIGURATION), configuration);
        }
        builder.push_slot(entry(field::KIND), fields.kind, 0);
        builder.push_slot(entry(field::FLAG), u8::from(fields.flag), 0);
        builder.push_slot(entry(field::ENTRY_KIND), fields.entry_kind, 0);
        let root = builder.end_table(start);
        builder.finish(root, Some(IDENTIFIER));
    }
}

/// The length of a payload, saturated at a value that no frame can hold.
fn length(data: &Bytes) -> u32 {
    u32::try_from(data.len()).unwrap_or(u32::MAX)
}

/// Decodes the messages of one connection, in their order.
///
/// An offer has the same bytes as an append response. Only a leader sends offers and heartbeats, and it acknowledges no entries in its
/// own term. So those bytes are an offer if the connection has carried a heartbeat of that term. An offer that precedes the first
/// heartbeat of a new connection is read as a response, which a follower ignores. Raft treats that like any lost offer.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The sender and the term of the last heartbeat.
    leader: Option<(MemberId, u64)>,
}

impl Decoder {
    /// Decodes the content of a frame of kind [`FrameKind::Message`]. Entry payloads are slices of `content`, not copies.
    ///
    /// # Errors
    /// [`Malformed`] if the encoding is invalid. Whether the decoded values are consistent is left to Raft to check.
    pub fn decode(&mut self, content: &Bytes) -> Result<Message, Malformed> {
        let mut message = read_message(content)?;

        let sender = Some((message.from, message.term));
        match message.body {
            Body::Heartbeat { .. } => self.leader = sender,
            Body::AppendResponse { index } if self.leader == sender => {
                message.body = Body::Offer { index };
            }
            _ => {}
        }
        Ok(message)
    }
}

fn read_message(content: &Bytes) -> Result<Message, Malformed> {
    let (head, _) = content.split_first_chunk::<4>().ok_or(Malformed::Bounds)?;
    let length = u32::from_le_bytes(*head) as usize;
    let end = length.checked_add(4).ok_or(Malformed::Bounds)?;
    let table = content.get(4..end).ok_or(Malformed::Bounds)?;
    let table = Table::root(table, IDENTIFIER)?;
    let mut data = Payloads {
        content,
        position: end,
    };
    let message = Message {
        from: table.u64(field::FROM)?,
        to: table.u64(field::TO)?,
        term: table.u64(field::TERM)?,
        body: body(&table, &mut data)?,
    };
    if data.position == content.len() {
        Ok(message)
    } else {
        Err(Malformed::Field(
            "data: longer than the sum of the entry lengths",
        ))
    }
}

fn body(table: &Table<'_>, data: &mut Payloads<'_>) -> Result<Body, Malformed> {
    let index = || table.u64(field::INDEX);
    let commit = || table.u64(field::COMMIT);
    let number = || table.u64(field::NUMBER);
    let has_bit = |bit: u64| number().map(|number| number & bit != 0);
    let round = || number().map(|number| number & !(bit::WANTS_REPORT | bit::IS_REPORT));
    let flag = || table.u8(field::FLAG).map(|flag| flag != 0);
    let point = || point(table);
    let context = || context(table);

    Ok(match table.u8(field::KIND)? {
        kind::PRE_VOTE => Body::PreVote { last: point()? },
        kind::PRE_VOTE_RESPONSE => Body::PreVoteResponse {
            campaign_term: number()?,
            granted: flag()?,
        },
        kind::VOTE => Body::Vote {
            last: point()?,
            transfer: flag()?,
        },
        kind::VOTE_RESPONSE => Body::VoteResponse { granted: flag()? },
        kind::APPEND => Body::Append {
            previous: point()?,
            entries: entries(table, point()?, data)?,
            commit: commit()?,
        },
        kind::APPEND_RESPONSE => Body::AppendResponse { index: index()? },
        kind::APPEND_REJECTED => Body::AppendRejected {
            previous: index()?,
            hint: point()?,
        },
        kind::HEARTBEAT => Body::Heartbeat {
            round: round()?,
            wants_report: has_bit(bit::WANTS_REPORT)?,
        },
        kind::HEARTBEAT_RESPONSE => Body::HeartbeatResponse {
            round: round()?,
            commit: commit()?,
            matched: index()?,
            report: report(number()?),
        },
        kind::COMMIT => Body::Commit { point: point()? },
        kind::SNAPSHOT => Body::Snapshot {
            point: SnapshotPoint {
                point: point()?,
                configuration: configuration(table)?,
            },
        },
        kind::TIMEOUT_NOW => Body::TimeoutNow,
        kind::READ_INDEX => Body::ReadIndex {
            context: context()?,
            accepts_provisional: has_bit(bit::PROVISIONAL)?,
        },
        kind::READ_INDEX_RESPONSE => Body::ReadIndexResponse {
            context: context()?,
            index: index()?,
            is_provisional: has_bit(bit::PROVISIONAL)?,
        },
        kind::PROPOSE => Body::Propose {
            id: number()?,
            kind: entry_kind(table.u8(field::ENTRY_KIND)?)?,
            data: proposals(table, data)?,
        },
        kind::PROPOSE_REFUSED => Body::ProposeRefused { id: number()? },
        kind::NEWER_TERM => Body::NewerTerm,
        _ => return Err(Malformed::Field("kind")),
    })
}

fn point(table: &Table<'_>) -> Result<LogPoint, Malformed> {
    Ok(LogPoint {
        index: table.u64(field::POINT_INDEX)?,
        term: table.u64(field::POINT_TERM)?,
    })
}

fn context(table: &Table<'_>) -> Result<ReadContext, Malformed> {
    Ok(ReadContext {
        incarnation: table.u64(field::INCARNATION)?,
        number: table.u64(field::NUMBER)? & !bit::PROVISIONAL,
    })
}

fn report(number: u64) -> Report {
    if number & bit::IS_REPORT != 0 {
        Report::Given
    } else if number & bit::WANTS_REPORT != 0 {
        Report::Declined
    } else {
        Report::NotRequested
    }
}

fn entry_kind(byte: u8) -> Result<EntryKind, Malformed> {
    EntryKind::from_byte(byte).ok_or(Malformed::Field("entry_kind"))
}

fn configuration(table: &Table<'_>) -> Result<ConfigurationState, Malformed> {
    let bytes = table.vector(field::CONFIGURATION, 1)?;
    ConfigurationState::from_bytes(bytes).map_err(|_| Malformed::Field("configuration"))
}

fn entries(
    table: &Table<'_>,
    previous: LogPoint,
    data: &mut Payloads<'_>,
) -> Result<Arc<[Entry]>, Malformed> {
    let (entry_headers, rest) = table.vector(field::ENTRIES, 1)?.as_chunks::<ENTRY_BYTES>();
    if !rest.is_empty() {
        return Err(Malformed::Field("entries"));
    }
    let entry = |(offset, description): (u64, &[u8; ENTRY_BYTES])| {
        let [t0, t1, t2, t3, t4, t5, t6, t7, l0, l1, l2, l3, kind] = *description;
        let index = previous.index.checked_add(1 + offset);
        Ok(Entry {
            term: u64::from_le_bytes([t0, t1, t2, t3, t4, t5, t6, t7]),
            index: index.ok_or(Malformed::Field("point_index"))?,
            kind: entry_kind(kind)?,
            data: data.take(u32::from_le_bytes([l0, l1, l2, l3]))?,
        })
    };
    let entries: Result<Vec<Entry>, Malformed> = (0..).zip(entry_headers).map(entry).collect();
    entries.map(Arc::from)
}

fn proposals(table: &Table<'_>, data: &mut Payloads<'_>) -> Result<Vec<Bytes>, Malformed> {
    let (lengths, _) = table.vector(field::LENGTHS, 4)?.as_chunks::<4>();
    lengths
        .iter()
        .map(|length| data.take(u32::from_le_bytes(*length)))
        .collect()
}

/// The payloads after the table.
struct Payloads<'a> {
    content: &'a Bytes,
    position: usize,
}

impl Payloads<'_> {
    fn take(&mut self, length: u32) -> Result<Bytes, Malformed> {
        let end = self.position.checked_add(length as usize);
        match end.filter(|end| *end <= self.content.len()) {
            Some(end) => {
                let data = self.content.slice(self.position..end);
                self.position = end;
                Ok(data)
            }
            None => Err(Malformed::Field(
                "data: shorter than the sum of the entry lengths",
            )),
        }
    }
}

/// Builds the rejection that the recipient of a proposal would send; `None` if `message` is not a proposal. The transport delivers
/// this rejection locally when it is certain that the proposal was never sent.
#[must_use]
pub fn refused_proposal(message: &Message) -> Option<Message> {
    match message.body {
        Body::Propose { id, .. } => Some(Message {
            from: message.to,
            to: message.from,
            term: message.term,
            body: Body::ProposeRefused { id },
        }),
        _ => None,
    }
}
