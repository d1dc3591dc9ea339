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
const VALUE_BYTES: usize = 100_000;
/// The allowed increase in server memory, compared with the same writes without watches.
const MAX_MEMORY_GROWTH: u64 = 64 << 20;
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
        requests
            .send(create)
            .await
            .expect("the stream must be open");
        let mut responses = client
            .stream_raw(watch_methods::WATCH, ReceiverStream::new(receiver))
            .await
            .expect("failed to open the watch");
        responses.message().await.expect("failed to open the watch");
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
                .expect("the watch must stay open");
            let response: WatchResponse = decode(
                watch_methods::WATCH,
                response.expect("the watch must stay open"),
            );
            assert!(!response.canceled, "{}", response.cancel_reason);
            for event in response.events {
                version += 1;
                assert_eq!(event.kv.expect("missing key-value").version, version);
            }
        }
    }
}

/// Overwrites one key with many large values, and returns the server's memory use.
async fn write(server: &Server) -> u64 {
    let mut writer = Client::connect(&server.endpoint()).await;
    for number in 0..PUTS {
        let mut value = vec![b'v'; VALUE_BYTES];
        value[..8].copy_from_slice(&number.to_be_bytes());
        writer.put(b"watched", &value).await.expect("put failed");
    }
    resident_bytes(server.pid())
}

#[test]
fn an_unread_watch_uses_bounded_memory_and_loses_no_event() {
    reeve_testing::tier::require!(Ci);
    let _permit = scheduler::exclusive();
    let baseline = {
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
        let with_watches = write(&server).await;
        assert!(
            with_watches <= baseline + MAX_MEMORY_GROWTH,
            "{baseline} bytes without the watches, {with_watches} bytes with them"
        );
        for watch in &mut watches {
            watch.read().await;
        }
    });
    background.finish();
    assert!(server.is_running());
    server.assert_log_is_clean();
}
