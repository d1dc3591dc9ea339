//! Text that the web console can translate.

use std::fmt::Display;

/// An English text, with the identifier and the parameters from which a translation is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Phrase {
    /// The key of its translations. It stays the same if the text is reworded.
    pub id: &'static str,
    /// The text, with the parameters filled in.
    pub english: String,
    /// The parameters, by name.
    pub parameters: Vec<(&'static str, Parameter)>,
}

/// A parameter of a [`Phrase`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parameter {
    /// A name, a number or a quoted error, which is the same in every language.
    Verbatim(String),
    /// Words that need a translation of their own.
    Phrase(Phrase),
}

impl Parameter {
    pub(crate) fn english(&self) -> &str {
        match self {
            Parameter::Verbatim(text) => text,
            Parameter::Phrase(phrase) => &phrase.english,
        }
    }
}

impl<T: Display> From<&T> for Parameter {
    fn from(value: &T) -> Self {
        Parameter::Verbatim(value.to_string())
    }
}

impl From<&Phrase> for Parameter {
    fn from(phrase: &Phrase) -> Self {
        Parameter::Phrase(phrase.clone())
    }
}

/// Makes a [`Phrase`]: `phrase!("lag", "{name} is {lag} entries behind", name = name, lag = lag)`. Each identifier needs a line in
/// the console's `chinese-findings.ts`.
macro_rules! phrase {
    ($id:literal, $text:literal $(,)?) => {
        $crate::phrase::Phrase {
            id: $id,
            english: String::from($text),
            parameters: Vec::new(),
        }
    };
    ($id:literal, $text:literal, $($name:ident = $value:expr),+ $(,)?) => {{
        let [$($name),+] = [$($crate::phrase::Parameter::from(&$value)),+];
        $crate::phrase::Phrase {
            id: $id,
            // `concat!` prevents implicit captures, which a translation would lack.
            english: format!(concat!($text), $($name = $name.english()),+),
            parameters: vec![$((stringify!($name), $name)),+],
        }
    }};
}
pub(crate) use phrase;
