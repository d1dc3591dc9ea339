//! The cases in which Reeve intentionally differs from etcd.

/// The name of the case, the reason, and the result.
#[rustfmt::skip]
pub const ALL: &[(&str, &str, &str)] = &[
    ("large requests", "the WAL accepts requests of up to 31 MiB", r#"{"max-request-bytes": 32505856}"#),
    ("invalid log rotation JSON", "the error text comes from a different JSON parser", r#"{"exit": 1, "text": "improperly formatted log rotation config: EOF while parsing an object at line 1 column 1"}"#),
    ("former flag name", OLDER, "{}"),
    ("removed logger", OLDER, "{}"),
    ("empty compaction mode", OLDER, "{}"),
    ("discovery fallback to proxy", OLDER, "{}"),
    ("unsupported v2-deprecation stage", OLDER, "{}"),
    ("removed flag", "the error names the remedy", r#"{"exit": 1, "text": "--proxy must be 'off': Reeve has no v2 proxy mode, and would start a member instead. To forward clients, run 'reeve gateway start'; to run a member, remove the setting"}"#),
    ("initial-cluster with spaces", "a name cannot start with a space", r#"{"data-dir": "a.etcd", "initial-cluster": "a=http://localhost:2380,b=http://127.0.0.1:2", "name": "a"}"#),
    ("name in quotes", QUOTES, M1),
    ("name with a carriage return", QUOTES, M1),
    ("address in quotes", QUOTES, r#"{"advertise-client-urls": ["http://a:1"]}"#),
    ("number with a carriage return", QUOTES, r#"{"snapshot-count": 500}"#),
    ("numeric boolean", UNAMBIGUOUS, r#"{"pre-vote": false}"#),
    ("quoted boolean", UNAMBIGUOUS, r#"{"pre-vote": false}"#),
    ("number in quotes", UNAMBIGUOUS, r#"{"snapshot-count": 5}"#),
    ("strings that look like numbers", UNAMBIGUOUS, r#"{"data-dir": "5.etcd", "initial-cluster": "5=http://localhost:2380", "initial-cluster-token": "12e45678", "name": "5"}"#),
    ("string that looks like an octal number", UNAMBIGUOUS, r#"{"initial-cluster-token": "0123"}"#),
    ("string that looks like a boolean", UNAMBIGUOUS, r#"{"initial-cluster-token": "off"}"#),
    ("string that looks like a fraction", UNAMBIGUOUS, r#"{"initial-cluster-token": "1.10"}"#),
    ("tab before the key", "a tab is unambiguous at the top level, and rejected in nested keys", M1),
    ("unknown log level in a file", "etcd panics", r#"{"exit": 1, "text": ""}"#),
    ("log-outputs is not a list", UNAMBIGUOUS, "{}"),
    ("addresses as a list", UNAMBIGUOUS, r#"{"listen-client-urls": ["http://127.0.0.1:1379"]}"#),
];

const OLDER: &str = "etcd 3.4 or 3.5 accepts this";
const QUOTES: &str = "quotes and carriage returns remain if no shell has parsed the variable";
const UNAMBIGUOUS: &str = "etcd rejects a value that is unambiguous";
const M1: &str =
    r#"{"data-dir": "m1.etcd", "initial-cluster": "m1=http://localhost:2380", "name": "m1"}"#;
