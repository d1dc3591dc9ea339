//! Output lines made of named fields, printed as text or JSON.

use reeve_datadir::failure::Failure;
use reeve_engine::mvcc::Field;
use serde_json::{Map, Value};
use std::fmt::{Display, Write as _};
use std::io::{BufWriter, ErrorKind, Stdout, Write as _, stdout};

/// One line of output.
#[derive(Clone, Debug, Default)]
pub(super) struct Line(Vec<(&'static str, Field)>);

impl Line {
    /// Starts a line with its `kind` field.
    pub(super) fn new(kind: &'static str) -> Self {
        Line(vec![("kind", Field::Word(kind))])
    }

    pub(super) fn number(self, name: &'static str, number: impl TryInto<i64>) -> Self {
        let number = number.try_into().unwrap_or(i64::MAX);
        self.with(name, Field::Number(number))
    }

    pub(super) fn text(self, name: &'static str, text: impl Display) -> Self {
        self.with(name, Field::Bytes(text.to_string().into_bytes()))
    }

    pub(super) fn bytes(self, name: &'static str, bytes: &[u8]) -> Self {
        self.with(name, Field::Bytes(bytes.to_vec()))
    }

    pub(super) fn with(mut self, name: &'static str, field: Field) -> Self {
        self.0.push((name, field));
        self
    }

    pub(super) fn extend(mut self, fields: Vec<(&'static str, Field)>) -> Self {
        self.0.extend(fields);
        self
    }

    /// Formats the line as `kind name=value name="text"`. User data is escaped, so it cannot control the terminal.
    fn text_form(&self) -> String {
        let mut line = String::new();
        for (name, field) in &self.0 {
            if !line.is_empty() {
                line += " ";
            }
            // Writing to a string cannot fail.
            let _ = match field {
                Field::Word(word) if *name == "kind" => write!(line, "{word}"),
                Field::Word(word) => write!(line, "{name}={word}"),
                Field::Number(number) => write!(line, "{name}={number}"),
                Field::Id(id) => write!(line, "{name}={id:x}"),
                Field::Revision(revision) => {
                    write!(line, "{name}={}.{}", revision.main, revision.sub)
                }
                Field::Bytes(bytes) => match std::str::from_utf8(bytes) {
                    Ok(text) => write!(line, "{name}={text:?}"),
                    Err(_) => write!(line, "{name}=\"{}\"", bytes.escape_ascii()),
                },
            };
        }
        line
    }

    /// Formats the line as a JSON object. Invisible characters are escaped, so they cannot control the terminal.
    fn json_text(&self) -> String {
        let mut text = String::new();
        for character in self.json().to_string().chars() {
            let is_visible = (' '..='~').contains(&character)
                || (!character.is_ascii() && character.escape_debug().count() == 1);
            if is_visible {
                text.push(character);
                continue;
            }
            for unit in character.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(text, "\\u{unit:04x}");
            }
        }
        text
    }

    fn json(&self) -> Value {
        let mut object = Map::new();
        for (name, field) in &self.0 {
            let value = match field {
                Field::Word(word) => Value::from(*word),
                Field::Number(number) => Value::from(*number),
                Field::Id(id) => Value::from(format!("{id:x}")),
                Field::Revision(revision) => Value::from(vec![revision.main, revision.sub]),
                Field::Bytes(bytes) => match std::str::from_utf8(bytes) {
                    Ok(text) => Value::from(text),
                    // Binary data becomes an array of numbers, which cannot be confused with a string.
                    Err(_) => Value::from(bytes.clone()),
                },
            };
            object.insert((*name).to_owned(), value);
        }
        Value::Object(object)
    }
}

/// Writes lines to stdout.
#[derive(Debug)]
pub(super) struct Lines {
    is_json: bool,
    output: BufWriter<Stdout>,
    /// Whether a write has failed, usually because the pipe was closed.
    pub(super) is_closed: bool,
}

impl Lines {
    pub(super) fn new(is_json: bool) -> Self {
        Lines {
            is_json,
            output: BufWriter::new(stdout()),
            is_closed: false,
        }
    }

    pub(super) fn write(&mut self, line: &Line) {
        let written = if self.is_json {
            writeln!(self.output, "{}", line.json_text())
        } else {
            writeln!(self.output, "{}", line.text_form())
        };
        self.is_closed |= written.is_err();
    }

    pub(super) fn end(mut self) -> Result<(), Failure> {
        match self.output.flush() {
            // A closed pipe is not an error.
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                Err(Failure::Arguments(format!("standard output: {error}")))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_json_have_the_same_fields() {
        let line = Line::new("change")
            .number("version", 5_u64)
            .with("lease", Field::Id(255))
            .bytes("key", b"a\x1b\"b");
        assert_eq!(
            line.text_form(),
            r#"change version=5 lease=ff key="a\u{1b}\"b""#
        );
        let json = r#"{"kind":"change","version":5,"lease":"ff","key":"a\u001b\"b"}"#;
        assert_eq!(line.json(), serde_json::from_str::<Value>(json).unwrap());
        assert_eq!(Line::new("a").bytes("b", &[200]).json()["b"][0], 200);
        // U+009B starts a control sequence on some terminals, and U+202E reverses the text direction.
        let line = Line::new("a").text("b", "é\u{9b}\u{7f}\u{202e}");
        assert_eq!(
            line.json_text(),
            r#"{"b":"é\u009b\u007f\u202e","kind":"a"}"#
        );
    }
}
