//! The origins of the settings that widen access.
//!
//! Reeve reads the settings of every etcd version, but etcd silently ignores the variables and file keys of other versions. A
//! setting that has had no effect for years could therefore take effect at a migration.

use super::etcd_versions;
use super::file_keys::NESTED_KEYS;
use super::load::variable_name;
use super::settings::Config;
use super::url::Url;
use super::value::parse_bool;
use reeve_import::Version;
use reeve_import::access::WiderAccess;
use reeve_platform::log::Level;
use std::collections::{BTreeMap, BTreeSet};

/// Where a setting was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Flag,
    Variable,
    /// A key of the configuration file, named by its path in lowercase.
    Key,
}

pub(super) const ALL_VERSIONS: &[u32] = &[4, 5, 6, 7];

#[derive(Clone, Debug, Default)]
pub(super) struct Origins {
    /// For each kind of access that a setting asks for, the minor versions of etcd that grant it with the same settings.
    versions: BTreeMap<WiderAccess, BTreeSet<u32>>,
    /// The TLS keys that are set at the top level of the file, where etcd does not look for them.
    top_level_tls_keys: Vec<String>,
    /// Each variable and key that is set, with the minor versions of etcd that read it.
    readers: BTreeMap<String, &'static [u32]>,
    /// Whether a configuration file leaves `auto-compaction-mode` unset.
    pub(super) file_lacks_compaction_mode: bool,
}

/// Two configurations with the same values are equal, wherever the values were written.
impl PartialEq for Origins {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Origins {}

impl Origins {
    /// Records a setting that was applied.
    pub(super) fn record(&mut self, source: Source, name: &str, value: &str) {
        use WiderAccess::{EnableV2, HttpUrls, PeerSan, Pprof};
        let is_nested =
            |(key, flag): &(&str, &str)| *flag == name && key.contains("-transport-security.");
        let is_tls = !name.contains('.')
            && (name.ends_with("-crl-file") || NESTED_KEYS.iter().any(is_nested));
        let is_set = !value.is_empty() && parse_bool(value) != Ok(false);
        if source == Source::Key && is_tls && is_set {
            return self.top_level_tls_keys.push(name.to_owned());
        }
        if is_set && source != Source::Flag {
            let written = if source == Source::Key {
                name.to_owned()
            } else {
                variable_name(name)
            };
            self.readers
                .insert(written, etcd_versions::reading(source, name));
        }
        self.record_allowed_names(source, name, value);
        if name == "log-level" && value.parse() == Ok(Level::Debug) {
            return self.add(Pprof, &[5, 6, 7]);
        }
        let (access, versions): (_, &[u32]) = match (source, name) {
            // Later patch releases of 3.4 and 3.5 have it too, but the files do not record the patch release.
            (_, "listen-client-http-urls") => (HttpUrls, &[6, 7]),
            _ if parse_bool(value) != Ok(true) => return,
            (_, "enable-v2") => (EnableV2, &[4, 5]),
            (_, "enable-pprof") => (Pprof, ALL_VERSIONS),
            (_, "debug") => (Pprof, &[4]),
            (Source::Key, "experimental-peer-skip-client-san-verification") => (PeerSan, &[6]),
            (_, "experimental-peer-skip-client-san-verification") => (PeerSan, &[4, 5, 6]),
            (
                _,
                "peer-skip-client-san-verification"
                | "peer-transport-security.skip-client-san-verification",
            ) => (PeerSan, &[6, 7]),
            _ => return,
        };
        // etcd does not start with a flag that it lacks, so such a flag was added for Reeve.
        self.add(
            access,
            if source == Source::Flag {
                ALL_VERSIONS
            } else {
                versions
            },
        );
    }

    /// Records a list of allowed names that etcd reads differently. Nested keys are not affected, because Reeve keeps their items.
    fn record_allowed_names(&mut self, source: Source, name: &str, value: &str) {
        let is_certificate = source != Source::Key && name.contains("-cert-allowed-");
        if !is_certificate && name != "host-whitelist" {
            return;
        }
        let is_changed = |item: &str| item != item.trim() || (is_certificate && item.is_empty());
        let agreeing: &[u32] = if value.split(',').any(is_changed) {
            &[]
        } else if is_certificate && value.contains(',') {
            &[6, 7]
        } else {
            return;
        };
        // Each list restricts access by itself, so a version must read all of them as Reeve does.
        let versions = self.versions.entry(WiderAccess::AllowedNames);
        let versions = versions.or_insert_with(|| agreeing.iter().copied().collect());
        versions.retain(|version| agreeing.contains(version));
    }

    /// Records that a configuration file leaves `enable-grpc-gateway` at its default.
    pub(super) fn record_default_gateway(&mut self) {
        self.add(WiderAccess::GrpcGateway, &[5, 6, 7]);
    }

    fn add(&mut self, access: WiderAccess, versions: &[u32]) {
        self.versions.entry(access).or_default().extend(versions);
    }
}

impl Config {
    /// The TLS keys of the configuration file that have an effect only in Reeve.
    pub(crate) fn tls_keys_that_etcd_ignores(&self) -> &[String] {
        &self.origins.top_level_tls_keys
    }

    /// The variables and keys that Reeve applies, but that etcd `release` or its early patch releases ignore.
    pub(crate) fn settings_unknown_to(&self, release: Version) -> Vec<&str> {
        let readers = self.origins.readers.iter();
        let unknown = readers.filter(|(_, versions)| !versions.contains(&release.minor()));
        unknown.map(|(name, _)| name.as_str()).collect()
    }

    /// Whether these settings compact in Reeve, but not in etcd `release`. Before 3.6, the mode has no default in a file.
    pub(crate) fn compacts_unlike(&self, release: Version) -> bool {
        self.origins.file_lacks_compaction_mode
            && release.minor() < 6
            && matches!(self.auto_compaction(), Ok(Some(_)))
    }

    /// The access that these settings grant in Reeve, but not in etcd `release`.
    pub(crate) fn access_beyond(&self, release: Version) -> Vec<WiderAccess> {
        let peers = &self.peer_transport_security;
        let verifies_peers = peers.asks_for_certificates()
            && self.listeners.listen_peer_urls.iter().any(Url::is_secure);
        let is_new_address = |http: &Url| {
            let mut urls = self.listeners.listen_client_urls.iter();
            !urls.any(|url| {
                (url.scheme, &url.host, &url.path) == (http.scheme, &http.host, &http.path)
            })
        };
        let is_granted = |access: &WiderAccess| match access {
            WiderAccess::EnableV2 => self.api.enable_v2,
            WiderAccess::PeerSan => verifies_peers && peers.skip_client_address_check,
            WiderAccess::Pprof => {
                self.monitoring.enable_pprof || self.logging.log_level == Level::Debug
            }
            WiderAccess::HttpUrls => self
                .listeners
                .listen_client_http_urls
                .iter()
                .any(is_new_address),
            _ => true,
        };
        let requested = self.origins.versions.iter();
        let ignored = requested.filter(|(_, versions)| !versions.contains(&release.minor()));
        ignored
            .map(|(access, _)| *access)
            .filter(is_granted)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Outcome, file, load};
    use super::*;
    use WiderAccess::{EnableV2, GrpcGateway, HttpUrls, PeerSan, Pprof};

    /// The minor versions of etcd from which a migration with this configuration would grant `access`.
    fn widened(config: &Config, access: WiderAccess) -> String {
        let widens = |minor: &char| {
            let release = Version::parse(&format!("3.{minor}")).unwrap();
            config.access_beyond(release).contains(&access)
        };
        "4567".chars().filter(widens).collect()
    }

    #[test]
    fn flags_and_variables_widen_access_where_etcd_ignores_them() {
        let old = "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION";
        let new = "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION";
        let http = "http://127.0.0.1:2";
        let tls = "--listen-peer-urls=https://127.0.0.1:1 --peer-trusted-ca-file=ca";
        for (settings, access, expected) in [
            ("ETCD_ENABLE_V2=true".to_owned(), EnableV2, "67"),
            ("ETCD_ENABLE_V2=false".to_owned(), EnableV2, ""),
            ("--enable-v2".to_owned(), EnableV2, ""),
            (
                format!("ETCD_LISTEN_CLIENT_HTTP_URLS={http}"),
                HttpUrls,
                "45",
            ),
            (format!("--listen-client-http-urls={http}"), HttpUrls, ""),
            ("ETCD_DEBUG=1".to_owned(), Pprof, "567"),
            ("ETCD_DEBUG=1 --log-level=info".to_owned(), Pprof, ""),
            ("ETCD_DEBUG=1 --enable-pprof".to_owned(), Pprof, ""),
            ("--log-level=debug".to_owned(), Pprof, "4"),
            (format!("{tls} {old}=true"), PeerSan, "7"),
            (format!("{tls} {new}=true"), PeerSan, "45"),
            (format!("{tls} {new}=true {old}=false"), PeerSan, "45"),
            (format!("{tls} {new}=true {old}=true"), PeerSan, ""),
            (format!("{new}=true"), PeerSan, ""),
        ] {
            let words = settings.split(' ').map(str::to_owned);
            let (flags, variables): (Vec<_>, Vec<_>) =
                words.partition(|word| word.starts_with('-'));
            let variables = variables.iter().filter_map(|pair| pair.split_once('='));
            let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let Ok(Outcome::Run(loaded)) = load(&flags, &variables.collect()) else {
                panic!("{settings} is refused");
            };
            assert_eq!(widened(&loaded.config, access), expected, "{settings}");
        }
    }

    #[test]
    fn lists_of_allowed_names_widen_access_where_etcd_reads_them_differently() {
        for (flags, expected) in [
            ("--peer-cert-allowed-cn=a b", ""),
            ("--peer-cert-allowed-cn=", "4567"),
            ("--peer-cert-allowed-cn=a, Inc.", "4567"),
            ("--peer-cert-allowed-hostname=a,b", "45"),
            (
                "--client-cert-allowed-hostname=,;--peer-cert-allowed-cn=a,b",
                "4567",
            ),
            ("--host-whitelist=a,b", ""),
            ("--host-whitelist=a, b", "4567"),
        ] {
            let arguments: Vec<String> = flags.split(';').map(str::to_owned).collect();
            let Ok(Outcome::Run(loaded)) = load(&arguments, &BTreeMap::new()) else {
                panic!("{flags} is refused");
            };
            let found = widened(&loaded.config, WiderAccess::AllowedNames);
            assert_eq!(found, expected, "{flags}");
        }
    }

    #[test]
    fn settings_of_other_versions_are_reported() {
        let unknown = |config: &Config, release: &str| {
            let release = Version::parse(release).unwrap();
            config.settings_unknown_to(release).join(",")
        };
        let text = "name: a\nunsafe-no-fsync: true\nmemory-mlock: false\nexperimental-enable-distributed-tracing: true";
        let config = file::apply(text.as_bytes(), &mut Vec::new(), &mut Vec::new()).unwrap();
        let tracing = "experimental-enable-distributed-tracing";
        assert_eq!(
            unknown(&config, "3.4"),
            format!("{tracing},unsafe-no-fsync")
        );
        assert_eq!(unknown(&config, "3.5"), "");
        assert_eq!(unknown(&config, "3.7"), tracing);

        let variables = BTreeMap::from([("ETCD_MAX_LEARNERS".to_owned(), "2".to_owned())]);
        let Ok(Outcome::Run(loaded)) = load(&["--memory-mlock".to_owned()], &variables) else {
            panic!("the settings are refused");
        };
        assert_eq!(unknown(&loaded.config, "3.5"), "ETCD_MAX_LEARNERS");
        assert_eq!(unknown(&loaded.config, "3.6"), "");
    }

    #[test]
    fn a_retention_without_a_mode_compacts_only_since_3_6() {
        let retention = "auto-compaction-retention: '1'";
        let with_mode = format!("{retention}\nauto-compaction-mode: periodic");
        for (text, release, expected) in [
            (retention, "3.5", true),
            (retention, "3.6", false),
            (with_mode.as_str(), "3.5", false),
            ("name: a", "3.5", false),
        ] {
            let config = file::apply(text.as_bytes(), &mut Vec::new(), &mut Vec::new()).unwrap();
            let release = Version::parse(release).unwrap();
            assert_eq!(config.compacts_unlike(release), expected, "{text}");
        }
    }

    #[test]
    fn allowed_names_under_both_keys_are_refused() {
        let text =
            "ClientTLSInfo: {AllowedCN: good}\nclient-transport-security: {allowed-cn: [bad]}";
        let error = file::apply(text.as_bytes(), &mut Vec::new(), &mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains("remove one of them"), "{error}");
    }

    #[test]
    fn allowed_names_in_a_file_are_kept_as_written() {
        let text = "client-transport-security: {allowed-cn: ['a, Inc.'], allowed-hostname: ['']}\n\
                    PeerTLSInfo: {AllowedCN: 'b, Inc.'}";
        let config = file::apply(text.as_bytes(), &mut Vec::new(), &mut Vec::new()).unwrap();
        assert_eq!(config.client_transport_security.allowed_names, ["a, Inc."]);
        assert_eq!(config.client_transport_security.allowed_hostnames, [""]);
        assert_eq!(config.peer_transport_security.allowed_names, ["b, Inc."]);
    }

    #[test]
    fn restrictions_under_go_field_names_apply() {
        let fields = "{CRLFile: crl, AllowedCN: name, AllowedHostname: host}";
        let empty = "transport-security: {allowed-cn: [], allowed-hostname: []}";
        let text =
            format!("ClientTLSInfo: {fields}\nPeerTLSInfo: {fields}\nclient-{empty}\npeer-{empty}");
        let config = file::apply(text.as_bytes(), &mut Vec::new(), &mut Vec::new()).unwrap();
        for tls in [
            &config.client_transport_security,
            &config.peer_transport_security,
        ] {
            assert_eq!(tls.revocation_list_file.to_str(), Some("crl"));
            assert_eq!(tls.allowed_names, ["name"]);
            assert_eq!(tls.allowed_hostnames, ["host"]);
        }
        assert!(config.tls_keys_that_etcd_ignores().is_empty());
    }

    #[test]
    fn every_tls_flag_is_reported_as_a_top_level_or_dotted_key() {
        let is_tls = |key: &str| key.contains("-transport-security.") || key.contains("tlsinfo.");
        let keys = NESTED_KEYS
            .iter()
            .filter(|(key, flag)| is_tls(key) && !flag.contains('.'));
        for (key, flag) in keys {
            let reported = |text: String| {
                let config =
                    file::apply(text.as_bytes(), &mut Vec::new(), &mut Vec::new()).unwrap();
                config.tls_keys_that_etcd_ignores().join(",")
            };
            assert_eq!(reported(format!("{flag}: true")), *flag);
            assert_eq!(reported(format!("{key}: true")), *flag);
            assert_eq!(reported(format!("{}: true", key.replace('.', ":\n  "))), "");
        }
    }

    #[test]
    fn keys_widen_access_where_etcd_ignores_them() {
        let tls = "listen-peer-urls: https://127.0.0.1:1\npeer-transport-security:\n  trusted-ca-file: ca\n";
        let http = "listen-client-urls: https://127.0.0.1:1\nlisten-client-http-urls:";
        let skip = "skip-client-san-verification: true";
        for (text, access, expected) in [
            ("Enable-V2: yes".to_owned(), EnableV2, "67"),
            ("name: a".to_owned(), GrpcGateway, "4"),
            (format!("{http} http://127.0.0.1:2"), HttpUrls, "45"),
            (format!("{http} https://0.0.0.0:2"), HttpUrls, "45"),
            (format!("{http} https://127.0.0.1:2"), HttpUrls, ""),
            (
                "listen-client-urls: unix://a:1\nlisten-client-http-urls: unix://b:1".to_owned(),
                HttpUrls,
                "45",
            ),
            ("enable-grpc-gateway: true".to_owned(), GrpcGateway, ""),
            (format!("{tls}  {skip}"), PeerSan, "45"),
            (format!("{tls}experimental-peer-{skip}"), PeerSan, "457"),
        ] {
            let config = file::apply(text.as_bytes(), &mut Vec::new(), &mut Vec::new()).unwrap();
            assert_eq!(widened(&config, access), expected, "{text}");
        }
    }
}
