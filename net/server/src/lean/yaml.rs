//! Replaces `config::yaml` in a build without the feature `full`.

pub(super) use super::yaml_value::{Document, ScalarType, Value};

pub(super) fn read(_: &[u8]) -> Result<Document, String> {
    Err("configuration files need the feature `full` of reeve-net".to_owned())
}
