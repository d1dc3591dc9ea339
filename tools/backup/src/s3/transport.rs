//! The HTTP service under `object_store`. It gives each request its own deadline, limits the size of responses, and makes S3's
//! `RequestTimeout` error retryable.

use super::connection::Connection;
use http::header::AUTHORIZATION;
use http::{HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use std::sync::Once;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Objects are read in parts of half this size, and a page of a listing is far smaller.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// A deadline is extended by the time that the bytes of the request and the response take at this rate.
const MIN_BYTES_PER_SECOND: u64 = 16 << 10;

/// A service assembles the parts of an upload before it ends this response, which can take minutes.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1800);

/// S3 reports a stalled upload with status 400 and this code. It is meant to be retried, like status 408.
const REQUEST_TIMEOUT_CODE: &str = "<Code>RequestTimeout</Code>";

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) connection: Connection,
    /// `AWS_CONTAINER_AUTHORIZATION_TOKEN`.
    pub(super) container_token: Option<HeaderValue>,
    pub(super) response_timeout: Duration,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let is_set = |key| {
            let value = options.get_config_value(&key).unwrap_or_default();
            ["true", "1", "on", "yes", "y"].contains(&&*value.to_lowercase())
        };
        let client = self.connection.client(
            is_set(ClientConfigKey::AllowHttp),
            is_set(ClientConfigKey::AllowInvalidCertificates),
        );
        let store = "S3";
        let client = client.map_err(|source| object_store::Error::Generic { store, source })?;
        // `object_store` shortens the connect timeout only for the instance metadata service, which may not exist.
        let connect_timeout = options.get_config_value(&ClientConfigKey::ConnectTimeout);
        let response_timeout = match connect_timeout.as_deref() {
            Some("1s") => Duration::from_secs(2),
            _ => self.response_timeout,
        };
        Ok(HttpClient::new(Service {
            client: HttpClient::new(client),
            container_token: self.container_token.clone(),
            response_timeout,
        }))
    }
}

#[derive(Debug)]
struct Service {
    client: HttpClient,
    container_token: Option<HeaderValue>,
    response_timeout: Duration,
}

fn transfer_time(bytes: usize) -> Duration {
    Duration::from_micros(bytes as u64 * 1_000_000 / MIN_BYTES_PER_SECOND)
}

async fn before<T>(deadline: Instant, work: impl Future<Output = T>) -> Result<T, HttpError> {
    let timed_out =
        |_| HttpError::new_boxed(HttpErrorKind::Timeout, "the request timed out".into());
    timeout_at(deadline, work).await.map_err(timed_out)
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // Only the request for a container's credentials has this header empty, if there is no token file.
        let headers = request.headers_mut();
        if headers
            .get(AUTHORIZATION)
            .is_some_and(HeaderValue::is_empty)
        {
            headers.remove(AUTHORIZATION);
            headers.extend(
                self.container_token
                    .clone()
                    .map(|token| (AUTHORIZATION, token)),
            );
        }
        let is_listing = super::listing::is_listing(request.uri());
        let is_completion = request.method() == http::Method::POST
            && request
                .uri()
                .query()
                .is_some_and(|query| query.contains("uploadId="));
        let timeout = if is_completion {
            COMPLETION_TIMEOUT
        } else {
            self.response_timeout
        };
        let deadline = Instant::now() + timeout + transfer_time(request.body().content_length());
        let is_delete = request.method() == http::Method::DELETE;
        let response = match before(deadline, self.client.execute(request))
            .await
            .flatten()
        {
            // A delete is idempotent, but `object_store` retries it only if it counts as not sent.
            Err(error) if is_delete => return Err(HttpError::new(HttpErrorKind::Request, error)),
            response => response?,
        };
        let (mut head, mut frames) = response.into_parts();
        let mut body = Vec::new();
        let next_deadline =
            |received| (deadline + transfer_time(received)).min(Instant::now() + timeout);
        while let Some(frame) = before(next_deadline(body.len()), frames.frame()).await? {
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
        let delete_marker = head.headers.get("x-amz-delete-marker");
        if head.status.is_success() && delete_marker.is_some_and(|value| value == "true") {
            warn_of_versioning();
        }
        if is_listing {
            if head.status.is_success() && super::listing::is_other_document(&body) {
                let reason = "the response is not an S3 listing: check the endpoint and any proxy in front of it";
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, reason.into()));
            }
            if super::listing::lacks_continuation_token(&body) {
                let reason = "the listing is truncated and has no continuation token: the service must support ListObjectsV2";
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, reason.into()));
            }
            body = super::listing::without_invalid_keys(&body);
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

fn warn_of_versioning() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        crate::print_stderr(
            "Warning: the bucket has versioning enabled, so deleting frees no space unless a lifecycle rule expires noncurrent \
             versions and delete markers",
        );
    });
}
