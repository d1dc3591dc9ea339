//! The embedded files. `npm run build` in `web/` regenerates them.

/// The path of the console's page.
pub const ROOT: &str = "/console/";

/// Headers of every console response. Trusted Types make the browser reject any string that would be parsed as markup.
pub const HEADERS: [(&str, &str); 8] = [
    (
        "Content-Security-Policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("X-Frame-Options", "DENY"),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("X-DNS-Prefetch-Control", "off"),
    ("Cache-Control", "no-store"),
    // nginx would otherwise hold back the events of a stream.
    ("X-Accel-Buffering", "no"),
];

/// An embedded file.
#[derive(Clone, Copy, Debug)]
pub struct Asset {
    /// Its media type.
    pub content_type: &'static str,
    /// Its content.
    pub body: &'static [u8],
}

/// The file at a URL path.
#[must_use]
pub fn asset(path: &str) -> Option<Asset> {
    macro_rules! embed {
        ($file:literal, $content_type:literal) => {
            Some(Asset {
                content_type: concat!($content_type, "; charset=utf-8"),
                body: include_bytes!(concat!("../assets/", $file)),
            })
        };
    }
    match path.strip_prefix(ROOT)? {
        "" => embed!("index.html", "text/html"),
        "app.js" => embed!("app.js", "text/javascript"),
        "app.css" => embed!("app.css", "text/css"),
        "icon.svg" => embed!("icon.svg", "image/svg+xml"),
        "kubernetes.json" => embed!("kubernetes.json", "application/json"),
        "licenses.txt" => embed!("licenses.txt", "text/plain"),
        _ => None,
    }
}
