//! The JSON mapping of Go's protobuf library, from and to protobuf bytes, driven by the tables of [`crate::schema`].
//!
//! A request is parsed twice, as in etcd: [`Scanner`] finds the end of the value and any syntax error, then [`to_protobuf`]
//! converts it. No library reproduces etcd's error messages, which users search for.

mod number;
mod output;
mod read;
mod scan;
mod token;
mod write;

pub use read::to_protobuf;
pub use scan::{Progress, Scanner};
pub use write::{BadMessage, JsonWriter, to_json, write_text};
