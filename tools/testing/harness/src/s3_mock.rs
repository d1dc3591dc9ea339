//! A mock of S3, STS and the instance metadata service, on a loopback port. It has one bucket, `backups`.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A request as the mock received it.
#[derive(Clone)]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The decoded path, which starts with the bucket.
    pub path: String,
    /// The decoded query parameters.
    pub query: BTreeMap<String, String>,
    /// The headers, with lowercase names.
    pub headers: BTreeMap<String, String>,
    /// The body. It is empty in [`State::requests`].
    pub body: Vec<u8>,
}

/// The status and body of an injected response.
pub type Response = (u16, String);

/// A hook that may modify a request, or return a response instead of the mock service.
type Fault = Box<dyn FnMut(&mut Request) -> Option<Response> + Send>;

/// The bucket's contents and behavior. A test may change them at any time.
#[derive(Default)]
pub struct State {
    /// The objects by key.
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The parts of multipart uploads in progress, by key and part number.
    pub parts: BTreeMap<(String, u32), Vec<u8>>,
    /// All requests so far.
    pub requests: Vec<Request>,
    /// The delay before each request is served. Requests are delayed concurrently.
    pub delay: Duration,
    /// The number of objects in a page of a listing; 1,000 unless it is set.
    pub page_size: Option<usize>,
    /// The total size of the objects beyond which uploads are denied with status 403.
    pub quota: Option<usize>,
    /// Whether deletes are denied with status 403.
    pub refuses_deletes: bool,
    /// Whether responses to deletes report a delete marker, as in a bucket with versioning.
    pub is_versioned: bool,
    /// The largest number of requests that were in progress at once.
    pub max_concurrent: usize,
    concurrent: usize,
    fault: Option<Fault>,
}

impl State {
    /// The total size of the objects.
    pub fn size(&self) -> usize {
        self.objects.values().map(Vec::len).sum()
    }
}

/// The mock server. It runs until the test process ends.
pub struct Mock {
    /// The value for `--s3-endpoint`.
    pub url: String,
    state: Arc<Mutex<State>>,
}

/// An S3 error, for a fault to return.
pub fn error(status: u16, code: &str) -> Option<Response> {
    Some((status, format!("<Error><Code>{code}</Code></Error>")))
}

impl Mock {
    /// Starts the mock without TLS.
    pub fn start() -> Mock {
        Mock::listen(None)
    }

    /// Starts the mock with a certificate and its PKCS #8 key, both in DER format.
    pub fn start_tls(certificate: CertificateDer<'static>, key: Vec<u8>) -> Mock {
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let config = rustls::ServerConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], PrivatePkcs8KeyDer::from(key).into());
        Mock::listen(Some(config.unwrap().into()))
    }

    fn listen(tls: Option<Arc<rustls::ServerConfig>>) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let (tls, state) = (tls.clone(), Arc::clone(&shared));
                std::thread::spawn(move || match tls {
                    Some(config) => {
                        let session = rustls::ServerConnection::new(config).unwrap();
                        exchange(rustls::StreamOwned::new(session, socket), &state);
                    }
                    None => exchange(socket, &state),
                });
            }
        });
        Mock { url, state }
    }

    /// Locks the state. No request is served until the guard is dropped.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Sets the hook that sees each request first, replacing any earlier one.
    pub fn inject(&self, fault: impl FnMut(&mut Request) -> Option<Response> + Send + 'static) {
        self.state().fault = Some(Box::new(fault));
    }

    /// The number of requests so far with this method.
    pub fn count(&self, method: &str) -> usize {
        let state = self.state();
        let requests = state.requests.iter();
        requests.filter(|request| request.method == method).count()
    }
}

/// The status, further header lines and the body.
struct Reply(u16, String, Vec<u8>);

impl From<Response> for Reply {
    fn from((status, body): Response) -> Self {
        Reply(status, String::new(), body.into_bytes())
    }
}

fn exchange(mut stream: impl Read + Write, shared: &Mutex<State>) {
    let Some(mut request) = receive(&mut stream) else {
        return;
    };
    let body = std::mem::take(&mut request.body);
    let mut state = shared.lock().unwrap();
    state.requests.push(request.clone());
    state.concurrent += 1;
    state.max_concurrent = state.max_concurrent.max(state.concurrent);
    let delay = state.delay;
    drop(state);
    request.body = body;
    let rejection = check(&request);
    std::thread::sleep(delay);

    let mut state = shared.lock().unwrap();
    state.concurrent -= 1;
    let rejection = rejection.or_else(|| state.fault.as_mut()?(&mut request));
    let Reply(status, headers, mut body) =
        rejection.map_or_else(|| serve(&mut state, &request), Reply::from);
    drop(state);
    let head = format!(
        "HTTP/1.1 {status} -\r\nconnection: close\r\netag: \"tag\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         content-length: {}\r\n{headers}\r\n",
        body.len()
    );
    if request.method == "HEAD" {
        body.clear();
    }
    // The client may have gone.
    let _ = stream
        .write_all(&[head.as_bytes(), &body].concat())
        .and_then(|()| stream.flush());
}

fn decode(text: &str) -> String {
    let decoded = percent_encoding::percent_decode_str(text);
    decoded.decode_utf8_lossy().into_owned()
}

fn receive(stream: impl Read) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let mut lines = (&mut reader).lines().map_while(Result::ok);
    let first = lines.next()?;
    let mut words = first.split(' ');
    let (method, target) = (words.next()?, words.next()?);
    let header = |line: String| {
        line.split_once(": ")
            .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
    };
    let headers: BTreeMap<String, String> = lines.map_while(header).collect();
    let mut body = vec![
        0;
        headers
            .get("content-length")
            .map_or(0, |length| length.parse().unwrap())
    ];
    reader.read_exact(&mut body).ok()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = query.replace('+', " ");
    let parameters = query.split('&').map(|parameter| {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        (decode(name), decode(value))
    });
    Some(Request {
        method: method.to_owned(),
        path: decode(path),
        query: parameters.collect(),
        headers,
        body,
    })
}

/// Checks the requirements that strict services have for every S3 request. Returns an error response if one is not met.
fn check(request: &Request) -> Option<Response> {
    if !request.path.starts_with("/backups") {
        return None;
    }
    if matches!(&*request.method, "PUT" | "POST") && !request.headers.contains_key("content-length")
    {
        return error(411, "MissingContentLength");
    }
    let hash = digest(&SHA256, &request.body);
    let hex: Vec<String> = hash
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    if request.headers.get("x-amz-content-sha256") != Some(&hex.concat()) {
        return error(400, "XAmzContentSHA256Mismatch");
    }
    let checksum = base64::engine::general_purpose::STANDARD.encode(hash);
    request
        .headers
        .get("x-amz-checksum-sha256")
        .filter(|sent| **sent != checksum)?;
    error(400, "BadDigest")
}

fn serve(state: &mut State, request: &Request) -> Reply {
    let Some(key) = request.path.strip_prefix("/backups") else {
        return credentials(request).into();
    };
    let key = key.trim_start_matches('/').to_owned();
    let (mut headers, mut body) = (String::new(), String::new());
    match (&*request.method, request.query.contains_key("uploadId")) {
        ("GET", _) if key.is_empty() => body = list(state, request),
        ("GET" | "HEAD", _) => return read(state.objects.get(&key), request),
        ("PUT", _)
            if state
                .quota
                .is_some_and(|quota| state.size() + request.body.len() > quota) =>
        {
            return error(403, "QuotaExceeded").unwrap().into();
        }
        ("PUT", false) => drop(state.objects.insert(key, request.body.clone())),
        ("PUT", true) => {
            let number = request.query["partNumber"].parse().unwrap();
            state.parts.insert((key, number), request.body.clone());
        }
        ("POST", false) => body.push_str("<Result><UploadId>u&amp;1</UploadId></Result>"),
        ("POST", true) => {
            let parts = state.parts.extract_if(.., |(owner, _), _| *owner == key);
            let parts: Vec<_> = parts.map(|(_, bytes)| bytes).collect();
            state.objects.insert(key, parts.concat());
            body.push_str(
                "<CompleteMultipartUploadResult><ETag>tag</ETag></CompleteMultipartUploadResult>",
            );
        }
        ("DELETE", false) if state.refuses_deletes => {
            return error(403, "AccessDenied").unwrap().into();
        }
        ("DELETE", false) => {
            state.objects.remove(&key);
            if state.is_versioned {
                headers.push_str("x-amz-delete-marker: true\r\n");
            }
        }
        ("DELETE", true) => state.parts.retain(|(owner, _), _| *owner != key),
        _ => return (405, body).into(),
    }
    Reply(200, headers, body.into_bytes())
}

fn read(object: Option<&Vec<u8>>, request: &Request) -> Reply {
    let Some(bytes) = object else {
        return error(404, "NoSuchKey").unwrap().into();
    };
    let range = request.headers.get("range");
    let Some((first, last)) = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
    else {
        return Reply(200, String::new(), bytes.clone());
    };
    let [first, last]: [usize; 2] = [first, last].map(|offset| offset.parse().unwrap());
    if first >= bytes.len() {
        return error(416, "InvalidRange").unwrap().into();
    }
    let last = last.min(bytes.len() - 1);
    let header = format!("content-range: bytes {first}-{last}/{}\r\n", bytes.len());
    Reply(206, header, bytes[first..=last].to_vec())
}

/// Lists one page. Keys are escaped with character references, as Go's XML encoder does.
fn list(state: &State, request: &Request) -> String {
    let parameter = |name: &str| request.query.get(name).map_or("", String::as_str);
    let mut objects = state.objects.iter().filter(|(key, _)| {
        let rest = key.strip_prefix(parameter("prefix"));
        key.as_str() > parameter("continuation-token")
            && rest.is_some_and(|rest| !rest.contains('/'))
    });
    let (mut page, mut last_key) = (String::new(), String::new());
    for (key, bytes) in objects.by_ref().take(state.page_size.unwrap_or(1000)) {
        last_key = key.replace('&', "&amp;").replace('\'', "&#39;");
        page += &format!(
            "<Contents><Key>{last_key}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
            bytes.len()
        );
    }
    if objects.next().is_some() {
        page += &format!("<NextContinuationToken>{last_key}</NextContinuationToken>");
    }
    format!("<ListBucketResult>{page}</ListBucketResult>")
}

fn credentials(request: &Request) -> Response {
    let body = match &*request.path {
        "/latest/api/token" => "metadata-token",
        "/latest/meta-data/iam/security-credentials/" => "role",
        "/latest/meta-data/iam/security-credentials/role" => {
            r#"{"AccessKeyId":"instance","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#
        }
        "/container" => {
            r#"{"AccessKeyId":"container","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#
        }
        "/sts" if request.query["WebIdentityToken"] == "jwt" => {
            "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web</AccessKeyId>\
             <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>\
             </Credentials></AssumeRoleWithWebIdentityResult></Response>"
        }
        _ => return (404, String::new()),
    };
    (200, body.to_owned())
}
