//! Tokenizes a JSON value that is known to be well-formed. The only remaining errors are strings that are not valid Unicode.

use super::scan::{is_space, unescaped_length};
use std::borrow::Cow;

/// A token. Commas and colons are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    ObjectOpen,
    ObjectClose,
    ListOpen,
    ListClose,
    /// The key of an object member.
    Name(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// The number's source text.
    Number(&'a str),
    Bool(bool),
    Null,
    End,
}

/// A tokenizer.
#[derive(Clone, Debug)]
pub(super) struct Tokens<'a> {
    text: &'a [u8],
    /// The byte range of the last token.
    start: usize,
    end: usize,
    /// The position at which the next token is searched.
    at: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        Tokens {
            text,
            start: 0,
            end: 0,
            at: 0,
        }
    }

    /// The source text of the last token.
    pub(super) fn raw(&self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.text.get(self.start..self.end).unwrap_or_default())
    }

    /// An error at the last token.
    pub(super) fn error_at(&self, text: &str) -> String {
        let (line, column) = self.position();
        format!("proto: (line {line}:{column}): {text}")
    }

    /// The error for an unexpected last token.
    pub(super) fn unexpected(&self) -> String {
        self.syntax_error(&format!("unexpected token {}", self.raw()))
    }

    fn syntax_error(&self, text: &str) -> String {
        let (line, column) = self.position();
        format!("proto: syntax error (line {line}:{column}): {text}")
    }

    /// Line and column of the last token, from 1.
    fn position(&self) -> (usize, usize) {
        let before = self.text.get(..self.start).unwrap_or_default();
        let lines = before.iter().filter(|byte| **byte == b'\n').count();
        let line = before.rsplit(|byte| *byte == b'\n').next();
        let column = String::from_utf8_lossy(line.unwrap_or_default())
            .chars()
            .count();
        (lines + 1, column + 1)
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn skip_space(&mut self) {
        while self.peek().is_some_and(is_space) {
            self.at += 1;
        }
    }

    /// The next token.
    pub(super) fn next(&mut self) -> Result<Token<'a>, String> {
        self.skip_space();
        if self.peek() == Some(b',') {
            self.at += 1;
            self.skip_space();
        }
        self.start = self.at;
        let token = match self.peek() {
            Some(b'"') => return self.text_or_name(),
            Some(sign @ (b'{' | b'}' | b'[' | b']')) => {
                self.at += 1;
                match sign {
                    b'{' => Token::ObjectOpen,
                    b'}' => Token::ObjectClose,
                    b'[' => Token::ListOpen,
                    _ => Token::ListClose,
                }
            }
            Some(_) => self.word(),
            None => Token::End,
        };
        self.end = self.at;
        Ok(token)
    }

    /// A number, `true`, `false` or `null`.
    fn word(&mut self) -> Token<'a> {
        let rest = self.text.get(self.at..).unwrap_or_default();
        let is_word_byte = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let length = rest.iter().take_while(|byte| is_word_byte(byte)).count();
        // Consume at least one byte, so that the tokenizer always makes progress.
        let word = rest.get(..length.max(1)).unwrap_or_default();
        self.at += word.len();
        match word {
            b"true" => Token::Bool(true),
            b"false" => Token::Bool(false),
            b"null" => Token::Null,
            number => Token::Number(std::str::from_utf8(number).unwrap_or_default()),
        }
    }

    fn text_or_name(&mut self) -> Result<Token<'a>, String> {
        self.at += 1;
        let mut escapes = false;
        while let Some(byte) = self.peek() {
            match byte {
                b'"' => break,
                b'\\' => {
                    escapes = true;
                    self.at += 2;
                }
                _ => self.at += unescaped_length(&self.text[self.at..]).max(1),
            }
        }
        let inner = self.text.get(self.start + 1..self.at).unwrap_or_default();
        self.at += 1;
        self.end = self.at;
        let inner =
            std::str::from_utf8(inner).map_err(|_| self.syntax_error("invalid UTF-8 in string"))?;
        let text = if escapes {
            Cow::Owned(self.unescape(inner)?)
        } else {
            Cow::Borrowed(inner)
        };
        self.skip_space();
        if self.peek() != Some(b':') {
            return Ok(Token::Text(text));
        }
        self.at += 1;
        Ok(Token::Name(text))
    }

    fn unescape(&self, text: &str) -> Result<String, String> {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some((plain, escaped)) = rest.split_once('\\') {
            out.push_str(plain);
            let kind = escaped.as_bytes().first().copied().unwrap_or_default();
            rest = escaped.get(1..).unwrap_or_default();
            out.push(match kind {
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                b'u' => {
                    let (character, after) = self.code_point(rest)?;
                    rest = after;
                    character
                }
                other => char::from(other),
            });
        }
        out.push_str(rest);
        Ok(out)
    }

    /// Decodes the `\u` escape whose digits start `text`, and returns the remaining text. A surrogate pair takes two escapes.
    fn code_point<'t>(&self, text: &'t str) -> Result<(char, &'t str), String> {
        let unit = |text: &str| u16::from_str_radix(text.get(..4)?, 16).ok();
        let (Some(first), Some(rest)) = (unit(text), text.get(4..)) else {
            return Err(self.syntax_error("invalid escape code in string"));
        };
        if let Some(character) = char::from_u32(u32::from(first)) {
            return Ok((character, rest));
        }
        if let Some(second) = rest.strip_prefix("\\u").and_then(unit)
            && let Some(Ok(character)) = char::decode_utf16([first, second]).next()
        {
            return Ok((character, rest.get(6..).unwrap_or_default()));
        }
        // Go's message quotes the next six bytes, even beyond the end of the string.
        let after = self
            .text
            .get(self.end - 1 - rest.len()..)
            .unwrap_or_default();
        match after.get(..6) {
            Some(shown) => {
                let shown = String::from_utf8_lossy(shown);
                Err(self.syntax_error(&format!("invalid escape code {shown:?} in string")))
            }
            None => Err("proto: unexpected EOF".to_owned()),
        }
    }

    /// Skips a value of any type.
    pub(super) fn skip_value(&mut self) -> Result<(), String> {
        let mut depth = 0_usize;
        loop {
            match self.next()? {
                Token::ObjectOpen | Token::ListOpen => depth += 1,
                Token::ObjectClose | Token::ListClose => depth = depth.saturating_sub(1),
                Token::Name(_) => continue,
                Token::End => return Ok(()),
                _ => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }
}
