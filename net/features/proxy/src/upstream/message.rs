//! Encoded gRPC messages, and a codec that passes them through.

use bytes::{Buf as _, BufMut as _, Bytes};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// An encoded message in chunks, some of which may be shared with other messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Message(pub(crate) Vec<Bytes>);

impl Message {
    pub(crate) fn encode(message: &impl prost::Message) -> Self {
        Bytes::from(message.encode_to_vec()).into()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    pub(crate) fn into_bytes(mut self) -> Bytes {
        match self.0.len() {
            0 => Bytes::new(),
            1 => self.0.remove(0),
            _ => self.0.concat().into(),
        }
    }
}

impl From<Bytes> for Message {
    fn from(bytes: Bytes) -> Self {
        Message(vec![bytes])
    }
}

/// Passes messages through without decoding them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Raw;

impl Codec for Raw {
    type Encode = Message;
    type Decode = Message;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Message;
    type Error = Status;

    fn encode(&mut self, item: Message, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        for chunk in item.0 {
            into.put(chunk);
        }
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Message;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Message>, Status> {
        let length = from.remaining();
        Ok(Some(from.copy_to_bytes(length).into()))
    }
}
