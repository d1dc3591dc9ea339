//! A stream of requests and responses with one member.

use super::error_text::with_etcd_code;
use super::{Client, Leader, decode_error};
use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

#[derive(Debug)]
pub(super) struct Duplex {
    /// The index of the endpoint that serves the stream.
    pub(super) endpoint: usize,
    requests: UnboundedSender<Bytes>,
    responses: Streaming<Bytes>,
}

impl Duplex {
    /// Opens the stream with its first request, because servers send no headers before that.
    pub(super) async fn open(
        client: &Client,
        path: &'static str,
        first: &impl Message,
        leader: Leader,
    ) -> Result<Self, Status> {
        let (requests, receiver) = unbounded_channel();
        let _ = requests.send(first.encode_to_vec().into());

        let receiver = UnboundedReceiverStream::new(receiver);
        let (endpoint, responses) = client.open_stream(path, receiver, leader).await?;
        Ok(Duplex {
            endpoint,
            requests,
            responses,
        })
    }

    /// If the stream has ended, [`Duplex::receive`] reports that.
    pub(super) fn send(&self, request: &impl Message) {
        let _ = self.requests.send(request.encode_to_vec().into());
    }

    /// This is cancel-safe.
    pub(super) async fn receive<T: Message + Default>(&mut self) -> Result<T, Status> {
        let bytes = self.responses.message().await.map_err(with_etcd_code)?;
        let bytes = bytes.ok_or_else(|| Status::unavailable("the stream has ended"))?;
        T::decode(bytes).map_err(decode_error)
    }

    /// Receives the response to a request, within the request timeout.
    pub(super) async fn response<T: Message + Default>(
        &mut self,
        client: &Client,
    ) -> Result<T, Status> {
        let end = Instant::now() + client.request_timeout;
        let response = client
            .await_response(self.endpoint, end, self.receive())
            .await?;
        client.has_responded.set(true);
        Ok(response)
    }

    /// Lets the server end the stream. etcd counts each stream that a client cancels as a failed request.
    pub(super) async fn close(mut self, client: &Client) {
        drop(self.requests);
        let _ = timeout(client.request_timeout, self.responses.message()).await;
    }
}
