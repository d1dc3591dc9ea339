//! Converts JSON to protobuf, with the rules and error messages of Go's `protojson`.

use super::{
    number,
    output::Output,
    token::{Token, Tokens},
};
use crate::schema::{Field, Kind, Message};
use base64::{
    Engine as _,
    alphabet::{STANDARD, URL_SAFE},
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

/// The nesting limit for messages, which equals that of the request decoder.
const MAX_DEPTH: usize = 100;

/// Converts a complete JSON value that [`Scanner`](super::Scanner) has found to be well-formed.
pub fn to_protobuf(text: &[u8], descriptor: &'static Message) -> Result<Vec<u8>, String> {
    let mut reader = Reader {
        tokens: Tokens::new(text),
        output: Output::default(),
    };
    reader.message(descriptor, MAX_DEPTH)?;
    Ok(reader.output.finish())
}

struct Reader<'a> {
    tokens: Tokens<'a>,
    output: Output,
}

impl Reader<'_> {
    fn message(&mut self, descriptor: &'static Message, depth: usize) -> Result<(), String> {
        let Some(depth) = depth.checked_sub(1) else {
            return Err("proto: exceeded max recursion depth".to_owned());
        };
        let first = self.tokens.next()?;
        if first != Token::ObjectOpen {
            return Err(self.tokens.unexpected());
        }
        let mut seen_fields: Vec<u32> = Vec::new();
        let mut seen_oneofs: Vec<&str> = Vec::new();
        loop {
            let name = match self.tokens.next()? {
                Token::ObjectClose => return Ok(()),
                Token::Name(name) => name,
                _ => return Err(self.tokens.unexpected()),
            };
            let Some(field) = descriptor.field_named(&name) else {
                self.tokens.skip_value()?;
                continue;
            };
            if seen_fields.contains(&field.number) {
                let raw = self.tokens.raw();
                return Err(self.tokens.error_at(&format!("duplicate field {raw}")));
            }
            seen_fields.push(field.number);
            let tokens_at_name = self.tokens.clone();
            if self.tokens.clone().next() == Ok(Token::Null) {
                self.tokens.next()?;
                continue;
            }
            if field.is_list {
                self.list(field, depth)?;
                continue;
            }
            if let Some(oneof) = field.oneof {
                if seen_oneofs.contains(&oneof) {
                    let raw = tokens_at_name.raw();
                    let text = format!("error parsing {raw}, oneof {oneof} is already set");
                    return Err(tokens_at_name.error_at(&text));
                }
                seen_oneofs.push(oneof);
            }
            self.single_value(field, depth)?;
        }
    }

    fn list(&mut self, field: &'static Field, depth: usize) -> Result<(), String> {
        if self.tokens.next()? != Token::ListOpen {
            return Err(self.tokens.unexpected());
        }
        loop {
            let mut lookahead = self.tokens.clone();
            if lookahead.next()? == Token::ListClose {
                self.tokens = lookahead;
                return Ok(());
            }
            self.single_value(field, depth)?;
        }
    }

    fn single_value(&mut self, field: &'static Field, depth: usize) -> Result<(), String> {
        if let Kind::Message(descriptor) = field.kind {
            self.output.begin_message(field.number);
            self.message(descriptor, depth)?;
            self.output.end_message();
            return Ok(());
        }
        let token = self.tokens.next()?;
        match self.scalar(field, &token) {
            Some(()) => Ok(()),
            None => {
                let (kind, name, raw) = (kind_name(field.kind), field.json_name, self.tokens.raw());
                let text = format!("invalid value for {kind} field {name}: {raw}");
                Err(self.tokens.error_at(&text))
            }
        }
    }

    /// Writes a scalar value. Returns `None` if the token is not valid for the field.
    fn scalar(&mut self, field: &'static Field, token: &Token) -> Option<()> {
        // Default values are omitted, except in lists and oneofs, where their presence matters.
        let keeps_default = field.is_list || field.oneof.is_some();
        let number = match (field.kind, token) {
            (Kind::Bool, Token::Bool(value)) => u64::from(*value),
            (Kind::Int32, token) => i64::from(number::integer::<i32>(token)?) as u64,
            (Kind::Int64, token) => number::integer::<i64>(token)? as u64,
            (Kind::Uint32, token) => u64::from(number::integer::<u32>(token)?),
            (Kind::Uint64, token) => number::integer::<u64>(token)?,
            (Kind::Enum(names), Token::Text(name)) => {
                let mut values = names.values.iter();
                let Some((_, value)) = values.find(|(known, _)| known == name) else {
                    // An unknown enum name is ignored, like an unknown field.
                    return Some(());
                };
                i64::from(*value) as u64
            }
            (Kind::Enum(_), Token::Number(_)) => i64::from(number::integer::<i32>(token)?) as u64,
            (Kind::Text, Token::Text(text)) => {
                if keeps_default || !text.is_empty() {
                    self.output.bytes(field.number, text.as_bytes());
                }
                return Some(());
            }
            (Kind::Bytes, Token::Text(text)) => {
                let bytes = decode_base64(text)?;
                if keeps_default || !bytes.is_empty() {
                    self.output.bytes(field.number, &bytes);
                }
                return Some(());
            }
            _ => return None,
        };
        if keeps_default || number != 0 {
            self.output.number(field.number, number);
        }
        Some(())
    }
}

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "bool",
        Kind::Int32 => "int32",
        Kind::Int64 => "int64",
        Kind::Uint32 => "uint32",
        Kind::Uint64 => "uint64",
        Kind::Text => "string",
        Kind::Bytes => "bytes",
        Kind::Enum(_) => "enum",
        Kind::Message(_) => "message",
    }
}

/// Accepts both alphabets, with or without padding. Like Go, it also ignores line breaks.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    // A search for one character is many times faster than a search for a set.
    let alphabet = if text.contains('-') || text.contains('_') {
        &URL_SAFE
    } else {
        &STANDARD
    };
    let padding = if text.len().is_multiple_of(4) {
        DecodePaddingMode::RequireCanonical
    } else {
        DecodePaddingMode::RequireNone
    };
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(padding);
    let engine = GeneralPurpose::new(alphabet, config);
    if text.contains('\r') || text.contains('\n') {
        return engine.decode(text.replace(['\r', '\n'], "")).ok();
    }
    engine.decode(text).ok()
}
