//! A mock of S3, STS and the instance metadata service, on a loopback port.

use base64::Engine as _;
use ring::digest::{SHA256, digest};
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    pub(super) query: BTreeMap<String, String>,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
}

/// Status and body.
pub(super) type Response = (u16, String);

/// A hook that may modify a request, or return a response instead of the mock service.
type Fault = Box<dyn FnMut(&mut Request) -> Option<Response> + Send>;

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// The parts of the one multipart upload in progress.
    pub(super) parts: BTreeMap<u32, Vec<u8>>,
    pub(super) requests: Vec<Request>,
    fault: Option<Fault>,
}

/// The mock server. It runs until the test process ends.
pub(super) struct Mock {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

pub(super) fn error(status: u16, code: &str) -> Option<Response> {
    Some((status, format!("<Error><Code>{code}</Code></Error>")))
}

impl Mock {
    pub(super) fn start() -> Mock {
        Mock::listen(None)
    }

    /// Starts the mock with TLS. Also returns its certificate in PEM format.
    pub(super) fn start_tls() -> (Mock, String) {
        let created = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(created.signing_key.serialize_der());
        let config = rustls::ServerConfig::builder_with_provider(
            rustls::crypto::ring::default_provider().into(),
        );
        let config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = config.with_single_cert(vec![created.cert.der().clone()], key.into());
        (
            Mock::listen(Some(config.unwrap().into())),
            created.cert.pem(),
        )
    }

    fn listen(tls: Option<Arc<rustls::ServerConfig>>) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                if let Some(config) = &tls {
                    let session = rustls::ServerConnection::new(Arc::clone(config)).unwrap();
                    exchange(rustls::StreamOwned::new(session, socket), &shared);
                } else {
                    exchange(socket, &shared);
                }
            }
        });
        Mock { url, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn inject(
        &self,
        fault: impl FnMut(&mut Request) -> Option<Response> + Send + 'static,
    ) {
        self.state().fault = Some(Box::new(fault));
    }
}

fn exchange(mut stream: impl Read + Write, state: &Mutex<State>) {
    let Some(mut request) = receive(&mut stream) else {
        return;
    };
    let mut state = state.lock().unwrap();
    state.requests.push(request.clone());
    let rejection = check(&request).or_else(|| state.fault.as_mut()?(&mut request));
    let (status, body) = rejection.unwrap_or_else(|| serve(&mut state, &request));
    drop(state);
    let head = format!(
        "HTTP/1.1 {status} -\r\nconnection: close\r\netag: \"tag\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    let body = if request.method == "HEAD" { "" } else { &body };
    let _ = stream
        .write_all((head + body).as_bytes())
        .and_then(|()| stream.flush());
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
    let url = reqwest::Url::parse(&format!("http://mock{target}")).ok()?;
    Some(Request {
        method: method.to_owned(),
        path: percent_encoding::percent_decode_str(url.path())
            .decode_utf8()
            .ok()?
            .into_owned(),
        query: url.query_pairs().into_owned().collect(),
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

fn serve(state: &mut State, request: &Request) -> Response {
    let Some(key) = request.path.strip_prefix("/backups") else {
        return credentials(request);
    };
    let key = key.trim_start_matches('/').to_owned();
    let mut body = String::new();
    match (&*request.method, request.query.contains_key("uploadId")) {
        ("GET", _) => body = list(state, request),
        // Only the length of the body is sent.
        ("HEAD", _) => body = " ".repeat(state.objects[&key].len()),
        ("PUT", false) => drop(state.objects.insert(key, request.body.clone())),
        ("PUT", true) => drop(state.parts.insert(
            request.query["partNumber"].parse().unwrap(),
            request.body.clone(),
        )),
        ("POST", false) => body.push_str("<Result><UploadId>u&amp;1</UploadId></Result>"),
        ("POST", true) => {
            let parts = std::mem::take(&mut state.parts).into_values();
            state
                .objects
                .insert(key, parts.collect::<Vec<_>>().concat());
            body.push_str(
                "<CompleteMultipartUploadResult><ETag>tag</ETag></CompleteMultipartUploadResult>",
            );
        }
        ("DELETE", false) => drop(state.objects.remove(&key)),
        ("DELETE", true) => state.parts.clear(),
        _ => return (405, body),
    }
    (200, body)
}

/// Lists one object per page. Keys are escaped with character references, as Go's XML encoder does.
fn list(state: &State, request: &Request) -> String {
    let parameter = |name: &str| request.query.get(name).map_or("", String::as_str);
    let mut objects = state.objects.iter().filter(|(key, _)| {
        let rest = key.strip_prefix(parameter("prefix"));
        key.as_str() > parameter("continuation-token")
            && rest.is_some_and(|rest| !rest.contains('/'))
    });
    let page = objects.next().map(|(key, bytes)| {
        let (key, size) = (key.replace('&', "&amp;").replace('\'', "&#39;"), bytes.len());
        format!(
            "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>\
             <NextContinuationToken>{key}</NextContinuationToken>"
        )
    });
    format!(
        "<ListBucketResult>{}</ListBucketResult>",
        page.unwrap_or_default()
    )
}

fn credentials(request: &Request) -> Response {
    let body = match &*request.path {
        "/latest/api/token" => "metadata-token",
        "/latest/meta-data/iam/security-credentials/" => "role",
        "/latest/meta-data/iam/security-credentials/role" => {
            r#"{"AccessKeyId":"instance","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#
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
