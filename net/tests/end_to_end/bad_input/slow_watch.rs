//! A client stops reading its watch. The server must not buffer what it cannot send, and must deliver every event in order when the
//! client resumes.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::watch_request::RequestUnion;
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_methods};
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use reeve_testing::background_client::BackgroundClient;
use reeve_testing::grpc::{Client, decode};
use reeve_testing::process::resident_bytes;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler};

const PUTS: i64 = 500;
const VALUE: usize = 100_000;
/// The allowed increase in server memory, compared with the same writes without watches.
const MEMORY: u64 = 64 << 20;
const WATCHES: usize = 4;

struct Watch {
    responses: Streaming<Bytes>,
    /// Keeps the stream open.
    _requests: Sender<Bytes>,
}

impl Watch {
    async fn open(client: &mut Client) -> Watch {
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: Bytes::from_static(b"watched"),
                prev_kv: true,
                ..WatchCreateRequest::default()
            })),
        };
        let (requests, receiver) = channel(1);
        let create = Bytes::from(create.encode_to_vec());
        requests.send(create).await.expect("an open stream");
        let mut responses = client
            .stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver))
            .await
            .expect("a watch opens");
        responses.message().await.expect("a watch opens");
        Watch {
            responses,
            _requests: requests,
        }
    }

    /// Reads all events, and checks that each put arrives exactly once and in order.
    async fn read(&mut self) {
        let mut version = 0;
        while version < PUTS {
            let response = self
                .responses
                .message()
                .await
                .expect("the watch stays open");
            let response: WatchResponse = decode(
                watch_methods::WATCH,
                response.expect("the watch stays open"),
            );
            assert!(!response.canceled, "{}", response.cancel_reason);
            for event in response.events {
                version += 1;
                assert_eq!(event.kv.expect("a key-value").version, version);
            }
        }
    }
}

/// Overwrites one key with many large values, and returns the server's memory use.
async fn write(server: &Server) -> u64 {
    let mut writer = Client::connect(&server.endpoint()).await;
    for number in 0..PUTS {
        let mut value = vec![b'v'; VALUE];
        value[..8].copy_from_slice(&number.to_be_bytes());
        writer.put(b"watched", &value).await.expect("a put");
    }
    resident_bytes(server.pid())
}

#[test]
fn an_unread_watch_uses_bounded_memory_and_loses_no_event() {
    let _permit = scheduler::exclusive();
    let without = {
        let server = Launch::under_test().small_checkpoints().start();
        run(write(&server))
    };
    let mut server = Launch::under_test().small_checkpoints().start();
    let background = BackgroundClient::start(server.endpoint());
    run(async {
        let mut watches = Vec::new();
        for _ in 0..WATCHES {
            // Each watch has its own connection, whose flow-control window fills up.
            let mut client = Client::connect(&server.endpoint()).await;
            watches.push(Watch::open(&mut client).await);
        }
        let with = write(&server).await;
        assert!(
            with <= without + MEMORY,
            "{without} bytes without the watches, {with} bytes with them"
        );
        for watch in &mut watches {
            watch.read().await;
        }
    });
    background.finish();
    assert!(server.is_running());
    server.assert_log_is_clean();
}
