//! The requests that are sent to both servers, in order.

/// Method, path and body.
#[derive(Debug)]
pub struct Request(pub &'static str, pub &'static str, pub &'static str);

const fn post(path: &'static str, body: &'static str) -> Request {
    Request("POST", path, body)
}

/// Each session runs on fresh servers.
pub const SESSIONS: &[(&str, &[Request])] = &[
    ("keys", KEYS),
    ("bad input", BAD_INPUT),
    ("leases and members", LEASES_AND_MEMBERS),
    ("paths", PATHS),
    ("auth", AUTH),
    ("locks and elections", LOCKS_AND_ELECTIONS),
    ("maintenance", MAINTENANCE),
];

/// Streaming requests, of which only the first response is compared. They run sequentially on the same servers.
pub const STREAMS: &[Request] = &[
    post(
        "/v3/watch",
        r#"{"create_request":{"key":"YQ==","range_end":"Yg=="}}"#,
    ),
    post(
        "/v3/watch",
        r#"{"create_request":{"key":"Yg==","range_end":"YQ=="}}"#,
    ),
    post(
        "/v3/watch",
        r#"{"create_request":{"key":"YQ==","start_revision":"-1"}}"#,
    ),
    post("/v3/lease/grant", r#"{"TTL":"100","ID":"77"}"#),
    post(
        "/v3/election/campaign",
        r#"{"name":"ZQ==","lease":"77","value":"djE="}"#,
    ),
    post("/v3/election/observe", r#"{"name":"ZQ=="}"#),
];

const KEYS: &[Request] = &[
    post("/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
    post(
        "/v3/kv/put",
        r#"{"key":"Zm9v","value":"YmF6","prev_kv":true}"#,
    ),
    post(
        "/v3/kv/put",
        r#"{"key":"_-8","value":"__8=","prevKv":true,"lease":0}"#,
    ),
    post("/v3beta/kv/range", r#"{"key":"Zm9v"}"#),
    post(
        "/v3/kv/range",
        r#"{"key":"AA==","range_end":"AA==","sort_order":"DESCEND","sort_target":"MOD","limit":"1"}"#,
    ),
    post(
        "/v3/kv/range",
        r#"{"key":"AA==","rangeEnd":"AA==","sort_order":2,"sort_target":"NONSENSE","limit":1.0}"#,
    ),
    post(
        "/v3/kv/range",
        r#"{"key":"AA==","range_end":"AA==","keys_only":true}"#,
    ),
    post(
        "/v3/kv/range",
        r#"{"key":"AA==","range_end":"AA==","count_only":true,"unknown":{"a":[1]}}"#,
    ),
    post("/v3/kv/range", r#"{"key":"bm9uZQ=="}"#),
    post(
        "/v3/kv/range",
        r#"{"key":"Zm9v","revision":2,"serializable":true}"#,
    ),
    post("/v3/kv/range", r#"{"key":"Zm9v","revision":"99"}"#),
    post("/v3/kv/range", r#"{}"#),
    post("/v3/kv/range", ""),
    post(
        "/v3/kv/txn",
        r#"{"compare":[{"key":"Zm9v","target":"VALUE","value":"YmF6"}],"success":[{"request_put":{"key":"YQ==","value":"MQ=="}},{"request_range":{"key":"Zm9v"}},{"requestDeleteRange":{"key":"bm9uZQ=="}}]}"#,
    ),
    post(
        "/v3/kv/txn",
        r#"{"compare":[{"key":"Zm9v","result":"LESS","target":"CREATE","create_revision":"1"}],"success":[],"failure":[{"request_txn":{"success":[{"request_range":{"key":"YQ=="}}]}}]}"#,
    ),
    post(
        "/v3/kv/txn",
        r#"{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}"#,
    ),
    post("/v3/kv/txn", r#"{"success":[{}]}"#),
    post("/v3/kv/txn", "{}"),
    post("/v3/kv/deleterange", r#"{"key":"YQ==","prev_kv":true}"#),
    post("/v3/kv/deleterange", r#"{"key":"YQ=="}"#),
    post("/v3/kv/compaction", r#"{"revision":"3","physical":true}"#),
    post("/v3/kv/compaction", r#"{"revision":"3"}"#),
    post("/v3/kv/range", r#"{"key":"Zm9v","revision":2}"#),
    post(
        "/v3/kv/put",
        r#"{"key":"Zm9v","value":"YmFy","ignore_value":true}"#,
    ),
    post("/v3/kv/put", r#"{"key":"Zm9v","lease":"77"}"#),
];

const BAD_INPUT: &[Request] = &[
    post("/v3/kv/put", "x"),
    post("/v3/kv/put", "{"),
    post("/v3/kv/put", r#"{"key""#),
    post("/v3/kv/put", r#"{"key":"Zm9v","#),
    post("/v3/kv/put", r#"{"key":"Zm9v",}"#),
    post("/v3/kv/put", r#"{'key':"Zm9v"}"#),
    post("/v3/kv/put", r#"{"key" "Zm9v"}"#),
    post("/v3/kv/put", r#"{"key":"Zm9v" "value":""}"#),
    post("/v3/kv/put", "{\"key\":\"\u{1}\"}"),
    post("/v3/kv/put", r#"{"key":"\x"}"#),
    post("/v3/kv/put", r#"{"key":"\u12g4"}"#),
    post("/v3/kv/put", r#"{"key":"\ud800"}"#),
    post("/v3/kv/put", r#"{"key":"\ud800\u0041"}"#),
    post("/v3/kv/put", r#"{"key":tru}"#),
    post("/v3/kv/put", r#"{"lease":01}"#),
    post("/v3/kv/put", r#"{"lease":-}"#),
    post("/v3/kv/put", r#"{"lease":1.}"#),
    post("/v3/kv/put", r#"{"lease":1e}"#),
    post("/v3/kv/put", "é"),
    post("/v3/kv/put", "[]"),
    post("/v3/kv/put", "null"),
    post("/v3/kv/put", "12"),
    post("/v3/kv/put", r#""text""#),
    post("/v3/kv/put", r#"{"key":1}"#),
    post("/v3/kv/put", r#"{"key":{}}"#),
    post("/v3/kv/put", r#"{"key":["YQ=="]}"#),
    post("/v3/kv/put", r#"{"key":"Zm9v*"}"#),
    post("/v3/kv/put", r#"{"key":"Zm9vYg="}"#),
    post("/v3/kv/put", r#"{"key":"_/"}"#),
    post("/v3/kv/put", r#"{"key":"Zm9v","key":"Zm9v"}"#),
    post(
        "/v3/kv/put",
        "{\n  \"key\":\"Zm9v\",\n  \"é\": 1, \"lease\":\"x\"}",
    ),
    post("/v3/kv/put", r#"{"key":"Zm9v","lease":1.5}"#),
    post(
        "/v3/kv/put",
        r#"{"key":"Zm9v","lease":"9223372036854775808"}"#,
    ),
    post("/v3/kv/put", r#"{"key":"Zm9v","lease":" 1"}"#),
    post("/v3/kv/put", r#"{"key":"Zm9v","prev_kv":"true"}"#),
    post("/v3/kv/put", r#"{"key":"Zm9v","prev_kv":1}"#),
    post("/v3/kv/range", r#"{"key":"Zm9v","sort_order":true}"#),
    post("/v3/kv/range", r#"{"key":"Zm9v","sort_order":9}"#),
    post("/v3/kv/txn", r#"{"success":{}}"#),
    post("/v3/kv/txn", r#"{"success":[1]}"#),
    post("/v3/kv/txn", r#"{"success":[null]}"#),
    post(
        "/v3/kv/txn",
        r#"{"success":[{"request_put":{"key":"YQ=="},"request_range":{}}]}"#,
    ),
    post("/v3/kv/put", r#"{"key":"Zm9v"}trailing"#),
    post(
        "/v3/kv/put",
        r#" {"key":"Zm9v","value":null} {"key":"YQ=="}"#,
    ),
    post("/v3/lease/grant", r#"{"TTL":"9000000001"}"#),
];

const LEASES_AND_MEMBERS: &[Request] = &[
    post("/v3/lease/grant", r#"{"TTL":"100","ID":"77"}"#),
    post("/v3/lease/grant", r#"{"TTL":100,"ID":77}"#),
    post("/v3/kv/put", r#"{"key":"Zm9v","lease":"77"}"#),
    post("/v3/lease/leases", "{}"),
    post("/v3/kv/lease/leases", "{}"),
    post("/v3/lease/keepalive", r#"{"ID":"77"}"#),
    post("/v3/lease/keepalive", r#"{"ID":"78"}"#),
    post("/v3/lease/timetolive", r#"{"ID":"78","keys":true}"#),
    post("/v3/kv/lease/timetolive", r#"{"ID":"77","keys":true}"#),
    post("/v3/kv/lease/revoke", r#"{"ID":"77"}"#),
    post("/v3/lease/revoke", r#"{"ID":"77"}"#),
    post("/v3/cluster/member/list", "{}"),
    post("/v3/cluster/member/list", r#"{"linearizable":true}"#),
    post("/v3/cluster/member/add", r#"{"peerURLs":["x"]}"#),
    post("/v3/cluster/member/remove", r#"{"ID":"1"}"#),
    post(
        "/v3/cluster/member/update",
        r#"{"ID":"1","peerURLs":["http://127.0.0.1:1"]}"#,
    ),
    post("/v3/cluster/member/promote", r#"{"ID":"1"}"#),
];

const PATHS: &[Request] = &[
    Request("GET", "/v3/kv/range", ""),
    Request("PUT", "/v3/kv/put", "{}"),
    Request("DELETE", "/v3/kv/put", ""),
    Request("OPTIONS", "/v3/kv/put", ""),
    Request("OPTIONS", "/nowhere", ""),
    Request("HEAD", "/version", ""),
    post("/v3/kv/nothing", "{}"),
    post("/v3/kv/range/", "{}"),
    post("/v3/kv/range:verb", "{}"),
    post("/v3/", "{}"),
    post("/v2/keys/a", "{}"),
    Request("GET", "/v2/keys", ""),
    Request("GET", "/", ""),
    Request("GET", "/health", ""),
    Request("GET", "/health?serializable=true&exclude=NOSPACE", ""),
    post("/health", ""),
    Request("GET", "/version", ""),
    post("/version", ""),
    Request("GET", "/livez", ""),
    Request("GET", "/livez?verbose", ""),
    Request("GET", "/livez/serializable_read", ""),
    Request("GET", "/livez/nothing", ""),
    Request("GET", "/readyz", ""),
    Request(
        "GET",
        "/readyz?exclude=linearizable_read&exclude=nothing",
        "",
    ),
    Request("GET", "/readyz/linearizable_read?verbose=1", ""),
    post("/readyz", ""),
    Request("GET", "/config/local/log", ""),
    Request("GET", "/debug/pprof/", ""),
    post("/debug/vars", ""),
];

const AUTH: &[Request] = &[
    post("/v3/auth/status", "{}"),
    post(
        "/v3/auth/authenticate",
        r#"{"name":"root","password":"pw"}"#,
    ),
    post("/v3/auth/user/add", r#"{"name":"root","password":"pw"}"#),
    post("/v3/auth/user/add", r#"{"name":"root","password":"pw"}"#),
    post("/v3/auth/role/add", r#"{"name":"root"}"#),
    post("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
    post("/v3/auth/user/add", r#"{"name":"u","password":"pw"}"#),
    post("/v3/auth/role/add", r#"{"name":"r"}"#),
    post(
        "/v3/auth/role/grant",
        r#"{"name":"r","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yw=="}}"#,
    ),
    post("/v3/auth/user/grant", r#"{"user":"u","role":"r"}"#),
    post("/v3/auth/user/get", r#"{"name":"u"}"#),
    post("/v3/auth/user/list", "{}"),
    post("/v3/auth/role/get", r#"{"role":"r"}"#),
    post("/v3/auth/role/list", "{}"),
    post("/v3/auth/user/changepw", r#"{"name":"u","password":"pw2"}"#),
    post("/v3/auth/enable", "{}"),
    post("/v3/kv/put", r#"{"key":"YQ=="}"#),
    post("/v3/auth/authenticate", r#"{"name":"u","password":"pw"}"#),
    post("/v3/auth/authenticate", r#"{"name":"u","password":"pw2"}"#),
    post("/v3/kv/put", r#"{"key":"YQ=="}"#),
    post("/v3/kv/put", r#"{"key":"eA=="}"#),
    post("/v3/auth/user/list", "{}"),
    post(
        "/v3/auth/authenticate",
        r#"{"name":"root","password":"pw"}"#,
    ),
    post(
        "/v3/auth/role/revoke",
        r#"{"role":"r","key":"YQ==","range_end":"Yw=="}"#,
    ),
    post("/v3/auth/user/revoke", r#"{"name":"u","role":"r"}"#),
    post("/v3/auth/role/delete", r#"{"role":"r"}"#),
    post("/v3/auth/user/delete", r#"{"name":"u"}"#),
    post("/v3/auth/disable", "{}"),
    post("/v3/auth/status", "{}"),
];

const LOCKS_AND_ELECTIONS: &[Request] = &[
    post("/v3/lease/grant", r#"{"TTL":"100","ID":"77"}"#),
    post("/v3/lock/lock", r#"{"name":"bG9jaw==","lease":"77"}"#),
    post("/v3/lock/lock", r#"{"name":"bG9jaw==","lease":"77"}"#),
    post("/v3/lock/unlock", r#"{"key":"bG9jay80ZA=="}"#),
    post("/v3/election/leader", r#"{"name":"ZQ=="}"#),
    post(
        "/v3/election/campaign",
        r#"{"name":"ZQ==","lease":"77","value":"djE="}"#,
    ),
    post("/v3/election/leader", r#"{"name":"ZQ=="}"#),
    post(
        "/v3/election/proclaim",
        r#"{"leader":{"name":"ZQ==","key":"ZS80ZA==","rev":"4","lease":"77"},"value":"djI="}"#,
    ),
    post("/v3/election/proclaim", "{}"),
    post(
        "/v3/election/resign",
        r#"{"leader":{"name":"ZQ==","key":"ZS80ZA==","rev":"4","lease":"77"}}"#,
    ),
    post("/v3/election/leader", r#"{"name":"ZQ=="}"#),
];

const MAINTENANCE: &[Request] = &[
    post("/v3/maintenance/status", "{}"),
    post("/v3/maintenance/hash", "{}"),
    post("/v3/maintenance/hashkv", r#"{"revision":"1"}"#),
    post("/v3/maintenance/alarm", "{}"),
    post(
        "/v3/maintenance/alarm",
        r#"{"action":"ACTIVATE","memberID":"1","alarm":"NOSPACE"}"#,
    ),
    post("/v3/maintenance/alarm", r#"{"action":"GET"}"#),
    Request("GET", "/health", ""),
    Request("GET", "/readyz", ""),
    post("/v3/kv/put", r#"{"key":"YQ=="}"#),
    post(
        "/v3/maintenance/alarm",
        r#"{"action":"DEACTIVATE","memberID":"1","alarm":"NOSPACE"}"#,
    ),
    post(
        "/v3/maintenance/alarm",
        r#"{"action":"ACTIVATE","memberID":"1","alarm":"CORRUPT"}"#,
    ),
    Request("GET", "/health", ""),
    Request("GET", "/readyz", ""),
    post(
        "/v3/maintenance/alarm",
        r#"{"action":2,"memberID":"1","alarm":2}"#,
    ),
    post("/v3/maintenance/transfer-leadership", r#"{"targetID":"1"}"#),
    post("/v3/maintenance/defragment", "{}"),
    post(
        "/v3/maintenance/downgrade",
        r#"{"action":"VALIDATE","version":"3.5.0"}"#,
    ),
    post("/v3/maintenance/downgrade", r#"{"action":"CANCEL"}"#),
];
