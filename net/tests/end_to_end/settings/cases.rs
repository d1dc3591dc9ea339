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
pub const DEFAULTS: &str = "nothing";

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
        name: "flag and variable for the same",
        arguments: &["--name=a"],
        environment: &[("ETCD_NAME", "b")],
        file: Vec::new(),
        warning: "",
    });
    all.push(Case {
        name: "a file makes flags and variables void",
        arguments: &["--name=a", "--max-txn-ops=5"],
        environment: &[("ETCD_NAME", "b"), ("ETCD_SNAPSHOT_COUNT", "7")],
        file: b"heartbeat-interval: 50\n".to_vec(),
        warning: "",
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
    let wide = |bytes: fn(u16) -> [u8; 2]| {
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        units.flat_map(bytes).collect::<Vec<u8>>()
    };
    let narrow = |units: Vec<u8>| units[2..].to_vec();
    vec![
        file(
            "file with a byte-order mark",
            format!("\u{feff}{text}").into_bytes(),
            "",
        ),
        file("file in UTF-16", wide(u16::to_le_bytes), ""),
        file(
            "file in UTF-16, the other way round",
            wide(u16::to_be_bytes),
            "",
        ),
        file(
            "file in UTF-16 without a mark",
            narrow(wide(u16::to_le_bytes)),
            "",
        ),
        file(
            "file with a letter of a code page",
            b"name: caf\xe9\n".to_vec(),
            "",
        ),
        file("file with a zero byte", b"name: a\0b\n".to_vec(), ""),
        file("file that is cut short", b"name: [a, b".to_vec(), ""),
    ]
}

type Flags = (&'static str, &'static [&'static str], &'static str);

#[rustfmt::skip]
const FLAGS: &[Flags] = &[
    (DEFAULTS, &[], ""),
    ("one dash, two words", &["-name", "m1"], ""),
    ("the last of equal flags", &["--max-learners=2", "--max-learners=3"], ""),
    ("decimal", &["--snapshot-count=567"], ""),
    ("octal", &["--snapshot-count=0567"], ""),
    ("octal that is none", &["--snapshot-count=0890"], ""),
    ("hexadecimal", &["--snapshot-count=0x1F"], ""),
    ("underscores", &["--snapshot-count=1_000"], ""),
    ("number with an exponent", &["--snapshot-count=1e3"], ""),
    ("number with a sign", &["--snapshot-count=+5"], ""),
    ("number out of range", &["--max-learners=99999999999999999999"], ""),
    ("no number", &["--max-request-bytes=1.5MiB"], ""),
    ("too many streams", &["--max-concurrent-streams=99999999999"], ""),
    ("streams", &["--max-concurrent-streams=250"], ""),
    ("no number of streams", &["--max-concurrent-streams=x"], ""),
    ("no quota", &["--quota-backend-bytes=-1"], ""),
    ("quota", &["--quota-backend-bytes=8589934592"], ""),
    ("large requests", &["--max-request-bytes=33554432"], "max-request-bytes"),
    ("switch off", &["--pre-vote=F"], ""),
    ("switch by another word", &["--pre-vote=no"], ""),
    ("switch with its value apart", &["--pre-vote", "false"], ""),
    ("duration", &["--grpc-keepalive-interval=1m30s", "--corrupt-check-time=1.5h"], ""),
    ("duration without a unit", &["--corrupt-check-time=5"], ""),
    ("duration in days", &["--corrupt-check-time=1d"], ""),
    ("unknown flag", &["--experimental-initial-corrupt-check=true"], ""),
    ("removed flag", &["--proxy=on"], ""),
    ("word that is no flag", &["start"], ""),
    ("flag without its value", &["--name"], ""),
    ("too many dashes", &["---name=a"], ""),
    ("flags of old that are ignored", &["--force", "--snapshot=1"], "no longer supported"),
    ("log level", &["--log-level=warn"], ""),
    ("log level by its long name", &["--log-level=warning"], ""),
    ("log level in capitals", &["--log-level=DEBUG"], ""),
    ("log format", &["--log-format=text"], ""),
    ("removed logger", &["--logger=capnslog"], ""),
    ("unknown logger", &["--logger=slog"], ""),
    ("log to stderr", &["--log-outputs=stderr"], ""),
    ("log to stdout", &["--log-outputs=stdout"], ""),
    ("log to two places", &["--log-outputs=stdout,stderr"], ""),
    ("log to the default and more", &["--log-outputs=default,stdout"], ""),
    ("log rotation without a file", &["--enable-log-rotation"], ""),
    ("log rotation of two files", &["--enable-log-rotation", "--log-outputs=a.log,b.log"], ""),
    ("log rotation that is no JSON", &["--enable-log-rotation", "--log-outputs=a.log", "--log-rotation-config-json={"], ""),
    ("clients elsewhere", &["--listen-client-urls=http://127.0.0.1:1379", "--advertise-client-urls=http://127.0.0.1:1379"], ""),
    ("clients elsewhere, not advertised", &["--listen-client-urls=http://127.0.0.1:1379"], ""),
    ("addresses with blanks, twice and in disorder", &["--listen-client-urls=http://127.0.0.2:1, http://127.0.0.1:1 ,http://127.0.0.2:1", "--advertise-client-urls= http://a:1"], "whitespace"),
    ("address with a scheme in capitals", &["--advertise-client-urls=HTTP://A:1"], ""),
    ("address with a slash at its end", &["--advertise-client-urls=http://a:1/"], ""),
    ("list with a comma at its end", &["--advertise-client-urls=http://a:1,"], ""),
    ("address without a scheme", &["--advertise-client-urls=127.0.0.1:2379"], ""),
    ("name without a scheme", &["--advertise-client-urls=localhost:2379"], ""),
    ("address without a port", &["--advertise-client-urls=http://a"], ""),
    ("address without a host", &["--advertise-client-urls=http://:2379"], ""),
    ("name to listen on", &["--listen-peer-urls=http://example.com:2380"], ""),
    ("address of IPv6", &["--advertise-client-urls=http://[::1]:2379"], ""),
    ("nothing to listen on", &["--listen-client-urls="], ""),
    ("nothing to listen on for metrics", &["--listen-metrics-urls="], ""),
    ("socket", &["--listen-client-urls=unix://clients:1", "--advertise-client-urls=unix://clients:1"], ""),
    ("members with blanks between them", &["--name=a", "--initial-cluster=a=http://localhost:2380, b=http://127.0.0.1:2"], ""),
    ("this member is not among them", &["--name=a", "--initial-cluster=b=http://localhost:2380"], ""),
    ("the name alone", &["--name=m1"], ""),
    ("cluster that exists", &["--initial-cluster-state=old"], ""),
    ("heartbeat too slow", &["--heartbeat-interval=300"], ""),
    ("no heartbeat", &["--heartbeat-interval=0"], ""),
    ("election too slow", &["--election-timeout=60000"], ""),
    ("election that is no multiple", &["--heartbeat-interval=150", "--election-timeout=1000"], ""),
    ("compaction by hours", &["--auto-compaction-retention=12"], ""),
    ("compaction by time", &["--auto-compaction-retention=1h30m"], ""),
    ("compaction by revisions", &["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"], ""),
    ("compaction by revisions of a time", &["--auto-compaction-mode=revision", "--auto-compaction-retention=5m"], ""),
    ("port for metrics", &["--listen-metrics-urls=http://127.0.0.1:2381"], ""),
    ("names under which it is asked", &["--host-whitelist=a,b,a"], ""),
    ("compaction in an unknown way", &["--auto-compaction-mode=size"], ""),
    ("compaction in no way", &["--auto-compaction-mode="], ""),
    ("compaction by days", &["--auto-compaction-retention=1d"], ""),
    ("feature gate", &["--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true"], ""),
    ("unknown feature gate", &["--feature-gates=Nonsense=true"], ""),
    ("feature gate without a value", &["--feature-gates=InitialCorruptCheck"], ""),
    ("half of a feature gate", &["--feature-gates=LeaseCheckpointPersist=true"], ""),
    ("old version of TLS", &["--tls-min-version=TLS1.1"], ""),
    ("versions of TLS in disorder", &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"], ""),
    ("cipher suites without use", &["--tls-min-version=TLS1.3", "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"], ""),
    ("traces without a rate", &["--distributed-tracing-sampling-rate=-1"], ""),
    ("traces with a wrong rate", &["--enable-distributed-tracing", "--distributed-tracing-sampling-rate=-1"], ""),
    ("two ways to find members", &["--discovery-srv=example.invalid", "--initial-cluster=default=http://localhost:2380"], ""),
    ("half of discovery", &["--discovery-token=t"], ""),
    ("proxy", &["--discovery-fallback=proxy"], ""),
    ("no flush", &["--unsafe-no-fsync"], "unsafe-no-fsync"),
    ("settings of bbolt", &["--backend-bbolt-freelist-type=map", "--backend-batch-limit=5", "--backend-batch-interval=1s"], "backend-batch-limit"),
    ("snapshots that are kept", &["--max-snapshots=3"], "max-snapshots is deprecated"),
    ("stage of the old API", &["--v2-deprecation=gone"], "v2-deprecation is deprecated"),
    ("past stage of the old API", &["--v2-deprecation=not-yet"], ""),
    ("cheap passwords", &["--bcrypt-cost=2"], "bcrypt-cost"),
    ("progress that is told too often", &["--watch-progress-notify-interval=1ms"], "watch-progress-notify-interval"),
    ("no pages from elsewhere", &["--cors=http://a:1,http://b:1"], ""),
    ("all pages by an empty list", &["--cors="], ""),
    ("origin without a port", &["--cors=https://example.com"], ""),
    ("all names by an empty list", &["--host-whitelist="], ""),
    ("a file that is not there", &["--config-file=missing.yaml"], ""),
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
    ("version as a variable", &[("ETCD_VERSION", "v3.7.3")], "ETCD_VERSION"),
    ("variable with a wrong value", &[("ETCD_SNAPSHOT_COUNT", "many")], ""),
    ("variable with a wrong switch", &[("ETCD_PRE_VOTE", "yes")], ""),
    ("name in quotes", &[("ETCD_NAME", "\"m1\"")], "quotes"),
    ("address in quotes", &[("ETCD_ADVERTISE_CLIENT_URLS", "'http://a:1'")], "quotes"),
    ("number with a carriage return", &[("ETCD_SNAPSHOT_COUNT", "500\r")], "quotes"),
    ("name with a carriage return", &[("ETCD_NAME", "m1\r")], "quotes"),
    ("addresses with a blank and a carriage return", &[("ETCD_ADVERTISE_CLIENT_URLS", "http://a:1, http://b:1\r")], "quotes"),
    ("variable for a flag that is ignored", &[("ETCD_FORCE", "1")], "no longer supported"),
    ("file that is not there, by a variable", &[("ETCD_CONFIG_FILE", "missing.yaml")], ""),
];

type Files = (&'static str, &'static str, &'static str);

#[rustfmt::skip]
const FILES: &[Files] = &[
    ("file with nothing but a remark", "# name: a\n", "no settings"),
    ("file with JSON", "{\"name\": \"m1\", \"snapshot-count\": 5, \"pre-vote\": false}\n", ""),
    ("keys in other cases", "Data-Dir: d\nNAME: m1\nInitial-Cluster-State: existing\ninitial-cluster: m1=http://localhost:2380\n", ""),
    ("a key twice", "snapshot-count: 5\nsnapshot-count: 6\n", "duplicate key"),
    ("a key twice in other cases", "snapshot-count: 5\nSnapshot-Count: 6\n", "duplicate key"),
    ("unknown key", "nmae: m1\n", "nmae"),
    ("switches", "pre-vote: no\ninitial-election-tick-advance: Off\nforce-new-cluster: n\n", ""),
    ("switch by a number", "pre-vote: 0\n", ""),
    ("switch in quotes", "pre-vote: 'false'\n", ""),
    ("number with an exponent, in a file", "quota-backend-bytes: 8.589934592e+09\nsnapshot-count: 1e3\n", ""),
    ("number with underscores, in a file", "snapshot-count: 1_000\n", ""),
    ("octal, in a file", "snapshot-count: 05670\n", ""),
    ("part of a number", "snapshot-count: 1.5\n", ""),
    ("number in quotes", "snapshot-count: '5'\n", ""),
    ("negative count", "snapshot-count: -5\n", ""),
    ("texts that look like numbers", "initial-cluster-token: 12e45678\nname: 5\n", ""),
    ("text that looks like an octal number", "initial-cluster-token: 0123\n", ""),
    ("text that looks like a switch", "initial-cluster-token: off\n", ""),
    ("text that looks like a fraction", "initial-cluster-token: 1.10\n", ""),
    ("text in quotes", "initial-cluster-token: \"0123\"\n", ""),
    ("tab behind the colon", "name:\tm1\nsnapshot-count:\t5\n", ""),
    ("tab before the key", "\tname: m1\n", ""),
    ("nothing behind the colon", "name:\nlisten-client-urls:\nlisten-peer-urls: ''\ninitial-cluster-state: ''\ncors: ''\n", ""),
    ("durations in a file", "grpc-keepalive-min-time: 1000000000\ncorrupt-check-time: 5000000000\n", ""),
    ("duration as text, in a file", "corrupt-check-time: 5s\n", ""),
    ("log level in a file", "log-level: warning\n", ""),
    ("unknown log level in a file", "log-level: loud\n", ""),
    ("unknown state in a file", "initial-cluster-state: old\n", ""),
    ("log outputs in a file", "log-outputs: [stderr]\n", ""),
    ("log outputs without a list", "log-outputs: stderr\n", ""),
    ("security with nothing in it", "client-transport-security:\n  cert-file: ''\n  key-file:\n  client-cert-auth: false\n  trusted-ca-file: \"\"\n  auto-tls: false\npeer-transport-security: {}\n", ""),
    ("security that is no mapping", "peer-transport-security: x\n", ""),
    ("fallback in a file", "discovery-fallback: 'proxy'\n", "discovery-fallback"),
    ("sample file of etcd", include_str!("sample.yaml"), "max-wals"),
    ("discovery in a file", "discovery-config:\n  token: t\n  client:\n    endpoints: [http://127.0.0.1:1, http://127.0.0.1:2]\n    dial-timeout: 3000000000\n    secure:\n      cacert: c\n", ""),
    ("socket options in a file", "socket-options:\n  reuse-port: true\n", ""),
    ("clients elsewhere, in a file", "listen-client-urls: http://127.0.0.1:1379\n", "advertise-client-urls"),
    ("addresses as a list", "listen-client-urls: [\"http://127.0.0.1:1379\"]\n", "advertise-client-urls"),
    ("addresses with blanks, in a file", "advertise-client-urls: http://b:1, http://a:1\n", ""),
    ("anchors", "name: &n m1\ninitial-cluster-token: *n\n", ""),
    ("two documents", "name: m1\n---\nname: m2\n", "first document"),
    ("document with its marks", "%YAML 1.1\n---\nname: m1\n...\n", ""),
    ("a list instead of settings", "- name: m1\n", ""),
    ("text instead of settings", "name=m1\n", ""),
    ("text over several lines", "advertise-client-urls: http://a:1,\n  http://b:1\ninitial-cluster: >-\n  default=http://localhost:2380\n", ""),
    ("feature gates in a file", "feature-gates: InitialCorruptCheck=true\n", ""),
    ("unknown feature gate in a file", "feature-gates: Nonsense=true\n", ""),
    ("number that is too large, in a file", "max-concurrent-streams: 4294967296\n", ""),
    ("cors in a file", "cors: 'http://a:1,http://b:1'\n", ""),
];
