//! Parses URL-encoded forms. It rejects the same input as Go's `net/url`, with the same error messages.

use crate::error::{Code, Error};
use crate::json::lossy_text;
use crate::message::Request;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The form fields that are kept. Other fields are validated and dropped, so a request with many fields uses no extra memory.
const FIELDS: [&str; 14] = [
    "dir",
    "noValueOnSuccess",
    "prevExist",
    "prevIndex",
    "prevValue",
    "quorum",
    "recursive",
    "refresh",
    "sorted",
    "stream",
    "ttl",
    "value",
    "wait",
    "waitIndex",
];

/// The first value of each field. The body takes precedence over the query string.
#[derive(Default)]
pub(crate) struct Form(BTreeMap<&'static str, Bytes>);

impl Form {
    pub(crate) fn of(request: &Request<'_>) -> Result<Self, Error> {
        let mut form = Form::default();
        if matches!(request.method, "PUT" | "POST")
            && request.media_type() == "application/x-www-form-urlencoded"
        {
            let too_large = || Code::InvalidForm.error("http: POST too large");
            form.add(request.body.ok_or_else(too_large)?)?;
        }
        form.add(request.query.as_bytes())?;
        Ok(form)
    }

    fn add(&mut self, text: &[u8]) -> Result<(), Error> {
        if text.contains(&b';') {
            return Err(Code::InvalidForm.error("invalid semicolon separator in query"));
        }
        let pairs = text.split(|byte| *byte == b'&');
        for pair in pairs.filter(|pair| !pair.is_empty()) {
            let mut parts = pair.splitn(2, |byte| *byte == b'=');
            let name = decode_field(parts.next().unwrap_or_default())?;
            let value = decode_field(parts.next().unwrap_or_default())?;
            if let Some(field) = FIELDS.iter().find(|field| field.as_bytes() == name) {
                self.0.entry(field).or_insert_with(|| value.into());
            }
        }
        Ok(())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Bytes> {
        self.0.get(name)
    }

    pub(crate) fn boolean(&self, name: &str) -> Result<Option<bool>, Error> {
        let parse = |value: &Bytes| match &value[..] {
            b"1" | b"t" | b"T" | b"true" | b"True" | b"TRUE" => Ok(true),
            b"0" | b"f" | b"F" | b"false" | b"False" | b"FALSE" => Ok(false),
            _ => Err(invalid_value(Code::InvalidField, name)),
        };
        self.get(name).map(parse).transpose()
    }

    /// A boolean that defaults to false.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.boolean(name)?.unwrap_or(false))
    }

    /// An unsigned decimal number that defaults to 0.
    pub(crate) fn number(&self, name: &str, code: Code) -> Result<u64, Error> {
        let Some(value) = self.get(name) else {
            return Ok(0);
        };
        let text = std::str::from_utf8(value).ok();
        let unsigned = text.filter(|text| !text.starts_with('+'));
        let number = unsigned.and_then(|text| text.parse().ok());
        number.ok_or_else(|| invalid_value(code, name))
    }
}

fn invalid_value(code: Code, name: &str) -> Error {
    code.error(match name {
        // etcd's message quotes every field name except these two.
        "prevExist" | "refresh" => format!("invalid value for {name}"),
        _ => format!("invalid value for \"{name}\""),
    })
}

fn decode_field(text: &[u8]) -> Result<Vec<u8>, Error> {
    let plus_to_space = |byte: &u8| if *byte == b'+' { b' ' } else { *byte };
    if let Some(escape) = invalid_escape(text) {
        let cause = format!("invalid URL escape {:?}", lossy_text(escape));
        return Err(Code::InvalidForm.error(cause));
    }
    let text: Vec<u8> = text.iter().map(plus_to_space).collect();
    Ok(percent_encoding::percent_decode(&text).collect())
}

/// Finds the first `%` that is not followed by two hexadecimal digits. Returns it with up to two following bytes.
pub(crate) fn invalid_escape(text: &[u8]) -> Option<&[u8]> {
    let starts = text.iter().enumerate().filter(|(_, byte)| **byte == b'%');
    let mut escapes = starts.map(|(start, _)| &text[start..text.len().min(start + 3)]);
    escapes.find(|escape| escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit))
}
