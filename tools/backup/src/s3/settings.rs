//! Endpoint, region, credentials and CAs, from the flags and the standard `AWS_` environment variables.

use super::transport::Connector;
use crate::BackupError;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{BackoffConfig, Certificate, ClientOptions, RetryConfig};
use std::collections::BTreeMap;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Long enough to upload one part over a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1800);

/// A retry reuses the request's signature, which S3 accepts for 15 minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(14 * 60);
const MAX_RETRIES: usize = 4;
const FIRST_BACKOFF: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 500 });

/// The sources of credentials other than the instance metadata service. Each needs all of its variables; with only some of them,
/// `object_store` would silently use the instance's role.
const CREDENTIAL_SOURCES: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &[
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
];

/// The non-empty `AWS_` variables, overridden by the flags. The type does not implement `Debug`, because the variables hold
/// secrets.
pub(crate) struct Settings(BTreeMap<String, String>);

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
        Settings(
            trimmed
                .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
                .collect(),
        )
    }

    fn first(&self, names: &[&str]) -> Option<&str> {
        names
            .iter()
            .find_map(|name| self.0.get(*name))
            .map(String::as_str)
    }

    pub(super) fn has_credentials(&self) -> bool {
        let is_complete = |names: &&[&str]| names.iter().all(|name| self.0.contains_key(*name));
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

    fn endpoint(&self) -> Option<&str> {
        self.first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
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
        if let Some(region) = self
            .first(&["AWS_REGION", "AWS_DEFAULT_REGION"])
            .filter(|region| !is_name(region))
        {
            return Err(format!("invalid S3 region {region:?}"));
        }
        match self.0.iter().find(|(name, value)| {
            name.to_ascii_lowercase()
                .parse::<AmazonS3ConfigKey>()
                .is_ok()
                && value.contains(char::is_control)
        }) {
            Some((name, _)) => Err(format!("{name} contains a control character")),
            None => Ok(()),
        }
    }

    fn client_options(&self) -> Result<ClientOptions, String> {
        let mut options = ClientOptions::new()
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_timeout(REQUEST_TIMEOUT)
            .with_allow_http(
                self.endpoint()
                    .is_some_and(|url| url.to_ascii_lowercase().starts_with("http:")),
            )
            // The system verifier refuses to start in an image without CA certificates, even for plain HTTP.
            .with_no_system_certificates(rustls_native_certs::load_native_certs().certs.is_empty());
        if let Some(path) = self.first(&["AWS_CA_BUNDLE"]) {
            let unusable = |error: &dyn std::fmt::Display| format!("AWS_CA_BUNDLE {path}: {error}");
            let pem = std::fs::read(path).map_err(|error| unusable(&error))?;
            let certificates =
                Certificate::from_pem_bundle(&pem).map_err(|error| unusable(&error))?;
            if certificates.is_empty() {
                return Err(unusable(&"no PEM certificate found"));
            }
            options = certificates
                .into_iter()
                .fold(options, ClientOptions::with_root_certificate);
        }
        Ok(options)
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
        // The HTTP client uses the process's default rustls crypto provider. Installing one fails only if one is already installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let retry = RetryConfig {
            backoff: BackoffConfig {
                init_backoff: FIRST_BACKOFF,
                ..BackoffConfig::default()
            },
            max_retries: MAX_RETRIES,
            retry_timeout: RETRY_TIMEOUT,
        };
        let mut builder = AmazonS3Builder::new()
            .with_client_options(self.client_options().map_err(BackupError::Settings)?)
            .with_http_connector(Connector)
            .with_retry(retry)
            // Amazon's wildcard certificates do not cover bucket names with dots.
            .with_virtual_hosted_style_request(self.endpoint().is_none() && !bucket.contains('.'))
            // Not every service has DeleteObjects.
            .with_disable_bulk_delete(true);
        if let Some(url) = self.first(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"]) {
            builder = builder.with_metadata_endpoint(url.trim_end_matches('/'));
        }
        for (name, value) in &self.0 {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder.with_bucket_name(bucket))
    }
}
