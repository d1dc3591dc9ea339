//! The configurations to test. Their names are the keys of `etcd.json`.

/// A configuration, as a user might write it.
pub struct Case {
    pub name: &'static str,
    pub arguments: &'static [&'static str],
    pub environment: &'static [(&'static str, &'static str)],
    /// Content of a configuration file; empty for none.
    pub file: Vec<u8>,
    /// Text that a warning must contain. Empty if no warning is expected.
    pub warning: &'static str,
}

/// The name of the case without settings, which yields the defaults.
pub const DEFAULTS: &str = "defaults";

pub fn all() -> Vec<Case> {
    let flags = FLAGS.iter().map(|(name, arguments, warning)| Case {
        name,
        arguments,
        environment: &[],
        file: Vec::new(),
        warning,
    });
    let variables = VARIABLES.iter().map(|(name, environment, warning)| Case {
        name,
        arguments: &[],
        environment,
        file: Vec::new(),
        warning,
    });
    let files = FILES
        .iter()
        .map(|(name, text, warning)| file(name, text.as_bytes().to_vec(), warning));
    let mut all: Vec<Case> = flags.chain(variables).chain(files).collect();
    all.extend(encoded());
    all.push(Case {
        name: "flag and env var both set",
        arguments: &["--name=a"],
        environment: &[("ETCD_NAME", "b")],
        file: Vec::new(),
        warning: "",
    });
    all.push(Case {
        name: "config file overrides flags and env vars",
        arguments: &["--name=a", "--max-txn-ops=5"],
        environment: &[("ETCD_NAME", "b"), ("ETCD_SNAPSHOT_COUNT", "7")],
        file: b"heartbeat-interval: 50\n".to_vec(),
        warning: "ignoring --name",
    });
    all
}

fn file(name: &'static str, file: Vec<u8>, warning: &'static str) -> Case {
    Case {
        name,
        arguments: &[],
        environment: &[],
        file,
        warning,
    }
}

/// The same file in the encodings that editors use.
fn encoded() -> Vec<Case> {
    let text = "data-dir: d\nname: m1\r\nsnapshot-count: 77\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| {
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        units.flat_map(bytes).collect::<Vec<u8>>()
    };
    let strip_bom = |units: Vec<u8>| units[2..].to_vec();
    vec![
        file(
            "file with a byte-order mark",
            format!("\u{feff}{text}").into_bytes(),
            "",
        ),
        file("file in UTF-16", utf16(u16::to_le_bytes), ""),
        file("UTF-16BE file", utf16(u16::to_be_bytes), ""),
        file("UTF-16 without BOM", strip_bom(utf16(u16::to_le_bytes)), ""),
        file("Latin-1 file", b"name: caf\xe9\n".to_vec(), ""),
        file("file with a zero byte", b"name: a\0b\n".to_vec(), ""),
        file("truncated file", b"name: [a, b".to_vec(), ""),
    ]
}

type Flags = (&'static str, &'static [&'static str], &'static str);

#[rustfmt::skip]
const FLAGS: &[Flags] = &[
    (DEFAULTS, &[], ""),
    ("single dash, separate value", &["-name", "m1"], ""),
    ("repeated flag: last wins", &["--max-learners=2", "--max-learners=3"], ""),
    ("decimal", &["--snapshot-count=567"], ""),
    ("octal", &["--snapshot-count=0567"], ""),
    ("invalid octal", &["--snapshot-count=0890"], ""),
    ("hexadecimal", &["--snapshot-count=0x1F"], ""),
    ("underscores", &["--snapshot-count=1_000"], ""),
    ("number with an exponent", &["--snapshot-count=1e3"], ""),
    ("number with a sign", &["--snapshot-count=+5"], ""),
    ("number out of range", &["--max-learners=99999999999999999999"], ""),
    ("not a number", &["--max-request-bytes=1.5"], ""),
    ("too many streams", &["--max-concurrent-streams=99999999999"], ""),
    ("stream limit", &["--max-concurrent-streams=250"], ""),
    ("non-numeric stream limit", &["--max-concurrent-streams=x"], ""),
    ("no quota", &["--quota-backend-bytes=-1"], ""),
    ("quota", &["--quota-backend-bytes=8589934592"], ""),
    ("large requests", &["--max-request-bytes=33554432"], "max-request-bytes"),
    ("false boolean", &["--pre-vote=F"], ""),
    ("invalid boolean", &["--pre-vote=no"], ""),
    ("boolean with separate value", &["--pre-vote", "false"], ""),
    ("duration", &["--grpc-keepalive-interval=1m30s", "--corrupt-check-time=1.5h"], ""),
    ("duration without a unit", &["--corrupt-check-time=5"], ""),
    ("duration in days", &["--corrupt-check-time=1d"], ""),
    ("former flag name", &["--experimental-initial-corrupt-check=true"], ""),
    ("removed flag", &["--proxy=on"], ""),
    ("positional argument", &["start"], ""),
    ("flag without its value", &["--name"], ""),
    ("too many dashes", &["---name=a"], ""),
    ("ignored legacy flags", &["--force", "--snapshot=1"], "no longer supported"),
    ("log level", &["--log-level=warn"], ""),
    ("log level by its long name", &["--log-level=warning"], ""),
    ("log level in capitals", &["--log-level=DEBUG"], ""),
    ("log format", &["--log-format=text"], ""),
    ("removed logger", &["--logger=capnslog"], "capnslog"),
    ("unknown logger", &["--logger=slog"], ""),
    ("log to stderr", &["--log-outputs=stderr"], ""),
    ("log to stdout", &["--log-outputs=stdout"], ""),
    ("two log outputs", &["--log-outputs=stdout,stderr"], ""),
    ("default log output plus another", &["--log-outputs=default,stdout"], ""),
    ("log rotation without a file", &["--enable-log-rotation"], ""),
    ("log rotation of two files", &["--enable-log-rotation", "--log-outputs=a.log,b.log"], ""),
    ("invalid log rotation JSON", &["--enable-log-rotation", "--log-outputs=a.log", "--log-rotation-config-json={"], ""),
    ("non-default client URL", &["--listen-client-urls=http://127.0.0.1:1379", "--advertise-client-urls=http://127.0.0.1:1379"], ""),
    ("non-default client URL, not advertised", &["--listen-client-urls=http://127.0.0.1:1379"], ""),
    ("URLs with spaces, duplicated, unsorted", &["--listen-client-urls=http://127.0.0.2:1, http://127.0.0.1:1 ,http://127.0.0.2:1", "--advertise-client-urls= http://a:1"], "whitespace"),
    ("URL with an uppercase scheme", &["--advertise-client-urls=HTTP://A:1"], ""),
    ("URL with a trailing slash", &["--advertise-client-urls=http://a:1/"], ""),
    ("list with a trailing comma", &["--advertise-client-urls=http://a:1,"], ""),
    ("address without a scheme", &["--advertise-client-urls=127.0.0.1:2379"], ""),
    ("host name without a scheme", &["--advertise-client-urls=localhost:2379"], ""),
    ("address without a port", &["--advertise-client-urls=http://a"], ""),
    ("address without a host", &["--advertise-client-urls=http://:2379"], ""),
    ("host name in listen URL", &["--listen-peer-urls=http://example.com:2380"], ""),
    ("IPv6 URL", &["--advertise-client-urls=http://[::1]:2379"], ""),
    ("empty listen-client-urls", &["--listen-client-urls="], ""),
    ("empty listen-metrics-urls", &["--listen-metrics-urls="], ""),
    ("Unix socket", &["--listen-client-urls=unix://clients:1", "--advertise-client-urls=unix://clients:1"], ""),
    ("initial-cluster with spaces", &["--name=a", "--initial-cluster=a=http://localhost:2380, b=http://127.0.0.1:2"], ""),
    ("member missing from initial-cluster", &["--name=a", "--initial-cluster=b=http://localhost:2380"], ""),
    ("name without initial-cluster", &["--name=m1"], ""),
    ("peers on all addresses", &["--listen-peer-urls=http://0.0.0.0:1380"], ""),
    ("peers on all addresses, with a name", &["--name=a", "--listen-peer-urls=http://0.0.0.0:1380"], ""),
    ("peers on all addresses, with a list", &["--name=a", "--listen-peer-urls=http://0.0.0.0:2380", "--initial-cluster=a=http://192.0.2.10:2380"], ""),
    ("peers on all addresses, with the default list", &["--name=a", "--listen-peer-urls=http://0.0.0.0:2380", "--initial-cluster=default=http://localhost:2380"], ""),
    ("peers on all addresses, advertised by host name", &["--name=a", "--listen-peer-urls=http://0.0.0.0:2380", "--initial-advertise-peer-urls=http://node:2380"], ""),
    ("peers on all addresses and on loopback", &["--name=a", "--listen-peer-urls=http://127.0.0.1:1380,http://0.0.0.0:2380"], ""),
    ("peers on all addresses, with TLS", &["--name=a", "--listen-peer-urls=https://0.0.0.0:2380", "--peer-auto-tls"], ""),
    ("peers on all IPv6 addresses", &["--name=a", "--listen-peer-urls=http://[::]:2380"], ""),
    ("peers on the second interface", &["--name=a", "--listen-peer-urls=http://198.51.100.10:2380"], ""),
    ("own host name in listen URL", &["--listen-peer-urls=http://node:2380"], ""),
    ("clients on all addresses, not advertised", &["--listen-client-urls=http://0.0.0.0:2379"], ""),
    ("clients on all addresses, advertised as the default", &["--listen-client-urls=http://0.0.0.0:1379", "--advertise-client-urls=http://localhost:2379"], ""),
    ("clients on all addresses, advertised on loopback", &["--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379"], ""),
    ("clients on all addresses, advertised twice", &["--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://localhost:2379,http://node:2379"], ""),
    ("invalid initial-cluster-state", &["--initial-cluster-state=old"], ""),
    ("heartbeat interval too long", &["--heartbeat-interval=300"], ""),
    ("zero heartbeat interval", &["--heartbeat-interval=0"], ""),
    ("election timeout too long", &["--election-timeout=60000"], ""),
    ("election timeout not a multiple of heartbeat", &["--heartbeat-interval=150", "--election-timeout=1000"], ""),
    ("compaction by hours", &["--auto-compaction-retention=12"], ""),
    ("compaction by time", &["--auto-compaction-retention=1h30m"], ""),
    ("compaction by revisions", &["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"], ""),
    ("revision mode with a duration", &["--auto-compaction-mode=revision", "--auto-compaction-retention=5m"], "is a duration"),
    ("port for metrics", &["--listen-metrics-urls=http://127.0.0.1:2381"], ""),
    ("host whitelist", &["--host-whitelist=a,b,a"], ""),
    ("unknown compaction mode", &["--auto-compaction-mode=size"], ""),
    ("empty compaction mode", &["--auto-compaction-mode="], "no auto compaction"),
    ("compaction by days", &["--auto-compaction-retention=1d"], ""),
    ("feature gate", &["--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true"], ""),
    ("unknown feature gate", &["--feature-gates=Nonsense=true"], ""),
    ("feature gate without a value", &["--feature-gates=InitialCorruptCheck"], ""),
    ("feature gate without its prerequisite", &["--feature-gates=LeaseCheckpointPersist=true,LeaseCheckpoint=false"], ""),
    ("old version of TLS", &["--tls-min-version=TLS1.1"], ""),
    ("TLS min above max", &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"], ""),
    ("cipher suites with TLS 1.3", &["--tls-min-version=TLS1.3", "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"], ""),
    ("invalid sampling rate, tracing off", &["--distributed-tracing-sampling-rate=-1"], ""),
    ("invalid sampling rate, tracing on", &["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=-1"], ""),
    ("both discovery-srv and initial-cluster", &["--discovery-srv=example.invalid", "--initial-cluster=default=http://localhost:2380"], ""),
    ("discovery token without endpoints", &["--discovery-token=t"], ""),
    ("discovery fallback to proxy", &["--discovery-fallback=proxy"], "discovery-fallback"),
    ("unsafe-no-fsync", &["--unsafe-no-fsync"], "unsafe-no-fsync"),
    ("bbolt settings", &["--backend-bbolt-freelist-type=map", "--backend-batch-limit=5", "--backend-batch-interval=1s"], "backend-batch-limit"),
    ("max-snapshots", &["--max-snapshots=3"], "max-snapshots is deprecated"),
    ("v2-deprecation", &["--v2-deprecation=gone"], "v2-deprecation is deprecated"),
    ("unsupported v2-deprecation stage", &["--v2-deprecation=not-yet"], "v2-deprecation"),
    ("bcrypt cost too low", &["--bcrypt-cost=2"], "bcrypt-cost"),
    ("progress notify interval too short", &["--watch-progress-notify-interval=1ms"], "watch-progress-notify-interval"),
    ("CORS allowlist", &["--cors=http://a:1,http://b:1"], ""),
    ("empty CORS list", &["--cors="], ""),
    ("origin without a port", &["--cors=https://example.com"], ""),
    ("empty host whitelist", &["--host-whitelist="], ""),
    ("missing config file", &["--config-file=missing.yaml"], ""),
];

type Variables = (
    &'static str,
    &'static [(&'static str, &'static str)],
    &'static str,
);

#[rustfmt::skip]
const VARIABLES: &[Variables] = &[
    ("variable", &[("ETCD_NAME", "m1"), ("ETCD_MAX_LEARNERS", "2")], ""),
    ("empty variable", &[("ETCD_NAME", ""), ("ETCD_LISTEN_CLIENT_URLS", "")], ""),
    ("unknown variable", &[("ETCD_NONSENSE", "1")], "unrecognized environment variable"),
    ("version as a variable", &[("ETCD_VERSION", "v3.7.5")], "ETCD_VERSION"),
    ("invalid numeric env var", &[("ETCD_SNAPSHOT_COUNT", "many")], ""),
    ("invalid boolean env var", &[("ETCD_PRE_VOTE", "yes")], ""),
    ("name in quotes", &[("ETCD_NAME", "\"m1\"")], "quotes"),
    ("address in quotes", &[("ETCD_ADVERTISE_CLIENT_URLS", "'http://a:1'")], "quotes"),
    ("number with a carriage return", &[("ETCD_SNAPSHOT_COUNT", "500\r")], "quotes"),
    ("name with a carriage return", &[("ETCD_NAME", "m1\r")], "quotes"),
    ("URLs with a space and a carriage return", &[("ETCD_ADVERTISE_CLIENT_URLS", "http://a:1, http://b:1\r")], "quotes"),
    ("variable for a flag that is ignored", &[("ETCD_FORCE", "1")], "no longer supported"),
    ("missing config file named by env var", &[("ETCD_CONFIG_FILE", "missing.yaml")], ""),
];

type Files = (&'static str, &'static str, &'static str);

#[rustfmt::skip]
const FILES: &[Files] = &[
    ("comment-only file", "# name: a\n", "no settings"),
    ("file with JSON", "{\"name\": \"m1\", \"snapshot-count\": 5, \"pre-vote\": false}\n", ""),
    ("mixed-case keys", "Data-Dir: d\nNAME: m1\nInitial-Cluster-State: existing\ninitial-cluster: m1=http://localhost:2380\n", ""),
    ("duplicate key", "snapshot-count: 5\nsnapshot-count: 6\n", "duplicate key"),
    ("duplicate key in different case", "snapshot-count: 5\nSnapshot-Count: 6\n", "duplicate key"),
    ("unknown key", "nmae: m1\n", "nmae"),
    ("booleans", "pre-vote: no\ninitial-election-tick-advance: Off\nforce-new-cluster: n\n", ""),
    ("numeric boolean", "pre-vote: 0\n", ""),
    ("quoted boolean", "pre-vote: 'false'\n", ""),
    ("number with an exponent, in a file", "quota-backend-bytes: 8.589934592e+09\nsnapshot-count: 1e3\n", ""),
    ("number with underscores, in a file", "snapshot-count: 1_000\n", ""),
    ("octal, in a file", "snapshot-count: 05670\n", ""),
    ("fractional number", "snapshot-count: 1.5\n", ""),
    ("number in quotes", "snapshot-count: '5'\n", ""),
    ("negative count", "snapshot-count: -5\n", ""),
    ("strings that look like numbers", "initial-cluster-token: 12e45678\nname: 5\n", ""),
    ("string that looks like an octal number", "initial-cluster-token: 0123\n", ""),
    ("string that looks like a boolean", "initial-cluster-token: off\n", ""),
    ("string that looks like a fraction", "initial-cluster-token: 1.10\n", ""),
    ("quoted string", "initial-cluster-token: \"0123\"\n", ""),
    ("tab after the colon", "name:\tm1\nsnapshot-count:\t5\n", ""),
    ("tab before the key", "\tname: m1\n", ""),
    ("empty values", "name:\nlisten-client-urls:\nlisten-peer-urls: ''\ninitial-cluster-state: ''\ncors: ''\n", ""),
    ("durations in a file", "grpc-keepalive-min-time: 1000000000\ncorrupt-check-time: 5000000000\n", ""),
    ("duration as text, in a file", "corrupt-check-time: 5s\n", ""),
    ("log level in a file", "log-level: warning\n", ""),
    ("unknown log level in a file", "log-level: loud\n", ""),
    ("invalid initial-cluster-state in a file", "initial-cluster-state: old\n", ""),
    ("log outputs in a file", "log-outputs: [stderr]\n", ""),
    ("log-outputs is not a list", "log-outputs: stderr\n", ""),
    ("empty transport-security", "client-transport-security:\n  cert-file: ''\n  key-file:\n  client-cert-auth: false\n  trusted-ca-file: \"\"\n  auto-tls: false\npeer-transport-security: {}\n", ""),
    ("transport-security is not a mapping", "peer-transport-security: x\n", ""),
    ("discovery-fallback in a file", "discovery-fallback: 'proxy'\n", "discovery-fallback"),
    ("etcd's sample file", include_str!("sample.yaml"), "max-wals"),
    ("discovery in a file", "discovery-config:\n  token: t\n  client:\n    endpoints: [http://127.0.0.1:1, http://127.0.0.1:2]\n    dial-timeout: 3000000000\n    secure:\n      cacert: c\n", ""),
    ("socket options in a file", "socket-options:\n  reuse-port: true\n", ""),
    ("non-default client URL in file", "listen-client-urls: http://127.0.0.1:1379\n", "advertise-client-urls"),
    ("all addresses in a file", "name: a\nlisten-peer-urls: http://0.0.0.0:2380\nlisten-client-urls: http://0.0.0.0:2379\n", "advertise-client-urls"),
    ("all addresses second in a file", "name: a\nlisten-peer-urls: http://127.0.0.1:1380,http://0.0.0.0:2380\n", ""),
    ("addresses as a list", "listen-client-urls: [\"http://127.0.0.1:1379\"]\n", "advertise-client-urls"),
    ("URLs with spaces, in a file", "advertise-client-urls: http://b:1, http://a:1\n", ""),
    ("anchors", "name: &n m1\ninitial-cluster-token: *n\n", ""),
    ("two documents", "name: m1\n---\nname: m2\n", "first document"),
    ("YAML document markers", "%YAML 1.1\n---\nname: m1\n...\n", ""),
    ("a list instead of settings", "- name: m1\n", ""),
    ("text instead of settings", "name=m1\n", ""),
    ("multi-line strings", "advertise-client-urls: http://a:1,\n  http://b:1\ninitial-cluster: >-\n  default=http://localhost:2380\n", ""),
    ("feature gates in a file", "feature-gates: InitialCorruptCheck=true\n", ""),
    ("unknown feature gate in a file", "feature-gates: Nonsense=true\n", ""),
    ("number that is too large, in a file", "max-concurrent-streams: 4294967296\n", ""),
    ("cors in a file", "cors: 'http://a:1,http://b:1'\n", ""),
];
