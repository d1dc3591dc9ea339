//! What clients ask for, on stderr: with `GODEBUG=http2debug=2`, as etcd does it. It shows what proxies and resolvers make
//! of an address.

use reeve_http2::RequestHead;
use std::io::Write as _;
use std::sync::OnceLock;

/// Prints method, authority and path of a request, if that is wanted. Other fields may hold secrets.
pub(super) fn log_request(head: &RequestHead) {
    static IS_WANTED: OnceLock<bool> = OnceLock::new();
    if !IS_WANTED.get_or_init(|| std::env::var("GODEBUG").is_ok_and(|text| is_enabled(&text))) {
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
    // Without stderr there is nobody to tell.
    let _ = std::io::stderr().write_all(lines.concat().as_bytes());
}

/// Whether one of the settings in the text is `http2debug`, at 1 or 2.
fn is_enabled(text: &str) -> bool {
    let mut settings = text.split(',').map(str::trim);
    settings.any(|setting| matches!(setting, "http2debug=1" | "http2debug=2"))
}
