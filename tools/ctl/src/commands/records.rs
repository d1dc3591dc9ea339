//! Reads the input of `import` as a stream of records. The input is one of
//! - JSON Lines as `export` writes them, with LF, CRLF or CR line endings;
//! - the same objects in a JSON array, or pretty-printed one after the other;
//! - the output of `etcdctl get -w json`.
//!
//! To keep only one record in memory at a time, this module parses the brackets around the records itself, and uses serde only for
//! each record.

use super::lines::Line;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::io::{self, BufRead, Cursor, Read as _, Take};

/// The maximum size of a record: enough for a key and the base64 encoding of the largest value that a server can accept.
const MAX_RECORD_BYTES: u64 = 48 << 20;

/// The format is detected from this much of the input.
const DETECTION_BYTES: u64 = 1024;

/// A key to import.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) lease: Lease,
}

/// The lease of a key, by its ID. An ID of zero means no lease, except in `Granted`, where it requests a new lease.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lease {
    /// The input lacks the TTL, so the lease cannot be granted.
    Existing(i64),
    /// The lease is granted with this TTL if it does not exist.
    Granted { id: i64, ttl: i64 },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("{0}")]
    Invalid(String),
    #[error("it is longer than 48 MiB")]
    TooLong,
    #[error("the input is UTF-16: convert it to UTF-8")]
    Utf16,
    #[error("the input ends in the middle of the JSON document")]
    Truncated,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Lines,
    Objects,
    Array,
    Etcdctl,
}

/// An element of `kvs` in etcdctl's output. Revisions and versions cannot be imported.
#[derive(Deserialize)]
struct KeyValue {
    key: String,
    #[serde(default)]
    value: String,
    #[serde(default)]
    lease: i64,
}

pub(super) struct Records {
    /// The input. The remaining limit of the `Take` is used to count the bytes read.
    input: Take<Box<dyn BufRead>>,
    format: Format,
    is_in_array: bool,
    line: Vec<u8>,
    /// The number of the last record or blank line that was read, counting from 1. At the end of the input, it is one more than the
    /// total.
    pub(super) number: u64,
}

impl Records {
    pub(super) fn new(mut input: Box<dyn BufRead>) -> Result<Self, RecordError> {
        let mut start = Vec::new();
        (&mut input).take(DETECTION_BYTES).read_to_end(&mut start)?;
        if let Some((encoding, mark_length)) = Encoding::for_bom(&start) {
            if encoding != UTF_8 {
                return Err(RecordError::Utf16);
            }
            start.drain(..mark_length);
        }

        let format = detect(&start);
        let input: Box<dyn BufRead> = Box::new(Cursor::new(start).chain(input));
        Ok(Records {
            input: input.take(u64::MAX),
            format,
            is_in_array: false,
            line: Vec::new(),
            number: 0,
        })
    }

    /// The unit that [`Records::number`] counts in: lines or records.
    pub(super) fn unit(&self) -> &'static str {
        if self.format == Format::Lines {
            "line"
        } else {
            "record"
        }
    }

    pub(super) fn bytes_read(&self) -> u64 {
        u64::MAX - self.input.limit()
    }

    /// The next record with a number above `skip`; `None` at the end. Skipped lines need not be valid.
    pub(super) fn next(&mut self, skip: u64) -> Result<Option<Record>, RecordError> {
        loop {
            self.number += 1;
            let is_found = match self.format {
                Format::Lines => self.read_line()?,
                Format::Objects => self.peek()?.is_some(),
                Format::Array | Format::Etcdctl => self.find_element()?,
            };
            let is_skipped = self.number <= skip;
            match self.format {
                _ if !is_found => return Ok(None),
                Format::Lines if is_skipped || self.line.trim_ascii().is_empty() => {}
                Format::Lines => return from_line(&serde_json::from_slice(&self.line)?).map(Some),
                _ if is_skipped => drop(self.parse::<IgnoredAny>()?),
                Format::Etcdctl => return from_key_value(&self.parse()?).map(Some),
                Format::Objects | Format::Array => return from_line(&self.parse()?).map(Some),
            }
        }
    }

    /// Reads a line without its line ending. Returns `false` at the end of the input.
    fn read_line(&mut self) -> Result<bool, RecordError> {
        self.line.clear();
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                return Ok(!self.line.is_empty());
            }
            let length = buffer
                .iter()
                .position(|byte| matches!(byte, b'\n' | b'\r'))
                .unwrap_or(buffer.len());
            let end = buffer.get(length).copied();
            self.line.extend_from_slice(&buffer[..length]);
            self.input.consume(length + usize::from(end.is_some()));
            if self.line.len() as u64 > MAX_RECORD_BYTES {
                return Err(RecordError::TooLong);
            }
            if end == Some(b'\r') && self.input.fill_buf()?.first() == Some(&b'\n') {
                self.input.consume(1);
            }
            if end.is_some() {
                return Ok(true);
            }
        }
    }

    /// Moves to the next array element; `false` at the end of the input. Several documents may follow each other.
    fn find_element(&mut self) -> Result<bool, RecordError> {
        loop {
            if self.is_in_array {
                if self.expect(b",]")? == b',' {
                    return Ok(true);
                }
                self.is_in_array = self.format == Format::Etcdctl
                    && self.expect(b",}")? == b','
                    && self.find_kvs()?;
            } else if self.peek()?.is_none() {
                return Ok(false);
            } else if self.format == Format::Etcdctl {
                self.expect(b"{")?;
                self.is_in_array = self.find_kvs()?;
            } else {
                self.expect(b"[")?;
                self.is_in_array = true;
            }
            if self.is_in_array && self.peek()? != Some(b']') {
                return Ok(true);
            }
        }
    }

    /// Skips the fields of etcdctl's object up to the start of the array `kvs`; `false` if the object ends first.
    fn find_kvs(&mut self) -> Result<bool, RecordError> {
        loop {
            let name: String = self.parse()?;
            self.expect(b":")?;
            match &*name {
                "kvs" => return self.expect(b"[").map(|_| true),
                "header" => drop(self.parse::<IgnoredAny>()?),
                // Skip these values by hand, because serde would consume the byte that follows a number.
                "count" | "more" => {
                    while self
                        .peek()?
                        .is_some_and(|byte| byte.is_ascii_alphanumeric())
                    {
                        self.input.consume(1);
                    }
                }
                _ => {
                    return Err(RecordError::Invalid(format!(
                        "unknown field {name:?} in the output of etcdctl get"
                    )));
                }
            }
            if self.expect(b",}")? == b'}' {
                return Ok(false);
            }
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            match self.input.fill_buf()?.first() {
                Some(byte) if byte.is_ascii_whitespace() => self.input.consume(1),
                byte => return Ok(byte.copied()),
            }
        }
    }

    /// Consumes one of these bytes.
    fn expect(&mut self, allowed: &[u8]) -> Result<u8, RecordError> {
        let byte = self.peek()?.ok_or(RecordError::Truncated)?;
        if !allowed.contains(&byte) {
            let (allowed, found) = (allowed.escape_ascii(), byte.escape_ascii());
            return Err(RecordError::Invalid(format!(
                "expected one of `{allowed}`, found `{found}`"
            )));
        }
        self.input.consume(1);
        Ok(byte)
    }

    /// Parses an object or a string. serde does not read beyond the end of either.
    fn parse<T: Deserialize<'static>>(&mut self) -> Result<T, RecordError> {
        let mut limited = (&mut self.input).take(MAX_RECORD_BYTES);
        let parsed = T::deserialize(&mut serde_json::Deserializer::from_reader(&mut limited));
        parsed.map_err(|error| match limited.limit() {
            0 => RecordError::TooLong,
            _ if error.is_eof() => RecordError::Truncated,
            _ => error.into(),
        })
    }
}

fn detect(start: &[u8]) -> Format {
    match start.trim_ascii_start() {
        [b'[', ..] => Format::Array,
        [b'{', rest @ ..] => {
            let first_field = rest.trim_ascii_start();
            if first_field.starts_with(b"\"header\"") || first_field.starts_with(b"\"kvs\"") {
                Format::Etcdctl
            } else if matches!(rest, [b'\r' | b'\n', ..]) {
                Format::Objects
            } else {
                Format::Lines
            }
        }
        _ => Format::Lines,
    }
}

fn from_line(line: &Line<'_>) -> Result<Record, RecordError> {
    let (key, value) = line.pair().map_err(RecordError::Invalid)?;
    let id = line.lease_id().map_err(RecordError::Invalid)?;
    let lease = line
        .ttl
        .map_or(Lease::Existing(id), |ttl| Lease::Granted { id, ttl });
    Ok(Record { key, value, lease })
}

fn from_key_value(kv: &KeyValue) -> Result<Record, RecordError> {
    let decode = |name: &str, text: &str| {
        let invalid = |error| RecordError::Invalid(format!("the {name} is not base64: {error}"));
        STANDARD.decode(text).map(Bytes::from).map_err(invalid)
    };
    Ok(Record {
        key: decode("key", &kv.key)?,
        value: decode("value", &kv.value)?,
        lease: Lease::Existing(kv.lease),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = r#"{"key":"a","value":"1"}"#;
    const B: &str = r#"{"key":"b","value":""}"#;
    const ETCDCTL: &str = r#"{"header":{"revision":3},"kvs":[{"key":"YQ==","version":1,"value":"MQ=="},{"key":"Yg=="}],"count":2}"#;

    fn read(text: impl Into<Vec<u8>>, skip: u64) -> Result<String, String> {
        let mut records =
            Records::new(Box::new(Cursor::new(text.into()))).map_err(|error| error.to_string())?;
        let mut found = Vec::new();
        loop {
            match records.next(skip) {
                Ok(Some(record)) => found.push(format!(
                    "{}={}",
                    record.key.escape_ascii(),
                    record.value.escape_ascii()
                )),
                Ok(None) => return Ok(found.join(" ")),
                Err(error) => {
                    return Err(format!("{} {}: {error}", records.unit(), records.number));
                }
            }
        }
    }

    #[test]
    fn every_format_yields_the_same_keys() {
        let pretty = |text: &str| {
            text.replace('{', "{\r\n  ")
                .replace(',', ",\r\n  ")
                .replace('}', "\r\n}")
        };
        for text in [
            format!("{A}\n{B}"),
            format!("\u{feff}{A}\r\n{B}\r\n\r\n"),
            format!("{A}\r{B}\r"),
            format!("[{A},{B}]"),
            format!("\u{feff} [ ]\n[\n{A}\n]\n[{B}]\n"),
            pretty(&format!("{A}\n{B}")),
            pretty(ETCDCTL),
            format!("{{\"header\":{{}}}}\n{ETCDCTL}\n"),
        ] {
            assert_eq!(read(&*text, 0).unwrap(), "a=1 b=", "{text}");
            assert_eq!(read(&*text, 1).unwrap(), "b=", "{text}");
        }
    }

    #[test]
    fn errors_name_the_cause_and_the_record() {
        for length in 10..ETCDCTL.len() {
            let error = read(&ETCDCTL[..length], 0).unwrap_err();
            assert!(
                error.ends_with(&RecordError::Truncated.to_string()),
                "{length}: {error}"
            );
        }
        for (text, expected) in [
            (
                format!("[{A} {B}]"),
                "record 2: expected one of `,]`, found `{`",
            ),
            (
                format!("[{A},{{\"key\":\"c\"}}]"),
                "record 2: missing value",
            ),
            (format!("{A}\r\n\r\n{{}}"), "line 3: missing key"),
            (
                ETCDCTL.replace("Yg==", "?"),
                "record 2: the key is not base64",
            ),
        ] {
            let error = read(text, 0).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn input_that_is_not_utf8_is_refused() {
        for utf16 in [*b"\xff\xfe[\0", *b"\xfe\xff\0["] {
            assert_eq!(read(utf16, 0), Err(RecordError::Utf16.to_string()));
        }

        let latin1 = b"{\"key\":\"caf\xe9\",\"value\":\"\"}";
        for mark in ["", "\u{feff}"] {
            let error = read([mark.as_bytes(), latin1].concat(), 0).unwrap_err();
            assert!(error.starts_with("line 1: invalid unicode"), "{error}");
        }
    }
}
