//! A response as the client receives it, for a command to decode or print.

use crate::failure::Failure;
use bytes::Bytes;
use prost::Message;

/// An encoded response.
#[derive(Clone, Debug)]
pub(crate) struct RawResponse {
    /// The gRPC method path.
    pub(crate) path: &'static str,
    /// The protobuf message.
    pub(crate) bytes: Bytes,
}

impl RawResponse {
    /// Decodes the message.
    pub(crate) fn read<T: Message + Default>(&self) -> Result<T, Failure> {
        let read = T::decode(self.bytes.clone());
        read.map_err(|error| {
            Failure::error(format!(
                "{} returned an invalid response: {error}",
                self.path
            ))
        })
    }
}
