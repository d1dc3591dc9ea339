//! Finds JSON values in a stream of bytes, and what is wrong with them. The texts are those of Go's `encoding/json`, which
//! looks at a request first in etcd.

/// Objects and lists within each other.
const MAX_DEPTH: usize = 10_000;

/// What a byte means for the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The value has not begun.
    Space,
    /// It goes on.
    Within,
    /// This byte is its last.
    Last,
    /// The byte before was its last: a number at the top ends with what follows it.
    Before,
}

/// What a position is within.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Context {
    Key,
    Member,
    Element,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// A value has to come; `true` where a list may end instead.
    Value(bool),
    /// A key has to come; `true` where an object may end instead.
    Key(bool),
    Text,
    Escape,
    /// So many hexadecimal digits are left.
    Hex(u8),
    Negative,
    Zero,
    Digits,
    Point,
    Fraction,
    Exponent,
    SignedExponent,
    ExponentDigits,
    /// A word, and how many of its letters have come.
    Word(&'static str, u8),
    /// A value has ended within something.
    Ended,
}

/// Looks at one value after the other, byte by byte.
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

    /// Takes the next byte; the error says what is wrong with it. After [`Progress::Last`] and [`Progress::Before`] the
    /// next value may begin.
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

    /// The value that has begun is at its end if it is a number at the top.
    pub fn is_complete_number(&self) -> bool {
        self.stack.is_empty() && self.begun && self.state.is_whole_number()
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
                b'"' => return self.ended(),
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
                    return self.ended();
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
        self.ended()
    }

    /// This byte is the last of a value.
    fn ended(&mut self) -> Result<Progress, String> {
        self.state = State::Ended;
        if self.stack.is_empty() {
            Ok(Progress::Last)
        } else {
            Ok(Progress::Within)
        }
    }

    /// A byte after a value within something.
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
    fn is_whole_number(self) -> bool {
        matches!(
            self,
            State::Zero | State::Digits | State::Fraction | State::ExponentDigits
        )
    }

    /// The next byte within a number; `None` if the number was whole and has ended before.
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
