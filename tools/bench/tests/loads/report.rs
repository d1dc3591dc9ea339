//! Checks that the HTML report is self-contained: it has no external addresses and renders in a browser without network access. The
//! browser test is skipped, with a message, if Chromium is not installed.

use reeve_testing::assert_success;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::fake::{Fake, Fault};

fn report(directory: &Path) -> PathBuf {
    let server = Fake::start(Fault::None);
    let html = directory.join("report.html");
    let output = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args([
            "watch-latency",
            "--endpoints",
            &format!("http://{}", server.endpoint()),
        ])
        .args([
            "--total=200",
            "--rate=200",
            "--min-rate=0",
            "--html",
            html.to_str().unwrap(),
        ])
        .output()
        .unwrap();
    assert_success!(
        output.status.code(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    html
}

/// Opens `page` in Chromium, where every name fails to resolve, so that nothing can be fetched. Skips the test without a browser.
pub(crate) fn browse(page: &Path, flags: &[&str]) -> Option<Output> {
    let is_installed = |name: &&str| Command::new(name).arg("--version").output().is_ok();
    let browsers = ["chromium", "chromium-browser", "google-chrome"];
    let Some(browser) = browsers.into_iter().find(is_installed) else {
        reeve_testing::skip("rendering the report: Chromium is not installed");
        return None;
    };
    let profile = page.with_file_name("profile");
    let output = Command::new(browser)
        .args([
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
        ])
        .args([
            "--host-resolver-rules=MAP * ~NOTFOUND",
            "--proxy-server=127.0.0.1:1",
        ])
        .args(["--window-size=1040,2200", "--hide-scrollbars"])
        .arg(format!("--user-data-dir={}", profile.display()))
        .args(flags)
        .arg(format!("file://{}", page.display()))
        .output();
    Some(output.unwrap())
}

#[test]
fn the_report_has_no_external_references() {
    let directory = tempfile::tempdir().unwrap();
    let text = std::fs::read_to_string(report(directory.path())).unwrap();
    for mark in [
        "http:", "https:", "src=", "href=", "url(", "@import", "<link", "<script", "<img",
    ] {
        assert!(!text.contains(mark), "the report contains {mark:?}");
    }
    for part in [
        "Verdict: passed",
        "values of 256 bytes, target 200/s",
        " GMT, ",
    ] {
        assert!(text.contains(part), "{part}");
    }
    assert_eq!(text.matches("<svg").count(), text.matches("</svg>").count());
    assert!(
        text.matches("<svg").count() >= 4,
        "expected a rate chart, two latency charts and a percentile chart"
    );
}

#[test]
fn a_browser_without_network_renders_the_report() {
    let directory = tempfile::tempdir().unwrap();
    let html = report(directory.path());
    let picture = directory.path().join("report.png");
    let Some(output) = browse(&html, &[&format!("--screenshot={}", picture.display())]) else {
        return;
    };
    let bytes = std::fs::read(&picture).unwrap_or_else(|error| {
        panic!(
            "no screenshot ({error}): {}",
            String::from_utf8_lossy(&output.stderr)
        )
    });
    assert_eq!(bytes.get(..4), Some(&b"\x89PNG"[..]));
    assert!(
        bytes.len() > 30_000,
        "the screenshot of {} bytes is nearly empty",
        bytes.len()
    );
    let dom = String::from_utf8_lossy(&browse(&html, &["--dump-dom"]).unwrap().stdout).into_owned();
    assert!(dom.contains("watch-latency") && dom.matches("<svg").count() >= 4);
}
