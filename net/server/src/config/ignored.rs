//! Refuses a start if ignoring a setting would widen access, weaken TLS, or start an empty store next to data. Other ignored
//! settings are only logged.

use super::file_keys::FILE_ONLY;
use super::flags::{self, Flag};
use super::load::{Notice, notice};
use super::settings::Config;
use super::strictness::is_stricter;
use super::url::Url;
use reeve_platform::log::Level;
use std::collections::BTreeMap;
use std::path::Path;

/// A flag, variable or file key that is set, but not applied.
#[derive(Debug)]
pub(super) struct Ignored {
    /// The name as written. A nested key has its whole path, with dots.
    pub(super) name: String,
    /// The value in command-line syntax.
    pub(super) value: String,
    pub(super) cause: Cause,
}

/// Why a setting is not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Cause {
    #[error("its name is unknown")]
    Unknown,
    #[error("a configuration file replaces all flags and variables")]
    ConfigFile,
    #[error("another key overrides it")]
    Overridden,
    #[error("only the first document of the configuration file is used")]
    LaterDocument,
}

/// Why the member does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    #[error(
        "{name} restricts access, but would be ignored because {cause}. Set {flag} in a way that takes effect, or remove {name}"
    )]
    Restriction {
        name: String,
        cause: Cause,
        flag: &'static str,
    },
    #[error(
        "{ignored} holds a member's data, but the member would start with an empty store in {used}: {name} would be ignored because \
         {cause}. Set data-dir to the directory with the data, or move the data away. If it is in an anonymous volume that you no \
         longer need, run `docker compose up --renew-anon-volumes --no-deps SERVICE`"
    )]
    Data {
        name: String,
        cause: Cause,
        ignored: String,
        used: String,
    },
}

/// `ETCD_ROOT_PASSWORD` with this suffix is set, but nothing applies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "authentication is disabled, and ETCD_ROOT_PASSWORD{0} would be ignored, because only the image's default command reads it. \
     Rename it to REEVE_ROOT_PASSWORD{0} to enable authentication, or remove it"
)]
pub(crate) struct IgnoredPassword(&'static str);

impl Config {
    /// Checks that a member may start on data in which authentication is disabled.
    pub(crate) fn check_without_authentication(&self) -> Result<(), IgnoredPassword> {
        self.ignored_password.map_or(Ok(()), Err)
    }
}

/// The letters of each guarded setting's name, and its flags for the client port and the peer port.
#[rustfmt::skip]
const GUARDED: &[(&str, [&str; 2])] = &[
    ("certauth", ["client-cert-auth", "peer-client-cert-auth"]),
    ("trustedcafile", ["trusted-ca-file", "peer-trusted-ca-file"]),
    ("crlfile", ["client-crl-file", "peer-crl-file"]),
    ("allowedcn", ["client-transport-security.allowed-cn", "peer-cert-allowed-cn"]),
    ("allowedhostname", ["client-cert-allowed-hostname", "peer-cert-allowed-hostname"]),
    ("peersecretfile", ["peer-secret-file"; 2]),
    ("hostwhitelist", ["host-whitelist"; 2]),
    ("browserhosts", ["browser-hosts"; 2]),
    ("cors", ["cors"; 2]),
    ("ciphersuites", ["cipher-suites"; 2]),
    ("tlsminversion", ["tls-min-version"; 2]),
    ("enablegrpcgateway", ["enable-grpc-gateway"; 2]),
    ("console", ["console"; 2]),
    ("listenclienturls", ["listen-client-urls"; 2]),
    ("listenclienthttpurls", ["listen-client-http-urls"; 2]),
    ("listenpeerurls", ["listen-peer-urls"; 2]),
    ("datadir", ["data-dir"; 2]),
    ("name", ["name"; 2]),
];

/// What can precede those letters in the name of a flag or key.
#[rustfmt::skip]
const PREFIXES: [&str; 7] = ["", "client", "peer", "peerclient", "cert", "clientcert", "peercert"];

/// Shorter names must be spelled exactly, because a small change turns them into unrelated words.
const MIN_LETTERS_FOR_TYPOS: usize = 8;

/// Checks that `config` is at least as strict as it would be with each ignored setting.
pub(super) fn check(
    config: &Config,
    ignored: Vec<Ignored>,
    notices: &mut Vec<Notice>,
) -> Result<(), Refusal> {
    let intended = with_ignored_listeners(config, &ignored);
    for Ignored { name, value, cause } in ignored {
        let Some(flag) = guarded_flag(&name) else {
            continue;
        };
        let value = intended_value(flag.name, &value);
        if value.is_empty() {
            continue;
        }
        let wanted = with_setting(&intended, flag, value);
        let is_unknown_variable = matches!(cause, Cause::Unknown) && name.starts_with("ETCD_");
        let directory = wanted.data_directory();
        if has_data(&directory) && !has_data(&config.data_directory()) {
            return Err(Refusal::Data {
                name,
                cause,
                ignored: directory.display().to_string(),
                used: config.data_directory().display().to_string(),
            });
        } else if is_stricter(&wanted, config)
            && !is_incidental_listener(config, flag, value, is_unknown_variable)
        {
            let flag = flag.name;
            return Err(Refusal::Restriction { name, cause, flag });
        } else if matches!(cause, Cause::ConfigFile) {
            // The other causes are logged where they are detected.
            notices.push(notice(
                Level::Warn,
                format!("ignoring {name}, because {cause}"),
                vec![],
            ));
        }
    }
    Ok(())
}

fn has_data(directory: &Path) -> bool {
    directory.join("member").exists()
}

/// Whether listen URLs were not meant as a restriction. Packages ship an environment file with the default URLs, and scripts build
/// the list that is in use from variables of their own.
fn is_incidental_listener(
    config: &Config,
    flag: &Flag,
    value: &str,
    is_unknown_variable: bool,
) -> bool {
    let defaults = Config::default();
    let [default, used] = match flag.name {
        "listen-client-urls" => {
            [&defaults, config].map(|config| &config.listeners.listen_client_urls)
        }
        "listen-client-http-urls" => {
            [&defaults, config].map(|config| &config.listeners.listen_client_http_urls)
        }
        "listen-peer-urls" => [&defaults, config].map(|config| &config.listeners.listen_peer_urls),
        _ => return false,
    };
    Url::parse_list(value).is_ok_and(|urls| {
        urls == *default || (is_unknown_variable && urls.iter().all(|url| used.contains(url)))
    })
}

/// Removes quotes and a trailing comment, which is part of the value in an environment file of systemd.
fn intended_value<'a>(flag: &str, value: &'a str) -> &'a str {
    let is_path = flag.ends_with("-file") || flag.ends_with("-dir");
    let comment = if is_path { " #" } else { "#" };
    let value = value.split(comment).next().unwrap_or(value);
    value.trim().trim_matches(['"', '\'']).trim()
}

/// Adds the ignored listen URLs. A plaintext port makes TLS settings irrelevant only if it was meant to be plaintext.
fn with_ignored_listeners(config: &Config, ignored: &[Ignored]) -> Config {
    let mut intended = config.clone();
    for Ignored { name, value, .. } in ignored {
        let name = name.to_ascii_lowercase();
        let name = guarded_flag(&name).map_or(&*name, |flag| flag.name);
        if name.contains("listen")
            && let Ok(urls) = Url::parse_list(intended_value(name, value))
        {
            if name.contains("peer") {
                intended.listeners.listen_peer_urls.extend(urls);
            } else {
                intended.listeners.listen_client_urls.extend(urls);
            }
        }
    }
    intended
}

fn with_setting(config: &Config, flag: &Flag, value: &str) -> Config {
    let value = match &*value.to_ascii_lowercase() {
        "yes" | "on" if flag.kind.is_bool() => "true",
        "no" | "off" if flag.kind.is_bool() => "false",
        _ => value,
    };
    let mut changed = config.clone();
    // An invalid value could not restrict anything.
    let _ = flag.set(&mut changed, value);
    changed
}

/// The guarded flag that a name stands for, whatever its case, separators and section, and with up to one typing error.
fn guarded_flag(name: &str) -> Option<&'static Flag> {
    // Bitnami's variables stand for keys of the file.
    let name = name.to_ascii_lowercase().replace("etcd_cfg_", ".");
    let (section, last) = match name.rsplit_once('.') {
        Some((section, last)) => (Some(section), last),
        None => (None, name.strip_prefix("etcd_").unwrap_or(&name)),
    };
    let mut letters: String = last.matches(char::is_alphanumeric).collect();
    // etcd 3.3 had these names. ETCD_CA_FILE usually belongs to a client.
    if letters == "peercafile" || (section.is_some() && letters == "cafile") {
        letters = letters.replace("cafile", "trustedcafile");
    }
    let (_, flags) = GUARDED.iter().find(|(known, _)| {
        let mut spellings = PREFIXES.iter().map(|prefix| format!("{prefix}{known}"));
        spellings.any(|spelling| {
            spelling == letters
                || (known.len() >= MIN_LETTERS_FOR_TYPOS && is_typo_of(&letters, &spelling))
        })
    })?;
    let flag = flags[usize::from(name.contains("peer"))];
    flags::find(flag).or_else(|| FILE_ONLY.iter().find(|key| key.name == flag))
}

/// Whether one letter is missing, added or replaced, or two adjacent ones are swapped.
fn is_typo_of(written: &str, name: &str) -> bool {
    written.len().abs_diff(name.len()) <= 1 && strsim::osa_distance(written, name) <= 1
}

/// Finds an ignored root password. It is harmless if authentication is already enabled, which only the data shows.
pub(super) fn root_password(environment: &BTreeMap<String, String>) -> Option<IgnoredPassword> {
    let suffix_after = |prefix: &str| {
        ["", "_FILE"].into_iter().find(|suffix| {
            let value = environment.get(&format!("{prefix}_ROOT_PASSWORD{suffix}"));
            value.is_some_and(|value| !value.is_empty())
        })
    };
    // Bitnami's scripts set this variable, and enable authentication themselves.
    let is_honored =
        suffix_after("REEVE").is_some() || environment.contains_key("ETCD_DAEMON_USER");
    suffix_after("ETCD")
        .filter(|_| !is_honored)
        .map(IgnoredPassword)
}
