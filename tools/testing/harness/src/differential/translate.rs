//! Converts between protobuf and the gateway's JSON using `reeve_api::schema`. It is independent of the server's conversion, which
//! is under test.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use reeve_api::schema::{Enum, Field, Kind, Message};
use serde_json::{Map, Value, json};

/// Converts an encoded message to JSON. Fields with default values are omitted.
pub(super) fn to_json(message: &Message, mut wire: Bytes) -> Value {
    let mut object = Map::new();
    while wire.has_remaining() {
        let (number, wire_type) = decode_key(&mut wire).expect("invalid field tag");
        let field = message.field(number);
        let field = field.unwrap_or_else(|| panic!("{} has no field {number}", message.name));
        let varint = |from: &mut Bytes| decode_varint(from).expect("invalid varint");
        if wire_type == WireType::Varint {
            add_field(
                &mut object,
                field,
                number_to_json(field.kind, varint(&mut wire)),
            );
            continue;
        }
        assert_eq!(wire_type, WireType::LengthDelimited, "{}", field.name);
        let length = varint(&mut wire) as usize;
        let mut content = wire.split_to(length);
        match field.kind {
            Kind::Text => {
                let text = String::from_utf8(content.to_vec()).expect("invalid UTF-8");
                add_field(&mut object, field, json!(text));
            }
            Kind::Bytes => add_field(&mut object, field, json!(STANDARD.encode(&content))),
            Kind::Message(inner) => add_field(&mut object, field, to_json(inner, content)),
            // A packed repeated field.
            kind => {
                while content.has_remaining() {
                    let number = varint(&mut content);
                    add_field(&mut object, field, number_to_json(kind, number));
                }
            }
        }
    }
    Value::Object(object)
}

fn add_field(object: &mut Map<String, Value>, field: &Field, value: Value) {
    if !field.is_list {
        object.insert(field.name.to_owned(), value);
        return;
    }
    let list = object.entry(field.name).or_insert_with(|| json!([]));
    list.as_array_mut().expect("not a JSON array").push(value);
}

fn number_to_json(kind: Kind, number: u64) -> Value {
    match kind {
        Kind::Bool => json!(number != 0),
        Kind::Int32 => json!(number as i32),
        Kind::Uint32 => json!(number as u32),
        Kind::Int64 => json!((number as i64).to_string()),
        Kind::Uint64 => json!(number.to_string()),
        Kind::Enum(names) => match name_of(names, number as i32) {
            Some(name) => json!(name),
            None => json!(number as i32),
        },
        _ => panic!("varint in a field that is not numeric"),
    }
}

fn name_of(names: &Enum, number: i32) -> Option<&'static str> {
    let mut values = names.values.iter();
    values
        .find(|(_, known)| *known == number)
        .map(|(name, _)| *name)
}

/// Converts JSON to an encoded message.
pub(super) fn to_wire(message: &Message, value: &Value) -> Bytes {
    let mut wire = Vec::new();
    for (name, value) in value.as_object().expect("not a JSON object") {
        let field = message.field_named(name);
        let field = field.unwrap_or_else(|| panic!("{} has no field {name}", message.name));
        match value {
            Value::Null => {}
            Value::Array(values) if field.is_list => {
                values.iter().for_each(|item| write(&mut wire, field, item));
            }
            value => write(&mut wire, field, value),
        }
    }
    wire.into()
}

fn write(wire: &mut Vec<u8>, field: &Field, value: &Value) {
    let content = match field.kind {
        Kind::Text => Bytes::copy_from_slice(text(value).as_bytes()),
        Kind::Bytes => STANDARD.decode(text(value)).expect("invalid base64").into(),
        Kind::Message(inner) => to_wire(inner, value),
        kind => {
            encode_key(field.number, WireType::Varint, wire);
            encode_varint(json_to_number(kind, value), wire);
            return;
        }
    };
    encode_key(field.number, WireType::LengthDelimited, wire);
    encode_varint(content.len() as u64, wire);
    wire.extend_from_slice(&content);
}

fn text(value: &Value) -> &str {
    let text = value.as_str();
    text.unwrap_or_else(|| panic!("{value} is not a string"))
}

fn json_to_number(kind: Kind, value: &Value) -> u64 {
    match (kind, value) {
        (Kind::Bool, Value::Bool(is_true)) => u64::from(*is_true),
        (Kind::Enum(names), Value::String(name)) => {
            let found = names.values.iter().find(|(known, _)| known == name);
            found.unwrap_or_else(|| panic!("no such name: {name}")).1 as u64
        }
        (Kind::Uint64, Value::String(digits)) => digits.parse().expect("not a number"),
        (_, Value::String(digits)) => digits.parse::<i64>().expect("not a number") as u64,
        (_, number) => number.as_i64().expect("not an integer") as u64,
    }
}
