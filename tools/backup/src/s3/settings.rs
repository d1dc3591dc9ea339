//! Endpoint, region, credentials and CAs, from the flags and the standard `AWS_` environment variables.

use super::connection::Connection;
use super::transport::Connector;
use crate::BackupError;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use std::collections::BTreeMap;
use std::time::Duration;

/// The default time for a service to start its response, and between the parts of a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A retry reuses the request's signature, which S3 accepts for 15 minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(14 * 60);
const MAX_RETRIES: usize = 4;
const FIRST_BACKOFF: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 500 });

/// The sources of credentials other than the instance metadata service. Each needs all of its variables; with only some of them,
/// `object_store` would silently use the instance's role.
const CREDENTIAL_SOURCES: [&[&str]; 5] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI"],
    &[
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
];

/// The variables that `object_store` gets, besides those in [`CREDENTIAL_SOURCES`]. It knows others, which would for example turn off
/// the signature that protects an upload.
const FORWARDED: [&str; 8] = [
    "AWS_SESSION_TOKEN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
    "AWS_SSE_KMS_KEY_ID",
    "AWS_SSE_BUCKET_KEY_ENABLED",
    "AWS_SSE_CUSTOMER_KEY_BASE64",
    "AWS_REQUEST_PAYER",
    "AWS_ALLOW_INVALID_CERTIFICATES",
];

/// The non-empty `AWS_` and proxy variables, overridden by the flags. The type does not implement `Debug`, because the variables
/// hold secrets.
pub(crate) struct Settings {
    variables: BTreeMap<String, String>,
    pub(super) response_timeout: Duration,
}

/// Whether this can be the name of a bucket or region, which becomes part of a URL.
pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

pub(super) fn no_credentials(cause: &str) -> BackupError {
    BackupError::Settings(format!(
        "no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use a web identity or an instance role \
         (instance metadata: {cause})"
    ))
}

impl Settings {
    /// Combines the environment with the flags. An empty `region` means that the flag is not set.
    pub(crate) fn new(
        environment: impl IntoIterator<Item = (String, String)>,
        endpoint: Option<&str>,
        region: &str,
    ) -> Self {
        let flags = [
            ("AWS_ENDPOINT_URL_S3", endpoint.unwrap_or_default()),
            ("AWS_REGION", region),
        ];
        let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned()));
        // Values from secret files and CRLF environment files often end in a line break.
        let trimmed = environment
            .into_iter()
            .chain(flags)
            .map(|(name, value)| (name, value.trim().to_owned()));
        let is_relevant =
            |name: &str| name.starts_with("AWS_") || name.to_uppercase().ends_with("_PROXY");
        Settings {
            variables: trimmed
                .filter(|(name, value)| is_relevant(name) && !value.is_empty())
                .collect(),
            response_timeout: RESPONSE_TIMEOUT,
        }
    }

    fn first(&self, names: &[&str]) -> Option<&str> {
        names
            .iter()
            .find_map(|name| self.variables.get(*name))
            .map(String::as_str)
    }

    pub(super) fn has_credentials(&self) -> bool {
        let is_complete =
            |names: &&[&str]| names.iter().all(|name| self.variables.contains_key(*name));
        CREDENTIAL_SOURCES.iter().any(is_complete)
    }

    /// Refuses half of a source of credentials, unless another source is complete.
    fn check_credentials(&self) -> Result<(), String> {
        let mut sources = CREDENTIAL_SOURCES.iter();
        match sources.find(|names| self.first(names).is_some()) {
            Some(names) if !self.has_credentials() => Err(format!(
                "incomplete S3 credentials: set both {}",
                names.join(" and ")
            )),
            _ => Ok(()),
        }
    }

    /// The kind of server-side encryption. `object_store` would ignore a key that does not suit it.
    pub(super) fn encryption(&self) -> Result<Option<&str>, BackupError> {
        let kms_key = self.first(&["AWS_SSE_KMS_KEY_ID"]);
        let kind = self.first(&["AWS_SERVER_SIDE_ENCRYPTION"]);
        let kind = kind.or(kms_key.and(Some("aws:kms")));
        let problem = if kms_key.is_some() && matches!(kind, Some("AES256" | "sse-c")) {
            "AWS_SSE_KMS_KEY_ID needs AWS_SERVER_SIDE_ENCRYPTION=aws:kms or aws:kms:dsse"
        } else if self.first(&["AWS_SSE_CUSTOMER_KEY_BASE64"]).is_some() && kind != Some("sse-c") {
            // The key does not imply the kind, because S3 refuses to read older files with it.
            "AWS_SSE_CUSTOMER_KEY_BASE64 needs AWS_SERVER_SIDE_ENCRYPTION=sse-c. Files that were stored without that setting do not \
             use the key: unset it to read them, and store new ones under another prefix"
        } else {
            return Ok(kind);
        };
        Err(BackupError::Settings(problem.to_owned()))
    }

    fn endpoint(&self) -> Option<&str> {
        self.first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
    }

    fn region(&self) -> &str {
        let region = self.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
        region.unwrap_or("us-east-1")
    }

    /// The URL of one of Amazon's services in the region.
    fn amazon_url(&self, service: &str) -> String {
        let region = self.region();
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
        format!("https://{service}.{region}.amazonaws.com{suffix}")
    }

    /// Refuses values from which the client could not build a request.
    fn check(&self) -> Result<(), String> {
        if let Some(endpoint) = self.endpoint() {
            let is_usable = reqwest::Url::parse(endpoint).is_ok_and(|url| {
                matches!(url.scheme(), "http" | "https") && !endpoint.contains(['@', '?', '#'])
            });
            if !is_usable
                || !endpoint
                    .parse::<http::Uri>()
                    .is_ok_and(|uri| uri.scheme().is_some())
            {
                return Err(
                    "invalid S3 endpoint: expected https://HOST[:PORT] or http://HOST[:PORT]"
                        .to_owned(),
                );
            }
        }
        if !is_name(self.region()) {
            return Err(format!("invalid S3 region {:?}", self.region()));
        }
        match self.variables.iter().find(|(name, value)| {
            name.to_ascii_lowercase()
                .parse::<AmazonS3ConfigKey>()
                .is_ok()
                && value.contains(char::is_control)
        }) {
            Some((name, _)) => Err(format!("{name} contains a control character")),
            None => Ok(()),
        }
    }

    fn connector(&self) -> Result<Connector, String> {
        let variable = |name: &str| self.first(&[name, &name.to_lowercase()]).map(str::to_owned);
        let proxy = |name| {
            let mut names = ["AWS_PROXY_URL", name, "ALL_PROXY"].into_iter();
            names.find_map(|name| Some((name, variable(name)?)))
        };
        let no_proxy = variable("AWS_PROXY_EXCLUDES").or_else(|| variable("NO_PROXY"));
        let connection = Connection::new(
            self.first(&["AWS_CA_BUNDLE"]),
            [proxy("HTTP_PROXY"), proxy("HTTPS_PROXY")],
            no_proxy.unwrap_or_default(),
        )?;
        let token = self.first(&["AWS_CONTAINER_AUTHORIZATION_TOKEN"]);
        let token = token.map(http::HeaderValue::from_str).transpose();
        let mut container_token =
            token.map_err(|_| "AWS_CONTAINER_AUTHORIZATION_TOKEN contains a control character")?;
        container_token
            .iter_mut()
            .for_each(|token| token.set_sensitive(true));
        Ok(Connector {
            connection,
            container_token,
            response_timeout: self.response_timeout,
        })
    }

    /// Whether the bucket's name goes into the host name instead of the path.
    fn is_virtual_hosted(&self, bucket: &str) -> Result<bool, String> {
        match self.first(&["AWS_S3_ADDRESSING_STYLE"]) {
            Some("virtual") => Ok(true),
            Some("path") => Ok(false),
            // Amazon's wildcard certificates do not cover bucket names with dots.
            Some("auto") | None => Ok(self.endpoint().is_none() && !bucket.contains('.')),
            Some(other) => Err(format!(
                "invalid AWS_S3_ADDRESSING_STYLE {other:?}: expected auto, path or virtual"
            )),
        }
    }

    pub(super) fn builder(&self, bucket: &str) -> Result<AmazonS3Builder, BackupError> {
        self.check().map_err(BackupError::Settings)?;
        self.check_credentials().map_err(BackupError::Settings)?;
        let is_metadata_disabled = self
            .first(&["AWS_EC2_METADATA_DISABLED"])
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if is_metadata_disabled && !self.has_credentials() {
            return Err(no_credentials("disabled by AWS_EC2_METADATA_DISABLED"));
        }
        let is_virtual_hosted = self.is_virtual_hosted(bucket);
        let is_virtual_hosted = is_virtual_hosted.map_err(BackupError::Settings)?;
        let is_plaintext = |url: &str| url.to_ascii_lowercase().starts_with("http:");
        let allows_http = self.endpoint().is_some_and(is_plaintext);
        let retry = RetryConfig {
            backoff: BackoffConfig {
                init_backoff: FIRST_BACKOFF,
                ..BackoffConfig::default()
            },
            max_retries: MAX_RETRIES,
            retry_timeout: RETRY_TIMEOUT,
        };
        let mut builder = AmazonS3Builder::new()
            .with_client_options(ClientOptions::new().with_allow_http(allows_http))
            .with_http_connector(self.connector().map_err(BackupError::Settings)?)
            .with_retry(retry)
            .with_virtual_hosted_style_request(is_virtual_hosted)
            // Not every service has DeleteObjects.
            .with_disable_bulk_delete(true)
            .with_region(self.region())
            .with_config(AmazonS3ConfigKey::StsEndpoint, self.amazon_url("sts"))
            // `object_store` ignores AWS_CONTAINER_CREDENTIALS_FULL_URI without a token file. The transport replaces the empty token.
            .with_config(
                AmazonS3ConfigKey::ContainerAuthorizationTokenFile,
                "/dev/null",
            );
        if let Some(url) = self.first(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"]) {
            builder = builder.with_metadata_endpoint(url.trim_end_matches('/'));
        }
        if let (Some(kind), Ok(key)) = (self.encryption()?, "aws_server_side_encryption".parse()) {
            builder = builder.with_config(key, kind);
        }
        for name in CREDENTIAL_SOURCES.concat().into_iter().chain(FORWARDED) {
            if let (Some(value), Ok(key)) = (self.first(&[name]), name.to_lowercase().parse()) {
                builder = builder.with_config(key, value);
            }
        }
        let mut url = self
            .endpoint()
            .map_or_else(|| self.amazon_url("s3"), str::to_owned);
        if is_virtual_hosted {
            // `object_store` expects a virtual-hosted endpoint to contain the bucket.
            url = url.replacen("://", &format!("://{bucket}."), 1);
        }
        let builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, url.trim_end_matches('/'));
        Ok(builder.with_bucket_name(bucket))
    }
}
