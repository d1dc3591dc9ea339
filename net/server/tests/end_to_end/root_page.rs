//! What a request for `/` gets.

use reeve_testing::http1::Http;
use reeve_testing::server::Launch;
use reeve_testing::{programs, scheduler};

#[test]
fn only_browsers_are_sent_to_the_console() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("only_browsers_are_sent_to_the_console") {
        return;
    }
    let browser = ["Accept: text/html,application/xhtml+xml,*/*;q=0.8"];
    let server = Launch::under_test().start();
    let mut http = Http::connect(&server.endpoint());
    let redirect = http.request("GET", "/", &browser, "");
    assert_eq!(
        (redirect.status, redirect.header("location")),
        (302, Some("console/"))
    );
    assert_eq!(http.request("GET", "/", &["Accept: */*"], "").status, 404);

    let server = Launch::under_test().argument("--console=off").start();
    assert_eq!(
        Http::connect(&server.endpoint())
            .request("GET", "/", &browser, "")
            .status,
        404
    );
}
