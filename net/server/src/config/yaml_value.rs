//! A parsed YAML document, or the reason why a file is not one.

/// Why a file cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum YamlError {
    #[cfg(not(feature = "full"))]
    #[error("configuration files need the feature `full` of reeve-net")]
    Unsupported,
    #[error("line {0} is not UTF-8: save the file in that encoding")]
    NotUtf8(usize),
    #[error("the file is not valid UTF-16")]
    NotUtf16,
    #[error("line {0}: control characters are not allowed")]
    ControlCharacter(usize),
    /// The parser's message.
    #[error("{0}")]
    Syntax(String),
    #[error("unexpected {0}")]
    UnexpectedEvent(String),
    #[error("more than {0} values")]
    TooManyValues(usize),
    #[error("anchors and aliases expand to more than {0} bytes")]
    TooManyCopies(usize),
    #[error("nested deeper than {0}")]
    TooDeep(usize),
    #[error("an alias refers to the value that contains it")]
    RecursiveAlias,
    #[error("a list after << must contain only mappings")]
    MergedNonMapping,
    #[error("a key is not a scalar")]
    KeyNotScalar,
}

/// A value of a document.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    /// A scalar's original text and its resolved type.
    Scalar(String, ScalarType),
    List(Vec<Value>),
    /// A mapping in file order, which may contain duplicate keys.
    Entries(Vec<(String, Value)>),
}

/// The resolved type and value of a scalar.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ScalarType {
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text,
}

impl ScalarType {
    /// The value as an integer, if it is one.
    pub(super) fn as_integer(self) -> Option<i128> {
        match self {
            ScalarType::Integer(number) => Some(number),
            // Like etcd's YAML library, accept floats as integers only below 1e21.
            ScalarType::Float(number) if number.fract() == 0.0 && number.abs() < 1e21 => {
                Some(number as i128)
            }
            _ => None,
        }
    }
}

/// The first document of a file.
#[derive(Debug, PartialEq)]
pub(super) struct Document {
    pub(super) value: Value,
    /// Whether more documents follow. They are ignored.
    pub(super) has_more: bool,
    /// Those of them that precede the first syntax error.
    pub(super) later: Vec<Value>,
}
