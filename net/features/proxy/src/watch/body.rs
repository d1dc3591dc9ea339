//! A gRPC response body that sends shared events without copying them.
//!
//! tonic copies each message into a per-stream buffer that never shrinks, so one large event would take its size once per client.

use crate::upstream::Message;
use bytes::Bytes;
use hyper::body::Frame;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio_stream::Stream;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::server::Grpc;
use tonic::{Request, Response, Status, Streaming};
use tower::{Service, ServiceExt as _};

/// Smaller chunks are copied into frames of about this size, because each frame has a cost for both peers.
const COALESCE_BYTES: usize = 8 << 10;

/// Like [`Grpc::streaming`], but does not copy large chunks. Responses are never compressed.
pub(crate) async fn streaming<C, H, S>(
    grpc: &mut Grpc<C>,
    handler: H,
    request: http::Request<Body>,
) -> http::Response<Body>
where
    C: Codec<Encode = Message, Decode = Message>,
    H: Service<Request<Streaming<Message>>, Response = Response<S>, Error = Status> + Send,
    S: Stream<Item = Result<Message, Status>> + Send + Unpin + 'static,
{
    // tonic still decodes the requests and builds the response headers.
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    let handler = handler.map_response(move |response: Response<S>| {
        response.map(|messages| {
            let _ = sender.try_send(messages);
            tokio_stream::empty::<Result<Message, Status>>()
        })
    });
    let mut response = grpc.streaming(handler, request).await;
    if let Ok(messages) = receiver.try_recv() {
        *response.body_mut() = Body::new(SharedBody {
            messages: Some(messages),
            frames: VecDeque::new(),
        });
    }
    response
}

struct SharedBody<S> {
    /// `None` once the trailers are queued.
    messages: Option<S>,
    frames: VecDeque<Frame<Bytes>>,
}

impl<S: Stream<Item = Result<Message, Status>> + Unpin> SharedBody<S> {
    /// Takes ready messages until there is a frame to send.
    fn fill(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        let mut buffer = Vec::new();
        while self.frames.is_empty()
            && buffer.len() < COALESCE_BYTES
            && let Some(messages) = &mut self.messages
            && let Poll::Ready(message) = Pin::new(messages).poll_next(cx)
        {
            let message = message.unwrap_or_else(|| Err(Status::ok("")));
            if let Err(status) = message.and_then(|message| self.append(message, &mut buffer)) {
                self.flush(&mut buffer);
                self.messages = None;
                let mut trailers = http::HeaderMap::new();
                status.add_header(&mut trailers)?;
                self.frames.push_back(Frame::trailers(trailers));
            }
        }
        self.flush(&mut buffer);
        Ok(())
    }

    fn append(&mut self, message: Message, buffer: &mut Vec<u8>) -> Result<(), Status> {
        let length = u32::try_from(message.len())
            .map_err(|_| Status::resource_exhausted("the response exceeds 4 GiB"))?;
        // The gRPC prefix is the compression flag and the length.
        buffer.push(0);
        buffer.extend(length.to_be_bytes());
        for chunk in message.0 {
            if chunk.len() < COALESCE_BYTES {
                buffer.extend_from_slice(&chunk);
            } else {
                self.flush(buffer);
                self.frames.push_back(Frame::data(chunk));
            }
        }
        Ok(())
    }

    fn flush(&mut self, buffer: &mut Vec<u8>) {
        if !buffer.is_empty() {
            self.frames
                .push_back(Frame::data(std::mem::take(buffer).into()));
        }
    }
}

impl<S: Stream<Item = Result<Message, Status>> + Unpin> hyper::body::Body for SharedBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.fill(cx)?;
        match self.frames.pop_front() {
            None if self.messages.is_some() => Poll::Pending,
            frame => Poll::Ready(frame.map(Ok)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::Raw;
    use http_body_util::BodyExt as _;

    #[tokio::test]
    async fn the_response_matches_tonic_and_large_chunks_are_not_copied() {
        let shared = Bytes::from(vec![7; 1 << 20]);
        for end in [None, Some(Status::unavailable("shutting down"))] {
            let large = Message(vec!["head".into(), shared.clone(), "tail".into()]);
            let messages = [Message::default(), large.clone(), large, Message::default()];
            let messages = messages.into_iter().map(Ok).chain(end.map(Err));
            let handler = tower::service_fn(move |_: Request<Streaming<Message>>| {
                let messages = tokio_stream::iter(messages.clone());
                async move { Ok::<_, Status>(Response::new(messages)) }
            });
            let request = || http::Request::new(Body::empty());
            let theirs = Grpc::new(Raw).streaming(handler.clone(), request()).await;
            let ours = async move { streaming(&mut Grpc::new(Raw), handler, request()).await };
            let mut ours = tokio::spawn(ours).await.unwrap();
            assert_eq!(ours.headers(), theirs.headers());
            let (mut chunks, mut trailers) = (Vec::new(), None);
            while let Some(frame) = ours.frame().await {
                assert!(trailers.is_none());
                match frame.unwrap().into_data() {
                    Ok(chunk) => chunks.push(chunk),
                    Err(frame) => trailers = frame.into_trailers().ok(),
                }
            }
            let theirs = theirs.collect().await.unwrap();
            assert_eq!(trailers.as_ref(), theirs.trailers());
            assert!(chunks.concat() == theirs.to_bytes());
            chunks.retain(|chunk| chunk.as_ptr() != shared.as_ptr());
            assert_eq!(chunks.concat().len(), 36);
        }
    }
}
