//! Replaces `config::yaml` in a build without the feature `full`.

pub(super) use super::yaml_value::{Document, ScalarType, Value, YamlError};

pub(super) fn read(_: &[u8]) -> Result<Document, YamlError> {
    Err(YamlError::Unsupported)
}
