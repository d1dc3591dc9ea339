//! Redirects non-canonical paths, as Go's HTTP servers do. Scripts that concatenate URLs often produce extra or missing slashes.

use crate::protocols::http::{Request, Response};

/// A redirect to the canonical path, if the request's path is not canonical.
pub(super) fn find(request: &Request, has_gateway: bool) -> Option<Response> {
    let mut path = clean(&request.path);
    if has_gateway && path == "/v3" {
        path.push('/');
    }
    if path == request.path {
        return None;
    }
    let query = request.raw_query.as_ref();
    let query = query.map_or_else(String::new, |query| format!("?{query}"));
    let location = encode(&path) + &query;
    let body = match request.method.as_str() {
        "GET" => format!(
            "<a href=\"{}\">Temporary Redirect</a>.\n\n",
            escape(&location)
        ),
        _ => String::new(),
    };
    let response = Response::new(307, "text/html; charset=utf-8", body);
    Some(response.with("Location", location))
}

/// The canonical form of a path.
fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let mut clean = format!("/{}", parts.join("/"));
    if path.ends_with('/') && !parts.is_empty() {
        clean.push('/');
    }
    clean
}

/// Percent-encodes a path.
fn encode(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        match byte {
            b'/' | b'-' | b'_' | b'.' | b'~' | b'$' | b'&' | b'+' | b':' | b'=' | b'@' => {
                out.push(char::from(byte));
            }
            byte if byte.is_ascii_alphanumeric() => out.push(char::from(byte)),
            byte => out += &format!("%{byte:02X}"),
        }
    }
    out
}

fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;")
        .replace('"', "&#34;")
        .replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(target: &str) -> Option<String> {
        let text = format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n");
        let response = find(&Request::parse(text.as_bytes()).unwrap().0, true)?;
        let mut headers = response.headers.into_iter();
        let found = headers.find(|(name, _)| *name == "Location");
        found.map(|(_, value)| value.into_owned())
    }

    #[test]
    fn paths_are_redirected_to_their_canonical_form() {
        for target in ["/", "/health", "/v3/", "/v3/kv/range?a=//", "/a/"] {
            assert_eq!(location(target), None, "{target}");
        }
        for (target, expected) in [
            ("//health?exclude=A&b", "/health?exclude=A&b"),
            ("/v3/../version", "/version"),
            ("/../..", "/"),
            ("/v3", "/v3/"),
            ("/a%0d%0ab//", "/a%0D%0Ab/"),
        ] {
            assert_eq!(location(target), Some(expected.to_owned()), "{target}");
        }
    }
}
