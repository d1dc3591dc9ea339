//! Converts protobuf to JSON as Go's `protojson` does, with the field names of the `.proto` file.
//!
//! The message may arrive in pieces. Each field is written as soon as it is complete, and large fields even earlier, so neither a
//! response nor a value has to be held in memory as a whole. This relies on the server's encoders writing the elements of a repeated field consecutively. A message that is
//! converted in one piece has its fields in declaration order, as in Go.

use crate::schema::{Field, Kind, Message};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::encoding::{WireType, decode_varint};

/// The bytes are not a valid message of the expected type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the response is not a valid message of the expected type")]
pub struct BadMessage;

/// A nested message or a byte string of at least this size is converted while it arrives.
const MIN_STREAMED_BYTES: usize = 16 * 1024;

/// Converts one message incrementally.
#[derive(Debug)]
pub struct JsonWriter {
    object: Object,
    /// The large nested messages that are being converted, outermost first, each with the position at which it ends.
    nested: Vec<(Object, usize)>,
    /// The position at which the large byte string that is being converted ends.
    string_end: Option<usize>,
    /// The number of bytes that have been converted.
    position: usize,
    /// The bytes of an incomplete field.
    partial: Vec<u8>,
}

/// An object that is being written.
#[derive(Debug)]
struct Object {
    descriptor: &'static Message,
    is_empty: bool,
    /// The field number of the array that is open.
    list: Option<u32>,
}

impl JsonWriter {
    /// A writer for one message of this type.
    #[must_use]
    pub fn new(descriptor: &'static Message) -> Self {
        JsonWriter {
            object: Object::new(descriptor),
            nested: Vec::new(),
            string_end: None,
            position: 0,
            partial: Vec::new(),
        }
    }

    /// Converts the next bytes of the message.
    pub fn push(&mut self, piece: &[u8], into: &mut Vec<u8>) -> Result<(), BadMessage> {
        if self.partial.is_empty() {
            let rest = self.convert(piece, into)?;
            self.partial.extend_from_slice(rest);
            return Ok(());
        }
        let mut input = std::mem::take(&mut self.partial);
        input.extend_from_slice(piece);
        let rest = self.convert(&input, into)?.len();
        input.drain(..input.len() - rest);
        self.partial = input;
        Ok(())
    }

    /// Converts as much of `input` as possible, and returns the rest.
    fn convert<'a>(
        &mut self,
        mut input: &'a [u8],
        into: &mut Vec<u8>,
    ) -> Result<&'a [u8], BadMessage> {
        loop {
            if let Some(end) = self.string_end {
                // Base64 encodes groups of three bytes, and only the last group may be shorter.
                let missing = end - self.position;
                let count = if missing <= input.len() {
                    missing
                } else {
                    input.len() / 3 * 3
                };
                write_base64(self.consume(&mut input, count), into)?;
                if count < missing {
                    return Ok(input);
                }
                into.push(b'"');
                self.string_end = None;
            }
            let (object, end) = match self.nested.last_mut() {
                Some((object, end)) => (object, *end),
                None => (&mut self.object, usize::MAX),
            };
            let available = input.get(..end - self.position).unwrap_or(input);
            let converted = available.len() - object.fields(available, into)?.len();
            if self.position + converted == end {
                object.end(into);
                self.nested.pop();
                self.consume(&mut input, converted);
                continue;
            }
            let (_, incomplete) = available.split_at(converted);
            let large = large_field(incomplete, object.descriptor)?;
            let Some((field, header_bytes, length)) = large else {
                self.consume(&mut input, converted);
                return Ok(input);
            };
            object.begin(field, into);
            self.consume(&mut input, converted + header_bytes);
            if length > end - self.position {
                return Err(BadMessage);
            }
            if let Kind::Message(descriptor) = field.kind {
                self.nested
                    .push((Object::new(descriptor), self.position + length));
            } else {
                into.push(b'"');
                self.string_end = Some(self.position + length);
            }
        }
    }

    /// Removes the first `count` bytes from `input` and returns them.
    fn consume<'a>(&mut self, input: &mut &'a [u8], count: usize) -> &'a [u8] {
        let (first, rest) = input.split_at(count);
        *input = rest;
        self.position += count;
        first
    }

    /// Completes the JSON after the last piece.
    pub fn finish(mut self, into: &mut Vec<u8>) -> Result<(), BadMessage> {
        if !self.partial.is_empty() || !self.nested.is_empty() || self.string_end.is_some() {
            return Err(BadMessage);
        }
        self.object.end(into);
        Ok(())
    }
}

/// Converts a complete message.
pub fn to_json(message: &[u8], descriptor: &'static Message) -> Result<Vec<u8>, BadMessage> {
    let mut text = Vec::with_capacity(message.len() * 2 + 64);
    write_message(message, descriptor, &mut text)?;
    Ok(text)
}

fn write_message(
    message: &[u8],
    descriptor: &'static Message,
    into: &mut Vec<u8>,
) -> Result<(), BadMessage> {
    let mut object = Object::new(descriptor);
    if is_in_order(message)? {
        object.fields(message, into)?;
    } else {
        let position = |number| {
            descriptor
                .fields
                .iter()
                .position(|field| field.number == number)
        };
        let mut fields = Vec::new();
        let mut rest = message;
        while let Some((number, _, after)) = split_field(rest)? {
            let length = rest.len() - after.len();
            fields.push((position(number), rest.get(..length).unwrap_or_default()));
            rest = after;
        }
        if !rest.is_empty() {
            return Err(BadMessage);
        }
        fields.sort_by_key(|(position, _)| *position);
        for (_, field) in fields {
            object.fields(field, into)?;
        }
    }
    object.end(into);
    Ok(())
}

/// Whether the fields of a complete message are ordered by number.
fn is_in_order(message: &[u8]) -> Result<bool, BadMessage> {
    let (mut rest, mut last) = (message, 0);
    while let Some((number, _, after)) = split_field(rest)? {
        if number < last {
            return Ok(false);
        }
        (last, rest) = (number, after);
    }
    if rest.is_empty() {
        Ok(true)
    } else {
        Err(BadMessage)
    }
}

/// The value of a field on the wire.
enum WireValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// A field's number and value, and the bytes that follow it.
type SplitField<'a> = (u32, WireValue<'a>, &'a [u8]);

/// Splits off the first field; `None` if it is incomplete.
fn split_field(bytes: &[u8]) -> Result<Option<SplitField<'_>>, BadMessage> {
    let mut rest = bytes;
    let Some(key) = varint(&mut rest)? else {
        return Ok(None);
    };
    let number = u32::try_from(key >> 3).map_err(|_| BadMessage)?;
    let wire_type = WireType::try_from(key & 7).map_err(|_| BadMessage)?;
    let Some(value) = varint(&mut rest)? else {
        return Ok(None);
    };
    match wire_type {
        WireType::Varint => Ok(Some((number, WireValue::Number(value), rest))),
        WireType::LengthDelimited => {
            let length = usize::try_from(value).map_err(|_| BadMessage)?;
            let parts = rest.split_at_checked(length);
            Ok(parts.map(|(value, rest)| (number, WireValue::Bytes(value), rest)))
        }
        _ => Err(BadMessage),
    }
}

/// If `bytes` starts with a large nested message or byte string, returns its field, the length of its header and its own length.
fn large_field(
    bytes: &[u8],
    descriptor: &'static Message,
) -> Result<Option<(&'static Field, usize, usize)>, BadMessage> {
    let mut rest = bytes;
    let Some(key) = varint(&mut rest)? else {
        return Ok(None);
    };
    let Some(length) = varint(&mut rest)? else {
        return Ok(None);
    };
    let length = usize::try_from(length).map_err(|_| BadMessage)?;
    let is_large = key & 7 == WireType::LengthDelimited as u64 && length >= MIN_STREAMED_BYTES;
    let field = u32::try_from(key >> 3)
        .ok()
        .and_then(|number| descriptor.field(number));
    let field =
        field.filter(|field| is_large && matches!(field.kind, Kind::Message(_) | Kind::Bytes));
    Ok(field.map(|field| (field, bytes.len() - rest.len(), length)))
}

/// Reads a varint; `None` if it is incomplete.
fn varint(rest: &mut &[u8]) -> Result<Option<u64>, BadMessage> {
    const MAX_VARINT_BYTES: usize = 10;
    let is_terminated = rest.iter().take(MAX_VARINT_BYTES).any(|byte| *byte < 0x80);
    if is_terminated {
        decode_varint(rest).map(Some).map_err(|_| BadMessage)
    } else if rest.len() < MAX_VARINT_BYTES {
        Ok(None)
    } else {
        Err(BadMessage)
    }
}

impl Object {
    fn new(descriptor: &'static Message) -> Self {
        Object {
            descriptor,
            is_empty: true,
            list: None,
        }
    }

    /// Writes all complete fields and returns the remaining bytes.
    fn fields<'a>(&mut self, bytes: &'a [u8], into: &mut Vec<u8>) -> Result<&'a [u8], BadMessage> {
        let mut rest = bytes;
        while let Some((number, value, after)) = split_field(rest)? {
            // Fields that are not in the schema are not shown to clients.
            if let Some(field) = self.descriptor.field(number) {
                self.field(field, &value, into)?;
            }
            rest = after;
        }
        Ok(rest)
    }

    fn field(
        &mut self,
        field: &'static Field,
        value: &WireValue<'_>,
        into: &mut Vec<u8>,
    ) -> Result<(), BadMessage> {
        if let (true, WireValue::Bytes(packed)) = (field.is_list, value)
            && !matches!(field.kind, Kind::Text | Kind::Bytes | Kind::Message(_))
        {
            let mut rest = *packed;
            while !rest.is_empty() {
                let number = varint(&mut rest)?.ok_or(BadMessage)?;
                self.begin(field, into);
                write_value(field.kind, &WireValue::Number(number), into)?;
            }
            return Ok(());
        }
        let is_zero = match value {
            WireValue::Number(number) => *number == 0,
            WireValue::Bytes(bytes) => bytes.is_empty() && !matches!(field.kind, Kind::Message(_)),
        };
        if is_zero && !field.is_list && field.oneof.is_none() {
            return Ok(());
        }
        self.begin(field, into);
        write_value(field.kind, value, into)
    }

    /// Writes the separator and key that precede a value.
    fn begin(&mut self, field: &'static Field, into: &mut Vec<u8>) {
        if field.is_list && self.list == Some(field.number) {
            return into.push(b',');
        }
        self.end_list(into);
        into.push(if self.is_empty { b'{' } else { b',' });
        self.is_empty = false;
        into.push(b'"');
        into.extend_from_slice(field.name.as_bytes());
        into.extend_from_slice(b"\":");
        if field.is_list {
            self.list = Some(field.number);
            into.push(b'[');
        }
    }

    fn end_list(&mut self, into: &mut Vec<u8>) {
        if self.list.take().is_some() {
            into.push(b']');
        }
    }

    fn end(&mut self, into: &mut Vec<u8>) {
        self.end_list(into);
        if self.is_empty {
            into.push(b'{');
        }
        into.push(b'}');
    }
}

fn write_value(kind: Kind, value: &WireValue<'_>, into: &mut Vec<u8>) -> Result<(), BadMessage> {
    match (kind, value) {
        (Kind::Message(descriptor), WireValue::Bytes(message)) => {
            write_message(message, descriptor, into)?
        }
        (Kind::Text, WireValue::Bytes(text)) => write_text(&String::from_utf8_lossy(text), into),
        (Kind::Bytes, WireValue::Bytes(bytes)) => {
            into.push(b'"');
            write_base64(bytes, into)?;
            into.push(b'"');
        }
        (Kind::Bool, WireValue::Number(number)) => {
            into.extend_from_slice(if *number == 0 { b"false" } else { b"true" });
        }
        (Kind::Int32, WireValue::Number(number)) => {
            into.extend_from_slice((*number as i32).to_string().as_bytes());
        }
        (Kind::Uint32, WireValue::Number(number)) => {
            into.extend_from_slice((*number as u32).to_string().as_bytes());
        }
        (Kind::Int64, WireValue::Number(number)) => {
            into.extend_from_slice(format!("\"{}\"", *number as i64).as_bytes());
        }
        (Kind::Uint64, WireValue::Number(number)) => {
            into.extend_from_slice(format!("\"{number}\"").as_bytes());
        }
        (Kind::Enum(names), WireValue::Number(number)) => {
            let number = *number as i32;
            match names.values.iter().find(|(_, value)| *value == number) {
                Some((name, _)) => write_text(name, into),
                None => into.extend_from_slice(number.to_string().as_bytes()),
            }
        }
        _ => return Err(BadMessage),
    }
    Ok(())
}

fn write_base64(bytes: &[u8], into: &mut Vec<u8>) -> Result<(), BadMessage> {
    let start = into.len();
    into.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let encoded = into.get_mut(start..).unwrap_or_default();
    STANDARD
        .encode_slice(bytes, encoded)
        .map_err(|_| BadMessage)?;
    Ok(())
}

/// Writes a JSON string, with only the escapes that JSON requires.
pub fn write_text(text: &str, into: &mut Vec<u8>) {
    into.push(b'"');
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c < ' ' || c == '"' || c == '\\') {
        let (plain, after) = rest.split_at(at);
        into.extend_from_slice(plain.as_bytes());
        let special = after.as_bytes().first().copied().unwrap_or_default();
        match special {
            b'"' | b'\\' => into.extend_from_slice(&[b'\\', special]),
            0x08 => into.extend_from_slice(b"\\b"),
            0x0c => into.extend_from_slice(b"\\f"),
            b'\n' => into.extend_from_slice(b"\\n"),
            b'\r' => into.extend_from_slice(b"\\r"),
            b'\t' => into.extend_from_slice(b"\\t"),
            other => into.extend_from_slice(format!("\\u{other:04x}").as_bytes()),
        }
        rest = after.get(1..).unwrap_or_default();
    }
    into.extend_from_slice(rest.as_bytes());
    into.push(b'"');
}
