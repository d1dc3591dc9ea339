//! A gRPC stream with a single watch.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_methods};
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::grpc::{Client, decode};

/// Time limit for each message. It detects hangs and is not a performance target.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// An open watch, which is canceled on drop.
pub struct WatchStream {
    _requests: Sender<Bytes>,
    responses: Streaming<Bytes>,
}

/// One watch response.
pub struct WatchMessage {
    /// The encoded size in bytes.
    pub length: usize,
    pub response: WatchResponse,
}

impl WatchStream {
    /// Creates the watch and waits for the server's confirmation.
    pub async fn begin(client: &mut Client, create: WatchCreateRequest) -> WatchStream {
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let (requests, receiver) = channel(1);
        let sent = requests.send(Bytes::from(request.encode_to_vec())).await;
        sent.expect("the stream must be open");
        let responses = client
            .stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver))
            .await
            .expect("failed to open the watch");
        let mut stream = WatchStream {
            _requests: requests,
            responses,
        };
        let confirmation = stream.next().await;
        assert!(confirmation.response.created, "{:?}", confirmation.response);
        stream
    }

    /// The next message.
    pub async fn next(&mut self) -> WatchMessage {
        let message = tokio::time::timeout(MESSAGE_TIMEOUT, self.responses.message()).await;
        let message =
            message.unwrap_or_else(|_| panic!("timed out: no message in {MESSAGE_TIMEOUT:?}"));
        let message = message
            .expect("the watch must stay open")
            .expect("no message");
        WatchMessage {
            length: message.len(),
            response: decode("Watch", message),
        }
    }
}
