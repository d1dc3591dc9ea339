//! YAML 1.1 as etcd's library parses it: `no` is a boolean, `05670` is octal and `1_000` is a thousand.

pub(super) use super::yaml_value::{Document, ScalarType, Value, YamlError};

use super::number::parse_number;
use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;
use std::collections::BTreeMap;
use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::TScalarStyle;

/// The maximum nesting depth, and the maximum number of values after expanding aliases.
const MAX_DEPTH: usize = 32;
const MAX_VALUES: usize = 100_000;

/// The maximum total size of the text that expanding anchors and aliases may copy, in bytes.
const MAX_COPIED_BYTES: usize = 4 << 20;

/// Reads UTF-8, or UTF-16 with a byte-order mark.
pub(super) fn read(bytes: &[u8]) -> Result<Document, YamlError> {
    let text = decode(bytes)?;
    let is_control = |letter: char| letter.is_control() && !"\t\n\r\u{85}".contains(letter);
    if let Some(at) = text.find(is_control) {
        let line = 1 + text[..at].matches('\n').count();
        return Err(YamlError::ControlCharacter(line));
    }
    let text = without_tabs(&text);
    let mut composer = Composer {
        parser: Parser::new_from_str(&text),
        anchors: BTreeMap::new(),
        values: 0,
        copied_bytes: 0,
    };
    composer.next()?;
    if composer.next()? == Event::StreamEnd {
        let value = Value::Scalar(String::new(), ScalarType::Null);
        return Ok(Document {
            value,
            has_more: false,
            later: Vec::new(),
        });
    }
    let value = composer.document()?;
    // The rest is ignored, even if it is invalid.
    let (mut has_more, mut later) = (false, Vec::new());
    loop {
        let start = composer.next();
        has_more |= start != Ok(Event::StreamEnd);
        if start == Ok(Event::DocumentStart)
            && let Ok(next) = composer.document()
        {
            later.push(next);
        } else {
            return Ok(Document {
                value,
                has_more,
                later,
            });
        }
    }
}

/// Replaces tabs between a key and its value with a space. YAML allows tabs there, but the parser does not.
fn without_tabs(text: &str) -> String {
    let in_key = |letter: char| letter == '-' || letter.is_alphanumeric();
    let line = |line: &str| match line.split_once(":\t") {
        Some((key, value)) if key.trim().chars().all(in_key) => {
            format!("{key}: {}", value.trim_start_matches(['\t', ' ']))
        }
        _ => line.to_owned(),
    };
    text.split_inclusive('\n').map(line).collect()
}

fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, YamlError> {
    match UTF_8.decode(bytes) {
        (text, _, false) => Ok(text),
        (_, encoding, true) if encoding == UTF_8 => {
            let valid = &bytes[..Encoding::utf8_valid_up_to(bytes)];
            Err(YamlError::NotUtf8(
                valid.split(|byte| *byte == b'\n').count(),
            ))
        }
        (_, _, true) => Err(YamlError::NotUtf16),
    }
}

struct Composer<'a> {
    parser: Parser<std::str::Chars<'a>>,
    /// Anchored values, by anchor ID.
    anchors: BTreeMap<usize, Value>,
    values: usize,
    copied_bytes: usize,
}

impl Composer<'_> {
    /// Reads a document whose start has been consumed.
    fn document(&mut self) -> Result<Value, YamlError> {
        let first = self.next()?;
        let value = self.value(first, 0)?;
        self.next()?;
        Ok(value)
    }

    fn next(&mut self) -> Result<Event, YamlError> {
        let event = self.parser.next_token();
        event
            .map(|(event, _)| event)
            .map_err(|error| YamlError::Syntax(error.to_string()))
    }

    fn count(&mut self, values: usize) -> Result<(), YamlError> {
        self.values = self.values.saturating_add(values);
        if self.values > MAX_VALUES {
            return Err(YamlError::TooManyValues(MAX_VALUES));
        }
        Ok(())
    }

    /// Counts a copy of a value against the limits.
    fn count_copy(&mut self, value: &Value) -> Result<(), YamlError> {
        self.copied_bytes += text_bytes(value);
        if self.copied_bytes > MAX_COPIED_BYTES {
            return Err(YamlError::TooManyCopies(MAX_COPIED_BYTES));
        }
        self.count(size(value))
    }

    /// Parses the value that starts with the event `first`.
    fn value(&mut self, first: Event, depth: usize) -> Result<Value, YamlError> {
        if depth > MAX_DEPTH {
            return Err(YamlError::TooDeep(MAX_DEPTH));
        }
        self.count(1)?;
        let (anchor, value) = match first {
            Event::Alias(anchor) => {
                let known = self.anchors.get(&anchor).cloned();
                let known = known.ok_or(YamlError::RecursiveAlias)?;
                self.count_copy(&known)?;
                if depth + height(&known) > MAX_DEPTH {
                    return Err(YamlError::TooDeep(MAX_DEPTH));
                }
                return Ok(known);
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain =
                    style == TScalarStyle::Plain && !tag.is_some_and(|tag| is_text(&tag));
                let scalar_type = if is_plain {
                    scalar_type(&text)
                } else {
                    ScalarType::Text
                };
                (anchor, Value::Scalar(text, scalar_type))
            }
            Event::SequenceStart(anchor, _) => (anchor, self.list(depth)?),
            Event::MappingStart(anchor, _) => (anchor, self.entries(depth)?),
            other => return Err(YamlError::UnexpectedEvent(format!("{other:?}"))),
        };
        // 0 means that there is no anchor.
        if anchor > 0 {
            self.count_copy(&value)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn list(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut values = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Value::List(values)),
                first => values.push(self.value(first, depth + 1)?),
            }
        }
    }

    fn entries(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut entries = Vec::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd => return Ok(Value::Entries(entries)),
                first => self.value(first, depth + 1)?,
            };
            let first = self.next()?;
            let value = self.value(first, depth + 1)?;
            match (key, value) {
                (Value::Scalar(key, _), Value::Entries(merged)) if key == "<<" => {
                    entries.extend(merged);
                }
                // The first mapping of the list takes precedence, and the last of duplicate keys wins.
                (Value::Scalar(key, _), Value::List(mappings)) if key == "<<" => {
                    for mapping in mappings.into_iter().rev() {
                        let Value::Entries(merged) = mapping else {
                            return Err(YamlError::MergedNonMapping);
                        };
                        entries.extend(merged);
                    }
                }
                (Value::Scalar(key, _), value) => entries.push((key, value)),
                _ => return Err(YamlError::KeyNotScalar),
            }
        }
    }
}

/// Whether a value has the `!!str` tag.
fn is_text(tag: &Tag) -> bool {
    tag.handle == "tag:yaml.org,2002:" && tag.suffix == "str"
}

fn size(value: &Value) -> usize {
    match value {
        Value::Scalar(..) => 1,
        Value::List(values) => 1 + values.iter().map(size).sum::<usize>(),
        Value::Entries(entries) => 1 + entries.iter().map(|(_, value)| size(value)).sum::<usize>(),
    }
}

fn text_bytes(value: &Value) -> usize {
    match value {
        Value::Scalar(text, _) => text.len(),
        Value::List(values) => values.iter().map(text_bytes).sum(),
        Value::Entries(entries) => entries
            .iter()
            .map(|(key, value)| key.len() + text_bytes(value))
            .sum(),
    }
}

fn height(value: &Value) -> usize {
    let heights: Vec<usize> = match value {
        Value::Scalar(..) => return 0,
        Value::List(values) => values.iter().map(height).collect(),
        Value::Entries(entries) => entries.iter().map(|(_, value)| height(value)).collect(),
    };
    1 + heights.into_iter().max().unwrap_or(0)
}

/// Resolves the type of an unquoted scalar.
fn scalar_type(text: &str) -> ScalarType {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return ScalarType::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return ScalarType::Bool(true);
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return ScalarType::Bool(false);
        }
        _ => {}
    }
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return ScalarType::Text;
    }
    let plain = text.replace('_', "");
    if let Ok(number) = parse_number::<i64>(&plain) {
        return ScalarType::Integer(number.into());
    }
    if let Ok(number) = parse_number::<u64>(&plain) {
        return ScalarType::Integer(number.into());
    }
    let is_decimal = plain
        .bytes()
        .all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    match plain.parse::<f64>() {
        Ok(number) if is_decimal && number.is_finite() => ScalarType::Float(number),
        _ => ScalarType::Text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_resolve_as_in_etcds_library() {
        for (word, expected) in [
            ("no", ScalarType::Bool(false)),
            ("Yes", ScalarType::Bool(true)),
            ("~", ScalarType::Null),
            ("05670", ScalarType::Integer(3000)),
            ("1_000", ScalarType::Integer(1000)),
            ("0x1F", ScalarType::Integer(31)),
            ("18446744073709551615", ScalarType::Integer(u64::MAX.into())),
            ("1.5", ScalarType::Float(1.5)),
            ("12e45678", ScalarType::Text),
            ("5s", ScalarType::Text),
            ("2026-01-02", ScalarType::Text),
            ("+inf", ScalarType::Text),
            ("nope", ScalarType::Text),
        ] {
            assert_eq!(scalar_type(word), expected, "{word}");
        }
        let integer = |word| scalar_type(word).as_integer();
        assert_eq!(integer("8.589934592e+09"), Some(8_589_934_592));
        assert_eq!(integer("089"), Some(89));
        assert_eq!(integer("1.5"), None);
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding_and_invalid_bytes_are_refused() {
        for bytes in [&b"a"[..], b"\xef\xbb\xbfa", b"\xff\xfea\0", b"\xfe\xff\0a"] {
            assert_eq!(decode(bytes).unwrap(), "a", "{bytes:?}");
        }
        assert_eq!(decode(b"a\nb\xff\n"), Err(YamlError::NotUtf8(2)));
        assert_eq!(decode(b"\xef\xbb\xbf\xff"), Err(YamlError::NotUtf8(1)));
        for bytes in [&b"\xff\xfea\0b"[..], b"\xfe\xff\xd8\0\0a"] {
            assert_eq!(decode(bytes), Err(YamlError::NotUtf16), "{bytes:?}");
        }
    }

    #[test]
    fn a_list_of_mappings_is_merged() {
        assert_eq!(
            read(b"<<: [{a: 1}, {a: 2, b: 3}]\nc: 4").unwrap(),
            read(b"{a: 2, b: 3, a: 1, c: 4}").unwrap()
        );
        assert!(read(b"<<: [a]").is_err());
    }

    #[test]
    fn aliases_are_counted_by_bytes() {
        let long = "x".repeat(500_000);
        for anchored in [long.clone(), format!("{{? {long} : 1}}")] {
            let with = |aliases| {
                read(format!("a: &a {anchored}\nb: [{}]", "*a,".repeat(aliases)).as_bytes())
            };
            assert!(with(3).is_ok());
            assert_eq!(
                with(100).unwrap_err().to_string(),
                "anchors and aliases expand to more than 4194304 bytes"
            );
        }
    }

    #[test]
    fn alias_expansion_is_bounded() {
        let mut text = "a: &a [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for (last, next) in "abcdefgh".chars().zip("bcdefghi".chars()) {
            let line = format!(
                "{next}: &{next} [{}]\n",
                vec![format!("*{last}"); 10].join(", ")
            );
            text.push_str(&line);
        }
        assert_eq!(
            read(text.as_bytes()),
            Err(YamlError::TooManyValues(100_000))
        );
        let mut chain = "a0: &a0 [x]\n".to_owned();
        for link in 1..40 {
            chain.push_str(&format!("a{link}: &a{link} [*a{}]\n", link - 1));
        }
        assert_eq!(read(chain.as_bytes()), Err(YamlError::TooDeep(32)));
        let deep = "[".repeat(40);
        let refused = Err(YamlError::TooDeep(32));
        assert_eq!(read(deep.as_bytes()), refused);
        // The parser's own depth limit is reached first, while it looks ahead.
        assert!(read("[".repeat(1 << 20).as_bytes()).is_err());
    }
}
