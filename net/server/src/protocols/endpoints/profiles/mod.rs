//! `/debug/pprof`: profiles for `go tool pprof` and compatible tools, with `--enable-pprof`.

mod cpu;
mod format;
mod sampler;
mod thread_timers;
mod threads;

use crate::protocols::http::{Request, Response};
use cpu::CpuError;
use std::time::Duration;

const ROOT: &str = "/debug/pprof";

/// The default profile duration, which is Go's, and the maximum.
const DEFAULT_SECONDS: u64 = 30;
const MAX_SECONDS: u64 = 600;

/// Go's profiles that this server cannot provide.
const UNSUPPORTED_PROFILES: [&str; 5] = ["allocs", "block", "heap", "mutex", "trace"];

/// Whether a request asks for a CPU profile. Only one can run at a time, so it must be canceled if its client disconnects.
pub(crate) fn is_cpu_profile(request: &Request) -> bool {
    request.path.strip_prefix(ROOT) == Some("/profile")
}

/// Handles a request under `/debug/pprof`; `None` for other paths.
pub(super) async fn respond(request: &Request) -> Option<Response> {
    let name = request.path.strip_prefix(ROOT)?;
    Some(match name {
        "" | "/" => Response::new(200, "text/html; charset=utf-8", index()),
        "/profile" => profile(request).await,
        "/goroutine" | "/threadcreate" => threads(request),
        "/cmdline" => Response::new(200, "text/plain; charset=utf-8", super::debug::program()),
        // The profiles are already symbolized, so this endpoint is only a stub.
        "/symbol" => Response::new(200, "text/plain; charset=utf-8", "num_symbols: 1\n"),
        name if UNSUPPORTED_PROFILES
            .iter()
            .any(|value| name.strip_prefix('/') == Some(*value)) =>
        {
            let text =
                "This server has no such profile; use /debug/pprof/profile for a CPU profile";
            Response::error(404, text)
        }
        _ => Response::not_found(),
    })
}

fn index() -> String {
    let line =
        |(name, what): (&str, &str)| format!("<li><a href=\"{name}\">{name}</a>: {what}</li>\n");
    let lines = [
        (
            "profile",
            "CPU profile, sampled for 30 seconds or ?seconds=N",
        ),
        ("goroutine", "the threads of the process; ?debug=1 for text"),
        ("cmdline", "the name of the program"),
    ];
    let list: String = lines.into_iter().map(line).collect();
    format!(
        "<html><head><title>/debug/pprof/</title></head><body>\n<ul>\n{list}</ul>\n</body></html>\n"
    )
}

async fn profile(request: &Request) -> Response {
    let seconds = request.query_values("seconds").next();
    let seconds = seconds
        .and_then(|text| text.parse().ok())
        .filter(|value| *value > 0);
    let time = Duration::from_secs(seconds.unwrap_or(DEFAULT_SECONDS).min(MAX_SECONDS));
    match cpu::sample(time).await {
        Ok(profile) => file("profile", profile),
        Err(error @ CpuError::Busy) => Response::error(409, &error.to_string()),
        Err(error) => Response::error(500, &error.to_string()),
    }
}

fn threads(request: &Request) -> Response {
    let threads = threads::all();
    let is_text = request
        .query_values("debug")
        .next()
        .is_some_and(|value| value != "0");
    if is_text {
        Response::new(
            200,
            "text/plain; charset=utf-8",
            threads::describe(&threads),
        )
    } else {
        file("goroutine", threads::profile(&threads))
    }
}

/// A response with a profile as a file download.
fn file(name: &'static str, profile: Vec<u8>) -> Response {
    Response::new(200, "application/octet-stream", profile)
        .with("X-Content-Type-Options", "nosniff")
        .with(
            "Content-Disposition",
            format!("attachment; filename=\"{name}\""),
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    fn get(target: &str) -> Option<(u16, String)> {
        let text = format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n");
        let request = Request::parse(text.as_bytes()).unwrap().0;
        let response = block_on(respond(&request))?;
        Some((
            response.status,
            String::from_utf8_lossy(&response.body).into_owned(),
        ))
    }

    #[test]
    fn each_path_has_the_expected_response() {
        assert_eq!(get("/debug/vars"), None);
        for (path, status, text) in [
            ("/debug/pprof/", 200, "profile"),
            ("/debug/pprof/symbol", 200, "num_symbols: 1"),
            ("/debug/pprof/heap", 404, "no such profile"),
            ("/debug/pprof/nothing", 404, "404 page not found"),
            ("/debug/pprof/goroutine?debug=2", 200, "threads: "),
        ] {
            let response = get(path).unwrap();
            assert_eq!(response.0, status, "{path}");
            assert!(response.1.contains(text), "{path}: {}", response.1);
        }
    }
}
