//! The gateway's JSON mapping, and its tests.

pub(crate) use reeve_api::json::{JsonWriter, Progress, Scanner, to_json, to_protobuf, write_text};

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod json_test;
