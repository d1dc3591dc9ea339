//! One watch on a connection.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_methods};
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::grpc::{Client, decode};

/// Between two messages. A failure, not a measure.
const PATIENCE: Duration = Duration::from_secs(60);

/// It ends when this is dropped.
pub struct Watching {
    _requests: Sender<Bytes>,
    answers: Streaming<Bytes>,
}

/// One message of a watch.
pub struct Told {
    /// Bytes of the message.
    pub length: usize,
    pub response: WatchResponse,
}

impl Watching {
    /// Begins to watch, and waits until the server says so.
    pub async fn begin(client: &mut Client, create: WatchCreateRequest) -> Watching {
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let (requests, receiver) = channel(1);
        let sent = requests.send(Bytes::from(request.encode_to_vec())).await;
        sent.expect("the stream is open");
        let answers = client
            .stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver))
            .await
            .expect("a watch opens");
        let mut watching = Watching {
            _requests: requests,
            answers,
        };
        let begun = watching.next().await;
        assert!(begun.response.created, "{:?}", begun.response);
        watching
    }

    /// The next message.
    pub async fn next(&mut self) -> Told {
        let message = tokio::time::timeout(PATIENCE, self.answers.message()).await;
        let message = message.unwrap_or_else(|_| panic!("timed out: no message in {PATIENCE:?}"));
        let message = message.expect("the watch goes on").expect("a message");
        Told {
            length: message.len(),
            response: decode("Watch", message),
        }
    }
}
