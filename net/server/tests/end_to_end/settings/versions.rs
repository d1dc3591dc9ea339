//! etcd's own binaries define the settings: each setting of etcd 3.4 to 3.7 changes the configuration, or is logged with a reason.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use reeve_net::config::Loaded;
use reeve_net::log::Level;
use reeve_testing::programs::Oracle;
use regex::Regex;

use super::sources::{SOURCES, Source, load, load_file, values, warnings};

/// The test uses the first of these values that a flag accepts and that has a visible result.
const VALUES: [&str; 5] = ["true", "false", "7s", "5000", "http://127.0.0.1:7"];

/// Values for the flags that take none of [`VALUES`].
const SPECIAL_VALUES: &[(&str, &str)] = &[
    ("auto-compaction-mode", "revision"),
    ("auto-compaction-retention", "5"),
    ("bcrypt-cost", "11"),
    ("discovery-fallback", "proxy"),
    ("discovery-user", "user:password"),
    ("feature-gates", "InitialCorruptCheck=true"),
    ("heartbeat-interval", "50"),
    ("initial-cluster-state", "existing"),
    ("log-format", "console"),
    ("log-level", "warn"),
    ("logger", "capnslog"),
    ("metrics", "extensive"),
    ("tls-max-version", "TLS1.2"),
    ("tls-min-version", "TLS1.3"),
    ("v2-deprecation", "write-only"),
];

/// Flags that are valid only together with another setting.
const COMPANIONS: &[(&str, (&str, &str))] = &[
    ("discovery-cert", ("discovery-key", "key")),
    ("discovery-endpoints", ("discovery-token", "token")),
    ("discovery-key", ("discovery-cert", "cert")),
    ("discovery-token", ("discovery-endpoints", "host:1")),
    ("enable-log-rotation", ("log-outputs", "file.log")),
    (
        "experimental-enable-lease-checkpoint-persist",
        ("experimental-enable-lease-checkpoint", "true"),
    ),
    (
        "listen-client-urls",
        ("advertise-client-urls", "http://a:1"),
    ),
];

/// These select no setting, or are refused.
const TESTED_ELSEWHERE: [&str; 3] = ["config-file", "proxy", "version"];

struct Etcd(PathBuf);

impl Etcd {
    /// Runs a command that exits before it starts a server, and returns its output.
    fn run(&self, arguments: &[String]) -> String {
        let output = Command::new(&self.0).args(arguments).env_clear().output();
        let output = output.unwrap_or_else(|error| panic!("{}: {error}", self.0.display()));
        String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned()
    }

    fn has_flag(&self, name: &str) -> bool {
        let output = self.run(&[format!("--{name}=0"), "--version".to_owned()]);
        !output.contains("flag provided but not defined")
    }

    /// etcd reports a value of the wrong type only for keys that it knows. The heartbeat interval makes it exit otherwise.
    fn has_key(&self, name: &str) -> bool {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temp file");
        let text = format!("heartbeat-interval: 0\n{name}: [[1]]\n");
        std::fs::write(&file, text).expect("failed to write the file");
        let output = self.run(&[format!("--config-file={}", file.path().display())]);
        output.contains("cannot unmarshal")
    }

    /// The hyphenated JSON tags in the binary. They include the settings that the help omits.
    fn tags(&self) -> BTreeSet<String> {
        let binary = std::fs::read(&self.0).expect("failed to read etcd");
        let tag = regex::bytes::Regex::new(r#"(?-u)json:"([a-z0-9]+(?:-[a-z0-9]+)+)[",]"#).unwrap();
        let tags = tag.captures_iter(&binary);
        tags.map(|tag| String::from_utf8_lossy(&tag[1]).into_owned())
            .collect()
    }
}

/// Whether `loaded` differs from `base` in a value, or in a warning that gives a reason.
fn has_result(loaded: &Loaded, base: &Loaded) -> bool {
    let known = warnings(base);
    let is_reason =
        |warning: &String| warning.contains("(\"reason\", ") && !known.contains(warning);
    values(loaded) != values(base) || warnings(loaded).iter().any(is_reason)
}

/// Tries a flag in all three sources, and returns the value that it used.
fn try_flag(name: &str, all: &BTreeSet<String>) -> Result<&'static str, String> {
    let companions = COMPANIONS.iter().filter(|(known, _)| *known == name);
    let companions: Vec<_> = companions.map(|(_, setting)| *setting).collect();
    let base = Source::Flags.load(&companions);
    let base = base.or_else(|_| Source::Flags.load(&[]))?;
    let with =
        |source: Source, name, value| source.load(&[&companions[..], &[(name, value)]].concat());
    let special = SPECIAL_VALUES.iter().find(|(known, _)| *known == name);
    let candidates = special.map_or(&VALUES[..], |(_, value)| std::slice::from_ref(value));
    let (value, expected) = candidates
        .iter()
        .filter_map(|value| Some((*value, with(Source::Flags, name, value).ok()?)))
        .find(|(_, loaded)| has_result(loaded, &base))
        .ok_or("refused, or ignored without a reason")?;
    for source in SOURCES {
        let loaded = with(source, name, value).map_err(|error| format!("{source:?}: {error}"))?;
        if values(&loaded) != values(&expected) || warnings(&loaded) != warnings(&expected) {
            return Err(format!("differs in {source:?}: {:?}", warnings(&loaded)));
        }
    }
    let successor = name.strip_prefix("experimental-");
    if let Some(successor) = successor.filter(|successor| all.contains(*successor))
        && values(&with(Source::Flags, successor, value)?) != values(&expected)
    {
        return Err(format!("differs from --{successor}"));
    }
    Ok(value)
}

/// Returns the failures for one version. `current` has the flags of the newest version.
fn try_version(etcd: &Etcd, current: &BTreeSet<String>) -> Vec<String> {
    let help = etcd.run(&["--help".to_owned()]);
    let mut flags = flags_in(&help);
    assert!(flags.len() > 70, "{help}");
    let mut failures = Vec::new();
    for tag in &etcd.tags() - &flags {
        if etcd.has_flag(&tag) {
            flags.insert(tag);
        } else if etcd.has_key(&tag) {
            let unknown = load_file(&format!("{tag}:\n")).map(|loaded| warnings(&loaded));
            if unknown != Ok(Vec::new()) {
                failures.push(format!("key {tag}: {unknown:?}"));
            }
        }
    }
    flags.retain(|name| !TESTED_ELSEWHERE.contains(&&**name));
    let mut arguments = vec!["--version".to_owned()];
    for name in &flags {
        match try_flag(name, current) {
            Ok(value) => arguments.push(format!("--{name}={value}")),
            Err(error) => failures.push(format!("--{name}: {error}")),
        }
    }
    // etcd must parse the same values. Its help also lists flags that no longer exist.
    let undefined = Regex::new(r"not defined: (\S+)").unwrap();
    let mut output = etcd.run(&arguments);
    while let Some(found) = undefined.captures(&output) {
        arguments.retain(|argument| !argument.starts_with(&format!("-{}=", &found[1])));
        output = etcd.run(&arguments);
    }
    assert!(output.contains("etcd Version"), "{output}");

    // Installers often write a default explicitly.
    let defaults = Regex::new(r"(?m)^ +--([\w-]+) '?([\w.:/=*-]+)'?$").unwrap();
    let defaults = defaults.captures_iter(&help);
    let defaults = defaults.filter(|found| &found[2] != "math.MaxUint32");
    let defaults = defaults.map(|found| vec![format!("--{}={}", &found[1], &found[2])]);
    let gates = Regex::new(r"(\w+)=true\|false").unwrap();
    let gates = gates.captures_iter(&help);
    let gates = gates.map(|found| vec![format!("--feature-gates={}=false", &found[1])]);
    for mut arguments in defaults.chain(gates) {
        arguments.insert(0, "--advertise-client-urls=http://a:1".to_owned());
        if let Err(error) = load(&arguments, &[]) {
            failures.push(format!("{arguments:?}: {error}"));
        }
    }
    failures
}

fn flags_in(help: &str) -> BTreeSet<String> {
    let flag = Regex::new(r"(?m)^ +--([\w-]+)").unwrap();
    let flags = flag.captures_iter(help);
    flags.map(|flag| flag[1].to_owned()).collect()
}

#[test]
fn every_setting_of_every_etcd_version_has_a_result() {
    let Some(oracle) = Oracle::find("every_setting_of_every_etcd_version_has_a_result") else {
        return;
    };
    let newest = Etcd(oracle.etcd());
    let current = flags_in(&newest.run(&["--help".to_owned()]));
    // `.ci/run build_oracle` provides these together with the oracle.
    let older = ["etcd-3.4/etcd", "etcd-3.5/etcd", "etcd-3.6/etcd"];
    let older = older.map(|path| Etcd(Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(path)));
    let mut failures = Vec::new();
    for etcd in older.iter().chain([&newest]) {
        let found = try_version(etcd, &current).into_iter();
        failures.extend(found.map(|failure| format!("{}: {failure}", etcd.0.display())));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn modes_that_reeve_lacks_are_refused_in_every_source() {
    for source in SOURCES {
        for mode in ["on", "readonly"] {
            let error = source.load(&[("proxy", mode)]).unwrap_err();
            assert!(error.contains("reeve gateway start"), "{error}");
        }
        let emulation = [("experimental-enable-v2v3", "/v2"), ("enable-v2", "true")];
        let error = source.load(&emulation).unwrap_err();
        assert!(error.contains("cannot read the keys"), "{error}");
        let off = [
            ("proxy", "off"),
            ("experimental-enable-v2v3", ""),
            emulation[1],
        ];
        assert_eq!(warnings(&source.load(&off).unwrap()), [""; 0]);
    }
}

#[test]
fn a_current_name_takes_precedence_over_a_former_one() {
    let mut settings = [
        ("experimental-peer-skip-client-san-verification", "true"),
        ("peer-skip-client-san-verification", "false"),
        ("experimental-initial-corrupt-check", "true"),
        ("feature-gates", "InitialCorruptCheck=false"),
        ("debug", "true"),
        ("log-level", "warn"),
    ];
    for source in [SOURCES, SOURCES].concat() {
        settings.reverse();
        let loaded = source.load(&settings).unwrap();
        let config = &loaded.config;
        assert!(!config.peer_transport_security.skip_client_address_check);
        assert!(!config.member.feature_gates.initial_corrupt_check());
        assert_eq!(
            (config.logging.log_level, warnings(&loaded).len()),
            (Level::Warn, 2)
        );
    }
    // The last of a repeated flag wins, also under a former name.
    let name = "experimental-snapshot-catchup-entries";
    let config = Source::Flags
        .load(&[(name, "1"), (name, "2")])
        .unwrap()
        .config;
    assert_eq!(config.raft.snapshot_catchup_entries, 2);
    assert!(config.given.contains("snapshot-catchup-entries"));
    let irregular = load_file("experimental-snapshot-catch-up-entries: 3").unwrap();
    assert_eq!(irregular.config.raft.snapshot_catchup_entries, 3);
}

#[test]
fn an_invalid_value_under_a_former_name_is_refused_only_as_a_flag() {
    let setting = [("experimental-corrupt-check-time", "often")];
    assert!(Source::Flags.load(&setting).is_err());
    for source in [Source::Variables, Source::File] {
        let warnings = warnings(&source.load(&setting).unwrap());
        assert!(warnings[0].starts_with("ignoring an invalid value"));
    }
}

#[test]
fn a_top_level_key_does_not_replace_a_nested_tls_setting() {
    let text = "trusted-ca-file: ''\npeer-trusted-ca-file: ''\n\
                client-transport-security:\n  trusted-ca-file: ca.pem\n\
                peer-transport-security:\n  trusted-ca-file: ca.pem\n";
    let config = load_file(text).unwrap().config;
    for security in [
        config.client_transport_security,
        config.peer_transport_security,
    ] {
        assert_eq!(security.trusted_ca_file, Path::new("ca.pem"));
    }
}

#[test]
fn an_empty_nested_key_does_not_remove_a_ca_or_a_crl() {
    let text = "trusted-ca-file: ca.pem\npeer-trusted-ca-file: ca.pem\n\
                client-crl-file: crl.pem\npeer-crl-file: crl.pem\n\
                client-transport-security:\n  trusted-ca-file: ''\n\
                peer-transport-security:\n  trusted-ca-file: ''\n\
                ClientTLSInfo:\n  CRLFile: ''\nPeerTLSInfo:\n  CRLFile: ''\n";
    let config = load_file(text).unwrap().config;
    for security in [
        config.client_transport_security,
        config.peer_transport_security,
    ] {
        assert_eq!(security.trusted_ca_file, Path::new("ca.pem"));
        assert_eq!(security.revocation_list_file, Path::new("crl.pem"));
    }
}

#[test]
fn a_key_that_a_nested_key_overrides_is_logged() {
    for (nested, is_logged) in [("cert.pem", false), ("other.pem", true)] {
        let text =
            format!("cert-file: cert.pem\nclient-transport-security:\n  cert-file: {nested}\n");
        let warnings = warnings(&load_file(&text).unwrap()).join("\n");
        assert_eq!(warnings.contains("another key"), is_logged, "{warnings}");
    }
}

#[test]
fn values_that_mean_off_survive_an_env_file_and_a_yaml_tool() {
    let defaults = values(&load(&[], &[]).unwrap());
    let quoted = Source::Variables.load(&[("host-whitelist", "\"\"")]);
    assert_eq!(values(&quoted.unwrap()), defaults);
    assert!(load_file("proxy: false").is_ok());
    assert!(load_file("proxy: true").is_err());
}
