//! A gRPC client that exposes the raw message bytes, so that tests see fields that a generated client would drop.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
    kv_methods, request_op,
};
use reeve_client::Raw;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::Stream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

/// Time limit for a unary request. It only detects hangs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);

/// One connection to a server.
#[derive(Clone)]
pub struct Client {
    grpc: tonic::client::Grpc<Channel>,
    requires_leader: bool,
    /// Extra metadata for every request.
    metadata: Vec<(&'static str, String)>,
}

impl Client {
    /// Connects to `127.0.0.1:port`.
    pub async fn connect(endpoint: &str) -> Client {
        let connected = Client::try_connect(endpoint, Duration::from_secs(60)).await;
        connected.expect("failed to connect")
    }

    /// Connects to `127.0.0.1:port`, with a timeout.
    pub async fn try_connect(
        endpoint: &str,
        timeout: Duration,
    ) -> Result<Client, tonic::transport::Error> {
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))?
            .connect_timeout(timeout)
            .connect()
            .await?;
        Ok(Client {
            grpc: tonic::client::Grpc::new(channel).max_decoding_message_size(i32::MAX as usize),
            requires_leader: false,
            metadata: Vec::new(),
        })
    }

    /// Sets `hasleader` on all requests, so that they fail if the member has no leader.
    pub fn require_leader(mut self) -> Client {
        self.requires_leader = true;
        self
    }

    /// Adds a metadata entry to all requests.
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Client {
        self.metadata.push((name, value.into()));
        self
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if self.requires_leader {
            let value = tonic::metadata::MetadataValue::from_static("true");
            request.metadata_mut().insert("hasleader", value);
        }
        for (name, value) in &self.metadata {
            let value = value.parse().expect("invalid header value");
            request.metadata_mut().append(*name, value);
        }
        request
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.grpc
            .ready()
            .await
            .map_err(|error| Status::unavailable(format!("not connected: {error}")))
    }

    /// Sends a unary request as raw bytes. Panics if the server never responds.
    pub async fn call_raw(&mut self, path: &str, request: Bytes) -> Result<Bytes, Status> {
        self.ready().await?;
        let method = PathAndQuery::try_from(path).expect("invalid path");
        let request = self.request(request);
        let exchange = self.grpc.unary(request, method, Raw);
        let response = tokio::time::timeout(REQUEST_TIMEOUT, exchange)
            .await
            .unwrap_or_else(|_| panic!("timed out: no response to {path}"))?;
        Ok(response.into_inner())
    }

    /// Sends a unary request. Panics if the response has unknown fields.
    pub async fn call<R: Message + Default>(
        &mut self,
        path: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        let request = Bytes::from(request.encode_to_vec());
        let bytes = self.call_raw(path, request).await?;
        Ok(decode(path, bytes))
    }

    /// Puts a key and returns the revision of the write.
    pub async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<i64, Status> {
        let request = PutRequest {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            ..PutRequest::default()
        };
        let response: PutResponse = self.call(kv_methods::PUT, &request).await?;
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Stores `key_values` in transactions of `batch` puts.
    pub async fn put_all(
        &mut self,
        key_values: impl Iterator<Item = (Bytes, Bytes)>,
        batch: usize,
    ) {
        let mut puts = key_values
            .map(|(key, value)| RequestOp {
                request: Some(request_op::Request::RequestPut(PutRequest {
                    key,
                    value,
                    ..PutRequest::default()
                })),
            })
            .peekable();
        while puts.peek().is_some() {
            let request = TxnRequest {
                success: puts.by_ref().take(batch).collect(),
                ..TxnRequest::default()
            };
            self.call::<TxnResponse>(kv_methods::TXN, &request)
                .await
                .expect("transaction failed");
        }
    }

    /// Reads one key.
    pub async fn get(&mut self, key: &[u8]) -> Result<RangeResponse, Status> {
        let request = RangeRequest {
            key: Bytes::copy_from_slice(key),
            ..RangeRequest::default()
        };
        self.call(kv_methods::RANGE, &request).await
    }

    /// Counts the keys in `key..end`. A zero byte for both bounds counts all keys.
    pub async fn count(&mut self, key: &[u8], end: &[u8]) -> Result<i64, Status> {
        let request = RangeRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(end),
            count_only: true,
            ..RangeRequest::default()
        };
        let response: RangeResponse = self.call(kv_methods::RANGE, &request).await?;
        Ok(response.count)
    }

    /// Opens a bidirectional stream.
    pub async fn stream_raw(
        &mut self,
        path: &str,
        requests: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        self.ready().await?;
        let path = PathAndQuery::try_from(path).expect("invalid path");
        let requests = self.request(requests);
        let response = self.grpc.streaming(requests, path, Raw).await?;
        Ok(response.into_inner())
    }
}

/// Decodes a response. Detects unknown fields by checking that re-encoding the response gives the same length.
pub fn decode<R: Message + Default>(path: &str, bytes: Bytes) -> R {
    let response = R::decode(bytes.clone())
        .unwrap_or_else(|error| panic!("cannot decode the response of {path}: {error}: {bytes:?}"));
    assert_eq!(
        response.encoded_len(),
        bytes.len(),
        "the response of {path} has fields that reeve-api does not know: {bytes:?}"
    );
    response
}
