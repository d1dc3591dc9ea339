//! A parsed YAML document.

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
