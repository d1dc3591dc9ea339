//! Keys of the v2 API, which are stored as v3 keys in an encoding of their own.

use reeve_testing::http1::Http;

const FORM: &str = "Content-Type: application/x-www-form-urlencoded";

pub fn populate(endpoint: &str) {
    let mut http = Http::connect(endpoint);
    for (method, path, form) in [
        ("PUT", "service/leader", "value=first"),
        ("PUT", "service/leader", "value=second&prevValue=first"),
        ("PUT", "service/_hidden", "value=%C3%A4"),
        ("PUT", "expiring", "value=later&ttl=2000000000"),
        ("PUT", "empty", "dir=true"),
        ("POST", "queue", "value=job"),
    ] {
        let response = http.request(method, &format!("/v2/keys/{path}"), &[FORM], form);
        assert!(response.status < 300, "{path}: {}", response.body);
    }
}

/// Dumps the v2 keys, without their remaining TTLs.
pub fn state(endpoint: &str) -> String {
    let mut http = Http::connect(endpoint);
    let ttl = regex::Regex::new(r#""ttl":\d+"#).expect("invalid regex");
    let get = |path| {
        let response = http.request("GET", &format!("/v2/keys/{path}"), &[], "");
        assert_eq!(response.status, 200, "{path}: {}", response.body);
        format!("v2 {}\n", ttl.replace_all(response.body.trim(), "ttl"))
    };
    ["?recursive=true&sorted=true", "service/_hidden"]
        .map(get)
        .concat()
}
