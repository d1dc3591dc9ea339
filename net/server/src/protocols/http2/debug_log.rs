//! Logs request headers to stderr if `GODEBUG=http2debug=2` is set, as etcd does. This shows the `:authority` that proxies and
//! client resolvers send.

use reeve_http2::RequestHead;
use std::io::Write as _;
use std::sync::OnceLock;

/// Prints the method, authority and path of a request, if enabled. Other fields are omitted because they may hold secrets.
pub(super) fn log_request(head: &RequestHead) {
    static IS_ENABLED: OnceLock<bool> = OnceLock::new();
    if !IS_ENABLED.get_or_init(|| std::env::var("GODEBUG").is_ok_and(|text| is_enabled(&text))) {
        return;
    }
    let fields = [
        (":method", head.method_name()),
        (":authority", head.authority().unwrap_or_default()),
        (":path", head.path()),
    ];
    let lines = fields.map(|(name, value)| {
        let value = String::from_utf8_lossy(value);
        format!("http2: decoded hpack field header field {name:?} = {value:?}\n")
    });
    // A failure to write to stderr cannot be reported anywhere.
    let _ = std::io::stderr().write_all(lines.concat().as_bytes());
}

/// Whether a `GODEBUG` value sets `http2debug` to 1 or 2.
fn is_enabled(text: &str) -> bool {
    let mut settings = text.split(',').map(str::trim);
    settings.any(|setting| matches!(setting, "http2debug=1" | "http2debug=2"))
}
