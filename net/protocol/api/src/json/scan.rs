//! Finds the boundaries and syntax errors of JSON values in a byte stream. The error messages are those of Go's `encoding/json`,
//! which etcd runs on a request before `protojson`.

/// The nesting limit for objects and arrays.
const MAX_DEPTH: usize = 10_000;

/// The position of a byte relative to the current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Whitespace before the value.
    Space,
    /// The value continues after this byte.
    Within,
    /// This byte is the last of the value.
    Last,
    /// The value ended before this byte. A top-level number ends only when another byte follows.
    Before,
}

/// The part of an enclosing object or array that is being scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Context {
    Key,
    Member,
    Element,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Expects a value. The flag is true if the array may end instead.
    Value(bool),
    /// Expects a key. The flag is true if the object may end instead.
    Key(bool),
    Text,
    Escape,
    /// This many hexadecimal digits remain.
    Hex(u8),
    Negative,
    Zero,
    Digits,
    Point,
    Fraction,
    Exponent,
    SignedExponent,
    ExponentDigits,
    /// Inside `true`, `false` or `null`, with the number of letters seen.
    Word(&'static str, u8),
    /// After a value inside an object or array.
    Ended,
}

/// Scans consecutive JSON values, one byte at a time.
#[derive(Debug)]
pub struct Scanner {
    state: State,
    stack: Vec<Context>,
    begun: bool,
}

impl Default for Scanner {
    fn default() -> Self {
        Self::new()
    }
}

impl Scanner {
    /// A scanner at the start of a value.
    #[must_use]
    pub fn new() -> Self {
        Scanner {
            state: State::Value(false),
            stack: Vec::new(),
            begun: false,
        }
    }

    /// Whether a value has begun.
    pub fn has_begun(&self) -> bool {
        self.begun
    }

    /// Scans the next byte, or returns the syntax error. After [`Progress::Last`] or [`Progress::Before`], the next value may
    /// begin.
    pub fn step(&mut self, byte: u8) -> Result<Progress, String> {
        if !self.begun && is_space(byte) {
            return Ok(Progress::Space);
        }
        self.begun = true;
        let progress = self.advance(byte)?;
        if progress != Progress::Within {
            *self = Scanner::new();
        }
        Ok(progress)
    }

    /// How many of the next `bytes` need not be passed to [`step`](Self::step), because they only continue a string.
    #[inline]
    #[must_use]
    pub fn skippable(&self, bytes: &[u8]) -> usize {
        match self.state {
            State::Text => unescaped_length(bytes),
            _ => 0,
        }
    }

    /// Whether the input so far is a complete top-level number.
    pub fn is_complete_number(&self) -> bool {
        self.stack.is_empty() && self.begun && self.state.can_end_number()
    }

    fn advance(&mut self, byte: u8) -> Result<Progress, String> {
        let next = match self.state {
            State::Value(may_end) => return self.begin_value(byte, may_end),
            State::Key(may_end) => match byte {
                byte if is_space(byte) => self.state,
                b'"' => State::Text,
                b'}' if may_end => return self.close(),
                _ => {
                    return Err(invalid_character(
                        byte,
                        "looking for beginning of object key string",
                    ));
                }
            },
            State::Text => match byte {
                b'"' => return self.end_value(),
                b'\\' => State::Escape,
                0..0x20 => return Err(invalid_character(byte, "in string literal")),
                _ => State::Text,
            },
            State::Escape => match byte {
                b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => State::Text,
                b'u' => State::Hex(4),
                _ => return Err(invalid_character(byte, "in string escape code")),
            },
            State::Hex(_) if !byte.is_ascii_hexdigit() => {
                return Err(invalid_character(
                    byte,
                    "in \\u hexadecimal character escape",
                ));
            }
            State::Hex(1) => State::Text,
            State::Hex(left) => State::Hex(left - 1),
            State::Word(word, seen) => {
                let expected = word.as_bytes().get(usize::from(seen)).copied();
                if expected != Some(byte) {
                    let expected = char::from(expected.unwrap_or(b' '));
                    let context = format!("in literal {word} (expecting '{expected}')");
                    return Err(invalid_character(byte, &context));
                }
                if usize::from(seen) + 1 == word.len() {
                    return self.end_value();
                }
                State::Word(word, seen + 1)
            }
            State::Ended => return self.after_value(byte),
            number => match number.in_number(byte)? {
                Some(next) => next,
                None if self.stack.is_empty() => return Ok(Progress::Before),
                None => return self.after_value(byte),
            },
        };
        self.state = next;
        Ok(Progress::Within)
    }

    fn begin_value(&mut self, byte: u8, may_end: bool) -> Result<Progress, String> {
        self.state = match byte {
            byte if is_space(byte) => return Ok(Progress::Within),
            b'{' => {
                self.open(Context::Key)?;
                State::Key(true)
            }
            b'[' => {
                self.open(Context::Element)?;
                State::Value(true)
            }
            b']' if may_end => return self.close(),
            b'"' => State::Text,
            b'-' => State::Negative,
            b'0' => State::Zero,
            b'1'..=b'9' => State::Digits,
            b't' => State::Word("true", 1),
            b'f' => State::Word("false", 1),
            b'n' => State::Word("null", 1),
            _ => return Err(invalid_character(byte, "looking for beginning of value")),
        };
        Ok(Progress::Within)
    }

    fn open(&mut self, context: Context) -> Result<(), String> {
        if self.stack.len() >= MAX_DEPTH {
            return Err("exceeded max depth".to_owned());
        }
        self.stack.push(context);
        Ok(())
    }

    fn close(&mut self) -> Result<Progress, String> {
        self.stack.pop();
        self.end_value()
    }

    /// Handles the last byte of a value.
    fn end_value(&mut self) -> Result<Progress, String> {
        self.state = State::Ended;
        if self.stack.is_empty() {
            Ok(Progress::Last)
        } else {
            Ok(Progress::Within)
        }
    }

    /// Handles a byte that follows a value inside an object or array.
    fn after_value(&mut self, byte: u8) -> Result<Progress, String> {
        self.state = State::Ended;
        if is_space(byte) {
            return Ok(Progress::Within);
        }
        let Some(context) = self.stack.last_mut() else {
            return Ok(Progress::Before);
        };
        self.state = match (*context, byte) {
            (Context::Key, b':') => {
                *context = Context::Member;
                State::Value(false)
            }
            (Context::Member, b',') => {
                *context = Context::Key;
                State::Key(false)
            }
            (Context::Element, b',') => State::Value(false),
            (Context::Member, b'}') | (Context::Element, b']') => return self.close(),
            (Context::Key, _) => return Err(invalid_character(byte, "after object key")),
            (Context::Member, _) => {
                return Err(invalid_character(byte, "after object key:value pair"));
            }
            (Context::Element, _) => return Err(invalid_character(byte, "after array element")),
        };
        Ok(Progress::Within)
    }
}

impl State {
    fn can_end_number(self) -> bool {
        matches!(
            self,
            State::Zero | State::Digits | State::Fraction | State::ExponentDigits
        )
    }

    /// The state after the next byte of a number; `None` if the number ended before that byte.
    fn in_number(self, byte: u8) -> Result<Option<State>, String> {
        let next = match (self, byte) {
            (State::Negative, b'0') => State::Zero,
            (State::Negative, b'1'..=b'9') => State::Digits,
            (State::Negative, _) => return Err(invalid_character(byte, "in numeric literal")),
            (State::Digits, b'0'..=b'9') => State::Digits,
            (State::Zero | State::Digits, b'.') => State::Point,
            (State::Point | State::Fraction, b'0'..=b'9') => State::Fraction,
            (State::Point, _) => {
                return Err(invalid_character(
                    byte,
                    "after decimal point in numeric literal",
                ));
            }
            (State::Zero | State::Digits | State::Fraction, b'e' | b'E') => State::Exponent,
            (State::Exponent, b'+' | b'-') => State::SignedExponent,
            (State::Exponent | State::SignedExponent | State::ExponentDigits, b'0'..=b'9') => {
                State::ExponentDigits
            }
            (State::Exponent | State::SignedExponent, _) => {
                return Err(invalid_character(byte, "in exponent of numeric literal"));
            }
            _ => return Ok(None),
        };
        Ok(Some(next))
    }
}

/// The number of bytes before the first quote, backslash or control character.
pub(super) fn unescaped_length(bytes: &[u8]) -> usize {
    const BLOCK_BYTES: usize = 32;
    let is_plain = |byte: u8| (byte >= b' ') & (byte != b'"') & (byte != b'\\');
    // A block is checked without branches, so that the compiler vectorizes the check.
    let is_plain_block =
        |block: &&[u8; BLOCK_BYTES]| block.iter().fold(true, |all, byte| all & is_plain(*byte));
    let start = bytes
        .as_chunks()
        .0
        .iter()
        .take_while(is_plain_block)
        .count()
        * BLOCK_BYTES;
    start
        + bytes[start..]
            .iter()
            .take_while(|byte| is_plain(**byte))
            .count()
}

pub(super) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

fn invalid_character(byte: u8, context: &str) -> String {
    let shown = match byte {
        b'\'' => "\\'".to_owned(),
        b'"' => "\"".to_owned(),
        _ => quoted(char::from(byte)),
    };
    format!("invalid character '{shown}' {context}")
}

/// A character as Go quotes it.
fn quoted(character: char) -> String {
    match character {
        '\x07' => "\\a".to_owned(),
        '\x08' => "\\b".to_owned(),
        '\x0c' => "\\f".to_owned(),
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        '\t' => "\\t".to_owned(),
        '\x0b' => "\\v".to_owned(),
        '\\' => "\\\\".to_owned(),
        '\0'..' ' | '\x7f' => format!("\\x{:02x}", character as u32),
        '\u{80}'..='\u{a0}' | '\u{ad}' => format!("\\u{:04x}", character as u32),
        other => other.to_string(),
    }
}
