//! Wraps the HTTP client of `object_store` to limit the size of responses and to retry S3's `RequestTimeout` error.

use http::StatusCode;
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};

/// Objects are never downloaded, and a page of a listing is far smaller.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// S3 reports a stalled upload with status 400 and this code. It is meant to be retried, like status 408.
const REQUEST_TIMEOUT_CODE: &str = "<Code>RequestTimeout</Code>";

#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service(
            ReqwestConnector::default().connect(options)?,
        )))
    }
}

#[derive(Debug)]
struct Service(HttpClient);

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = super::listing::is_listing(request.uri());
        let (mut head, mut frames) = self.0.execute(request).await?.into_parts();
        let mut body = Vec::new();
        while let Some(frame) = frames.frame().await {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
            if body.len() > MAX_RESPONSE_BYTES {
                let reason = format!("the response is larger than {MAX_RESPONSE_BYTES} bytes");
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, reason.into()));
            }
        }
        if head.status == StatusCode::BAD_REQUEST
            && String::from_utf8_lossy(&body).contains(REQUEST_TIMEOUT_CODE)
        {
            head.status = StatusCode::REQUEST_TIMEOUT;
        }
        if is_listing {
            body = super::listing::without_invalid_keys(&body);
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
