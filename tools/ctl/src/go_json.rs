//! Formats protobuf messages as Go's `encoding/json` formats the generated structs: `.proto` field names, unquoted numbers, base64
//! for bytes, and zero values omitted.

use crate::failure::Failure;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::encoding::{WireType, decode_varint};
use reeve_api::schema::{Field, Kind, Message, method};
use serde_json::{Map, Value};

/// Decodes a method's response into a JSON object. [`text`] puts the fields in order.
pub(crate) fn decode_response(path: &str, bytes: &[u8]) -> Result<Value, Failure> {
    let schema = method(path).ok_or_else(|| decode_failure(path))?;
    message(schema.response, bytes).ok_or_else(|| decode_failure(path))
}

fn decode_failure(path: &str) -> Failure {
    Failure::error(format!("{path} returned a response that cannot be decoded"))
}

/// Re-encodes a method's response with the fields in number order, as Go does. Servers may use any order.
pub(crate) fn in_order(path: &str, bytes: &[u8]) -> Result<Vec<u8>, Failure> {
    let schema = method(path).ok_or_else(|| decode_failure(path))?;
    sort_fields(schema.response, bytes).ok_or_else(|| decode_failure(path))
}

fn sort_fields(schema: &'static Message, bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut fields, mut rest) = (Vec::new(), bytes);
    while !rest.is_empty() {
        let start = rest;
        let key = decode_varint(&mut rest).ok()?;
        let number = u32::try_from(key >> 3).ok()?;
        let length = decode_varint(&mut rest).ok()?;
        let mut field = start.get(..start.len() - rest.len())?.to_vec();
        if key & 7 == WireType::LengthDelimited as u64 {
            let (value, after) = rest.split_at_checked(usize::try_from(length).ok()?)?;
            rest = after;
            match schema.field(number).map(|field| field.kind) {
                Some(Kind::Message(schema)) => field.extend(sort_fields(schema, value)?),
                _ => field.extend_from_slice(value),
            }
        }
        fields.push((number, field));
    }
    fields.sort_by_key(|(number, _)| *number);
    Some(fields.into_iter().flat_map(|(_, field)| field).collect())
}

/// Decodes a message into a JSON object.
pub(crate) fn message(schema: &'static Message, mut bytes: &[u8]) -> Option<Value> {
    let mut object = Map::new();
    while !bytes.is_empty() {
        let key = decode_varint(&mut bytes).ok()?;
        let value = match WireType::try_from(key & 7).ok()? {
            WireType::Varint => WireValue::Number(decode_varint(&mut bytes).ok()?),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                let (value, rest) = bytes.split_at_checked(length)?;
                bytes = rest;
                WireValue::Bytes(value)
            }
            _ => return None,
        };
        if let Some(field) = schema.field(u32::try_from(key >> 3).ok()?) {
            put(&mut object, field, value)?;
        }
    }
    Some(Value::Object(object))
}

enum WireValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

fn put(object: &mut Map<String, Value>, field: &Field, wire: WireValue<'_>) -> Option<()> {
    let is_zero = match &wire {
        WireValue::Number(number) => *number == 0,
        WireValue::Bytes(bytes) => bytes.is_empty() && !matches!(field.kind, Kind::Message(_)),
    };
    if is_zero && !field.is_list {
        return Some(());
    }
    let found = value(field.kind, wire)?;
    if !field.is_list {
        object.insert(field.name.to_owned(), found);
        return Some(());
    }
    let list = object
        .entry(field.name)
        .or_insert_with(|| Value::Array(Vec::new()));
    list.as_array_mut()?.push(found);
    Some(())
}

fn value(kind: Kind, wire: WireValue<'_>) -> Option<Value> {
    Some(match (kind, wire) {
        (Kind::Bool, WireValue::Number(number)) => Value::Bool(number != 0),
        (Kind::Int32 | Kind::Int64 | Kind::Enum(_), WireValue::Number(number)) => {
            number.cast_signed().into()
        }
        (Kind::Uint32 | Kind::Uint64, WireValue::Number(number)) => number.into(),
        (Kind::Text, WireValue::Bytes(bytes)) => String::from_utf8_lossy(bytes).into(),
        (Kind::Bytes, WireValue::Bytes(bytes)) => STANDARD.encode(bytes).into(),
        (Kind::Message(schema), WireValue::Bytes(bytes)) => message(schema, bytes)?,
        _ => return None,
    })
}

/// A JSON object that keeps its fields in insertion order.
#[derive(Debug, Default)]
pub(crate) struct OrderedObject(Vec<String>);

impl OrderedObject {
    /// Appends a field whose value is already JSON.
    pub(crate) fn with(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.0.push(format!("\"{name}\":{value}"));
        self
    }

    /// Appends the fields of another object.
    pub(crate) fn with_all(mut self, object: &Value, schema: &'static Message) -> Self {
        self.0.extend(fields(object, schema));
        self
    }
}

impl std::fmt::Display for OrderedObject {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{{{}}}", self.0.join(","))
    }
}

/// Serializes an object with its fields in `.proto` order.
pub(crate) fn text(object: &Value, schema: &'static Message) -> String {
    let text = format!("{{{}}}", fields(object, schema).join(","));
    match schema.name {
        // Go nests the fields of a `oneof` one level deeper.
        "etcdserverpb.ResponseOp" => format!("{{\"Response\":{text}}}"),
        _ => text,
    }
}

fn fields(object: &Value, schema: &'static Message) -> Vec<String> {
    let written = |field: &Field| {
        let value = object.get(field.name)?;
        let text = match (field.kind, value) {
            (Kind::Message(schema), Value::Array(list)) => {
                let list: Vec<String> = list.iter().map(|element| text(element, schema)).collect();
                format!("[{}]", list.join(","))
            }
            (Kind::Message(schema), value) => text(value, schema),
            (_, value) => escaped(value),
        };
        Some(format!("\"{}\":{text}", field.name))
    };
    schema.fields.iter().filter_map(written).collect()
}

/// Serializes a value as Go does, escaping HTML characters and JavaScript line separators.
pub(crate) fn escaped(value: &Value) -> String {
    let text = value.to_string();
    let text = text.replace('&', "\\u0026").replace('<', "\\u003c");
    let text = text.replace('>', "\\u003e");
    text.replace('\u{2028}', "\\u2028")
        .replace('\u{2029}', "\\u2029")
}
