//! Backups against a mock service. Every endpoint that the client can use points at the mock.

use super::connection::Connection;
use super::*;
use reeve_testing::s3_mock::{Mock, Request, error};
use std::time::Duration;

const PREFIX: &str = "ops/it's us & them+ü";
const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "key\r\n"),
    ("AWS_SECRET_ACCESS_KEY", "secret"),
];

/// File sizes that need a single request and a three-part upload, respectively.
const SIZES: [usize; 2] = [100, 2500];

fn environment(mock: &Mock, variables: &[(&str, &str)]) -> Vec<(String, String)> {
    let sts = format!("{}/sts", mock.url);
    let endpoints = [
        ("AWS_ENDPOINT_URL", &*mock.url),
        ("AWS_ENDPOINT_URL_STS", &sts),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &mock.url),
        // Overrides the machine's proxy settings, so that a request for any other host also goes to the mock.
        ("AWS_PROXY_URL", &mock.url),
        ("AWS_PROXY_EXCLUDES", "127.0.0.1"),
    ];
    let all = endpoints.iter().chain(variables);
    all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

async fn open(mock: &Mock, variables: &[(&str, &str)]) -> Result<Bucket, BackupError> {
    let settings = Settings::new(environment(mock, variables), None, "");
    let mut bucket = Bucket::open(&format!("backups/{PREFIX}/"), &settings).await?;
    bucket.part_bytes = 1000;
    Ok(bucket)
}

fn name(size: usize) -> String {
    format!("file-{size}")
}

async fn names(bucket: &Bucket) -> Vec<String> {
    let listing = bucket.list().await.unwrap();
    listing.into_iter().map(|(name, _)| name).collect()
}

/// Starts a mock with a self-signed certificate, and returns the certificate in PEM format.
fn start_tls(host: &str, adjust: impl FnOnce(&mut rcgen::CertificateParams)) -> (Mock, String) {
    let mut parameters = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
    adjust(&mut parameters);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&key).unwrap();
    let mock = Mock::start_tls(certificate.der().clone(), key.serialize_der());
    (mock, certificate.pem())
}

fn contents(size: usize) -> Vec<u8> {
    (0..size).map(|offset| (offset % 251) as u8).collect()
}

async fn upload(bucket: &Bucket, size: usize) -> Result<(), BackupError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, contents(size)).unwrap();
    bucket.write_file(&name(size), file.as_file()).await
}

async fn assert_uploads(mock: &Mock, bucket: &Bucket) {
    for size in SIZES {
        upload(bucket, size).await.unwrap();
        assert_eq!(
            mock.state().objects[&format!("{PREFIX}/{}", name(size))],
            contents(size)
        );
    }
}

fn last_credential(mock: &Mock) -> String {
    mock.state().requests.last().unwrap().headers["authorization"].clone()
}

fn has_checksum(request: &Request) -> bool {
    request
        .headers
        .keys()
        .any(|name| name.starts_with("x-amz-checksum-"))
}

#[tokio::test]
async fn backups_are_listed_among_other_objects_and_deleted() {
    let mock = Mock::start();
    mock.state().page_size = Some(1);
    let bucket = open(&mock, &KEYS).await.unwrap();
    assert_uploads(&mock, &bucket).await;
    for other in [format!("/deeper/{}", name(5)), format!("2/{}", name(5))] {
        mock.state()
            .objects
            .insert(format!("{PREFIX}{other}"), vec![1]);
    }
    assert_eq!(names(&bucket).await, SIZES.map(name));
    bucket.remove(&name(SIZES[0])).await.unwrap();
    assert_eq!(names(&bucket).await, [name(SIZES[1])]);
    assert_eq!(mock.state().objects.len(), 3);
}

#[tokio::test]
async fn services_may_require_or_reject_checksum_headers() {
    let (locked, old) = (Mock::start(), Mock::start());
    locked.inject(|request| {
        error(400, "InvalidRequest").filter(|_| request.method == "PUT" && !has_checksum(request))
    });
    old.inject(|request| error(400, "InvalidArgument").filter(|_| has_checksum(request)));
    for mock in [locked, old] {
        assert_uploads(&mock, &open(&mock, &KEYS).await.unwrap()).await;
    }
}

#[tokio::test]
async fn the_accepted_form_of_uploads_is_remembered_until_it_is_rejected() {
    let mock = Mock::start();
    let bucket = open(&mock, &KEYS).await.unwrap();
    for wants_checksum in [false, true] {
        mock.state().requests.clear();
        mock.inject(move |request| {
            error(400, "InvalidArgument").filter(|_| has_checksum(request) != wants_checksum)
        });
        for size in 0..5 {
            bucket
                .write(&name(size), contents(size).into())
                .await
                .unwrap();
        }
        assert_eq!(mock.count("PUT"), 6);
    }
}

#[tokio::test]
async fn container_credentials_need_no_token_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "from file").unwrap();
    let tokens = [
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "from variable"),
        (
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            file.path().to_str().unwrap(),
        ),
    ];
    for (count, expected) in [
        (0, None),
        (1, Some("from variable")),
        (2, Some("from file")),
    ] {
        let mock = Mock::start();
        let url = format!("{}/container", mock.url);
        let variables = [
            &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*url)],
            &tokens[..count],
        ];
        names(&open(&mock, &variables.concat()).await.unwrap()).await;
        assert!(last_credential(&mock).contains("Credential=container/"));
        let token = mock.state().requests[0]
            .headers
            .get("authorization")
            .cloned();
        assert_eq!(token.as_deref(), expected);
    }
}

/// This sends no request.
#[test]
fn amazons_endpoints_follow_the_region() {
    use object_store::aws::AmazonS3ConfigKey::{S3Endpoint, StsEndpoint};
    for (region, bucket, s3, domain) in [
        ("cn-north-1", "backups", "backups.s3", "amazonaws.com.cn"),
        ("cn-north-1", "back.ups", "s3", "amazonaws.com.cn"),
        ("eu-west-1", "backups", "backups.s3", "amazonaws.com"),
    ] {
        let keys = KEYS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let builder = Settings::new(keys, None, region).builder(bucket).unwrap();
        assert_eq!(
            [S3Endpoint, StsEndpoint].map(|key| builder.get_config_value(&key)),
            [s3, "sts"].map(|host| Some(format!("https://{host}.{region}.{domain}")))
        );
    }
}

#[tokio::test]
async fn only_documented_variables_have_an_effect() {
    let mock = Mock::start();
    let variables = [
        KEYS[0],
        KEYS[1],
        ("AWS_SKIP_SIGNATURE", "true"),
        ("AWS_UNSIGNED_PAYLOAD", "true"),
        ("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms"),
        ("AWS_SSE_KMS_KEY_ID", "alias/backups"),
    ];
    let bucket = open(&mock, &variables).await.unwrap();
    bucket.write("file", contents(9).into()).await.unwrap();
    let headers = mock.state().requests[0].headers.clone();
    assert!(headers["authorization"].contains("Credential=key/"));
    assert_eq!(headers["x-amz-content-sha256"].len(), 64);
    assert_eq!(
        headers["x-amz-server-side-encryption-aws-kms-key-id"],
        "alias/backups"
    );
}

#[tokio::test]
async fn an_encryption_key_is_sent_or_refused() {
    let kms = ("AWS_SSE_KMS_KEY_ID", "alias/backups");
    let customer = ("AWS_SSE_CUSTOMER_KEY_BASE64", "c2VjcmV0");
    for (keys, kind, is_accepted) in [
        (&[kms][..], "", true),
        (&[kms], "aws:kms:dsse", true),
        (&[kms], "AES256", false),
        (&[customer], "sse-c", true),
        (&[customer], "", false),
        (&[customer], "AES256", false),
        (&[kms, customer], "", false),
        (&[kms, customer], "sse-c", false),
    ] {
        let mock = Mock::start();
        // As S3 does, the mock needs the customer's key to complete an upload with checksums.
        mock.inject(move |request| {
            let has_checksums = String::from_utf8_lossy(&request.body).contains("<ChecksumSHA256>");
            error(400, "InvalidRequest").filter(|_| kind == "sse-c" && has_checksums)
        });
        let variables = [&KEYS, keys, &[("AWS_SERVER_SIDE_ENCRYPTION", kind)]].concat();
        let opened = open(&mock, &variables).await;
        if !is_accepted {
            let refusal = opened.err().unwrap().to_string();
            assert!(
                refusal.contains("needs AWS_SERVER_SIDE_ENCRYPTION="),
                "{refusal}"
            );
            continue;
        }
        assert_uploads(&mock, &opened.unwrap()).await;
        assert_eq!(mock.count("PUT"), 4);
        let first = mock.state().requests[0].clone();
        assert!(first.headers.values().any(|value| value == keys[0].1));
        assert_eq!(has_checksum(&first), kind != "sse-c");
    }
}

#[tokio::test]
async fn permission_to_read_is_not_needed() {
    for denied in [&["HEAD"][..], &["HEAD", "GET"]] {
        let mock = Mock::start();
        mock.inject(|request| {
            error(403, "AccessDenied").filter(|_| denied.contains(&&*request.method))
        });
        assert_uploads(&mock, &open(&mock, &KEYS).await.unwrap()).await;
    }
}

#[tokio::test]
async fn every_request_is_retried_after_a_transient_error() {
    for (status, code) in [
        (429, "SlowDown"),
        (400, "RequestTimeout"),
        (500, "InternalError"),
        (200, "InternalError"),
    ] {
        let mock = Mock::start();
        let mut has_failed = false;
        mock.inject(move |request| {
            // Only the completion of an upload reports errors with status 200.
            let is_completion = request.method == "POST" && request.query.contains_key("uploadId");
            // Only the body distinguishes RequestTimeout from other 400s, and a response to HEAD has no body.
            let can_fail = match status {
                200 => is_completion,
                400 => request.method != "HEAD",
                _ => true,
            };
            has_failed = !has_failed && can_fail;
            error(status, code).filter(|_| has_failed)
        });
        let bucket = open(&mock, &KEYS).await.unwrap();
        assert_uploads(&mock, &bucket).await;
        assert_eq!(names(&bucket).await, SIZES.map(name));
        bucket.remove(&name(SIZES[0])).await.unwrap();
    }
}

#[tokio::test]
async fn a_failed_upload_leaves_nothing_and_names_the_cause() {
    let mock = Mock::start();
    mock.inject(|request| {
        let is_second_part = request
            .query
            .get("partNumber")
            .is_some_and(|number| number == "2");
        error(403, "QuotaExceeded\u{1b}[2J\n").filter(|_| is_second_part)
    });
    let bucket = open(&mock, &KEYS).await.unwrap();
    let refused = upload(&bucket, SIZES[1]).await.unwrap_err().to_string();
    assert!(
        refused.contains("QuotaExceeded") && !refused.contains(char::is_control),
        "{refused}"
    );
    let state = mock.state();
    assert!(state.parts.is_empty() && state.objects.is_empty());
}

#[tokio::test]
async fn a_truncated_object_is_deleted() {
    for may_read in [true, false] {
        let mock = Mock::start();
        mock.inject(move |request| {
            request.body.pop();
            error(403, "AccessDenied").filter(|_| request.method == "HEAD" && !may_read)
        });
        let bucket = open(&mock, &KEYS).await.unwrap();
        let refused = upload(&bucket, 100).await.unwrap_err().to_string();
        assert!(refused.contains("has 99 bytes instead of 100"), "{refused}");
        assert!(mock.state().objects.is_empty());
    }
}

#[tokio::test]
async fn flags_override_the_variables_for_region_and_endpoint() {
    let (mock, other) = (Mock::start(), Mock::start());
    let variables = [
        KEYS[0],
        KEYS[1],
        ("AWS_DEFAULT_REGION", "default"),
        ("AWS_REGION", "variable"),
    ];
    for (count, region) in [(2, "us-east-1"), (3, "default"), (4, "variable")] {
        open(&mock, &variables[..count])
            .await
            .unwrap()
            .list()
            .await
            .unwrap();
        assert!(last_credential(&mock).contains(&format!("/{region}/s3/")));
    }
    let settings = Settings::new(environment(&mock, &variables), Some(&other.url), "flag");
    Bucket::open("backups", &settings)
        .await
        .unwrap()
        .list()
        .await
        .unwrap();
    assert!(last_credential(&other).contains("/flag/s3/"));
}

#[tokio::test]
async fn an_instance_role_is_used_without_keys() {
    let mock = Mock::start();
    assert_uploads(
        &mock,
        &open(&mock, &[("AWS_ACCESS_KEY_ID", "")]).await.unwrap(),
    )
    .await;
    assert!(last_credential(&mock).contains("Credential=instance/"));
    mock.inject(|_| error(404, "NotFound"));
    let refused = open(&mock, &[]).await.err().unwrap().to_string();
    assert!(refused.starts_with("no S3 credentials"), "{refused}");
    mock.state().requests.clear();
    assert!(
        open(&mock, &[("AWS_EC2_METADATA_DISABLED", "true")])
            .await
            .is_err()
    );
    assert!(mock.state().requests.is_empty());
}

#[tokio::test]
async fn incomplete_credentials_never_fall_back_to_the_instance_role() {
    let mock = Mock::start();
    for half in [
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "/nonexistent"),
        ("AWS_ROLE_ARN", "role"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/nonexistent"),
    ] {
        for disabled in ["true", "false"] {
            let opened = open(&mock, &[half, ("AWS_EC2_METADATA_DISABLED", disabled)]).await;
            let error = opened.err().unwrap().to_string();
            assert!(error.contains(half.0), "{error}");
        }
    }
    assert!(mock.state().requests.is_empty());
}

#[tokio::test]
async fn unrelated_keys_do_not_break_the_listing() {
    let mock = Mock::start();
    let bucket = open(&mock, &KEYS).await.unwrap();
    let prefix = PREFIX.replace('&', "&amp;").replace('\'', "&#39;");
    let backup = name(100);
    let objects = [".", "..", "tab&#9;", "&#x0;", &backup, "/notes.txt"].map(|key| {
        format!(
            "<Contents><Key>{prefix}/{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    });
    let listing = format!(
        "<ListBucketResult>{}<CommonPrefixes><Prefix>{prefix}//</Prefix></CommonPrefixes></ListBucketResult>",
        objects.concat()
    );
    mock.inject(move |_| Some((200, listing.clone())));
    assert!(names(&bucket).await.contains(&backup));
}

#[tokio::test]
async fn a_truncated_listing_without_a_continuation_token_is_refused() {
    let mock = Mock::start();
    let bucket = open(&mock, &KEYS).await.unwrap();
    let page = |fields: &str| {
        let listing = format!("<ListBucketResult>{fields}</ListBucketResult>");
        Some((200, listing))
    };
    mock.inject(move |_| page("<IsTruncated>true</IsTruncated><NextMarker>a</NextMarker>"));
    let refusal = bucket.list().await.unwrap_err().to_string();
    assert!(refusal.contains("ListObjectsV2"), "{refusal}");

    mock.inject(move |request| {
        if request.query.contains_key("continuation-token") {
            return page("<IsTruncated>false</IsTruncated>");
        }
        page("<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>")
    });
    assert!(names(&bucket).await.is_empty());
}

#[tokio::test]
async fn another_document_with_status_200_does_not_end_a_listing() {
    let mock = Mock::start();
    let bucket = open(&mock, &KEYS).await.unwrap();
    let objects = ["a", "b"].map(|name| (bucket.key(name).to_string(), vec![0]));
    mock.state().objects.extend(objects);
    mock.state().page_size = Some(1);
    assert_eq!(bucket.list().await.unwrap().len(), 2);
    for body in [
        "<Error><Code>InternalError</Code></Error>",
        "<html><body>Maintenance</body></html>",
    ] {
        mock.inject(move |request| {
            let is_later_page = request.query.contains_key("continuation-token");
            is_later_page.then(|| (200, body.to_owned()))
        });
        let refusal = bucket.list().await.unwrap_err().to_string();
        assert!(refusal.contains("not an S3 listing"), "{refusal}");
    }
}

#[tokio::test]
async fn a_web_identity_is_exchanged_over_verified_tls() {
    let (mock, certificate) = start_tls("127.0.0.1", |_| {});
    let directory = tempfile::tempdir().unwrap();
    let [bundle, token] = [("ca.pem", &*certificate), ("token", "jwt")].map(|(name, text)| {
        std::fs::write(directory.path().join(name), text).unwrap();
        directory.path().join(name).display().to_string()
    });
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &*token),
        ("AWS_ROLE_ARN", "role"),
        ("AWS_CA_BUNDLE", &bundle),
    ];
    assert!(
        open(&mock, &variables[..2])
            .await
            .unwrap()
            .list()
            .await
            .is_err()
    );
    assert!(mock.state().requests.is_empty());
    assert_uploads(&mock, &open(&mock, &variables).await.unwrap()).await;
    assert!(last_credential(&mock).contains("Credential=web/"));
}

#[tokio::test]
async fn a_connection_error_names_its_cause() {
    let (mock, _) = start_tls("127.0.0.1", |_| {});
    let bucket = open(&mock, &KEYS).await.unwrap();
    let listing = bucket.list().await.unwrap_err();
    for error in [listing, upload(&bucket, 100).await.unwrap_err()] {
        assert!(error.to_string().contains("certificate"), "{error}");
    }
}

#[tokio::test]
async fn invalid_settings_are_refused_before_any_request() {
    let mock = Mock::start();
    for variable in [
        ("AWS_ENDPOINT_URL", "127.0.0.1:9000"),
        ("AWS_ENDPOINT_URL", "ftp://127.0.0.1"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:99999"),
        ("AWS_ENDPOINT_URL", "http://user:secret@127.0.0.1"),
        ("AWS_REGION", "a b"),
        ("AWS_SESSION_TOKEN", "two\nlines"),
        ("AWS_CA_BUNDLE", "/dev/null"),
        ("AWS_S3_ADDRESSING_STYLE", "host"),
        ("AWS_PROXY_URL", "http://[proxy"),
    ] {
        let opened = open(&mock, &[KEYS[0], KEYS[1], variable]).await;
        assert!(
            matches!(opened, Err(BackupError::Settings(_))),
            "{variable:?}"
        );
    }
    let settings = Settings::new(environment(&mock, &KEYS), None, "");
    for location in ["", "/prefix", "a b", "backups/a//b", "backups/../b"] {
        assert!(
            matches!(
                Bucket::open(location, &settings).await,
                Err(BackupError::Settings(_))
            ),
            "{location}"
        );
    }
    assert!(mock.state().requests.is_empty());
}

#[tokio::test]
async fn a_self_signed_ca_certificate_is_trusted_only_if_it_is_in_the_bundle_and_valid() {
    let as_ca = |parameters: &mut rcgen::CertificateParams| {
        parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    };
    let (valid, certificate) = start_tls("127.0.0.1", as_ca);
    let (untrusted, _) = start_tls("127.0.0.1", as_ca);
    let (misnamed, other_name) = start_tls("other.test", as_ca);
    let (expired, old) = start_tls("127.0.0.1", |parameters| {
        as_ca(parameters);
        parameters.not_after = rcgen::date_time_ymd(2001, 1, 1);
    });
    let bundle = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&bundle, certificate + &other_name + &old).unwrap();
    let variables = [
        KEYS[0],
        KEYS[1],
        ("AWS_CA_BUNDLE", bundle.path().to_str().unwrap()),
    ];
    assert_uploads(&valid, &open(&valid, &variables).await.unwrap()).await;
    for mock in [untrusted, misnamed, expired] {
        let refused = open(&mock, &variables)
            .await
            .unwrap()
            .list()
            .await
            .unwrap_err();
        assert!(refused.to_string().contains("certificate"), "{refused}");
        assert!(mock.state().requests.is_empty());
    }
}

#[test]
fn proxies_are_selected_by_the_rules_of_the_grpc_client() {
    let proxies = [None, Some(("HTTPS_PROXY", "proxy.test:3128".to_owned()))];
    let connection = Connection::new(None, proxies, "*.corp.test,s3.test:9000".to_owned()).unwrap();
    for (url, is_proxied) in [
        ("https://s3.corp.test", false),
        ("https://corp.test", true),
        ("https://s3.test:9000", false),
        ("https://s3.test", true),
        ("https://[::1]:9000", false),
        ("https://localhost", false),
        ("http://s3.test", false),
    ] {
        let proxy = connection
            .proxy_for(&url.parse().unwrap())
            .map(String::from);
        assert_eq!(
            proxy.as_deref(),
            is_proxied.then_some("http://proxy.test:3128/"),
            "{url}"
        );
    }
}

#[tokio::test]
async fn a_virtual_hosted_bucket_is_in_the_host_name() {
    // The mock receives the request as the proxy.
    let mock = Mock::start();
    mock.inject(|_| Some((200, "<ListBucketResult></ListBucketResult>".to_owned())));
    for (style, expected) in [
        ("virtual", "http://backups.s3.test/"),
        ("path", "http://s3.test/backups"),
    ] {
        let variables = [
            KEYS[0],
            KEYS[1],
            ("AWS_ENDPOINT_URL", "http://s3.test"),
            ("AWS_S3_ADDRESSING_STYLE", style),
        ];
        names(&open(&mock, &variables).await.unwrap()).await;
        assert_eq!(mock.state().requests.last().unwrap().path, expected);
    }
}

#[tokio::test]
async fn each_request_has_its_own_deadline() {
    let mock = Mock::start();
    let open_with = async |response_timeout| {
        let mut settings = Settings::new(environment(&mock, &KEYS), None, "");
        settings.response_timeout = response_timeout;
        Bucket::open("backups", &settings).await.unwrap()
    };
    // The pages together take longer than one deadline.
    mock.state().objects = (0..42).map(|size| (name(size), vec![1])).collect();
    mock.state().page_size = Some(1);
    mock.state().delay = Duration::from_millis(50);
    assert_eq!(
        names(&open_with(Duration::from_secs(2)).await).await.len(),
        42
    );

    mock.state().delay = Duration::from_secs(600);
    let stalled = open_with(Duration::from_millis(20))
        .await
        .list()
        .await
        .unwrap_err();
    assert!(
        stalled.to_string().contains("the request timed out"),
        "{stalled}"
    );
    let bucket = open_with(Duration::from_millis(20)).await;
    let stalled = bucket.remove("file").await.unwrap_err().to_string();
    assert!(stalled.contains("after 4 retries"), "{stalled}");
}
