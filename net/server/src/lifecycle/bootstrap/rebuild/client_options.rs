//! The TLS settings and credentials with which `reeve rebuild` connects to the client ports of the other members.
//!
//! The flags and environment variables are the same as etcdctl's. They are parsed separately from the server's configuration, so
//! they also work with `--config-file`.

use crate::config::Config;
use crate::runtime::client::{Connection, plain_connection};
use std::collections::BTreeMap;
use std::path::PathBuf;

const SKIP_VERIFY: &str = "insecure-skip-tls-verify";
const FLAGS: [&str; 6] = ["cacert", "cert", "key", "user", "password", SKIP_VERIFY];

/// An invalid client flag.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ClientOptionError {
    #[error("flag needs an argument: --{flag}")]
    NoValue { flag: &'static str },
    #[error("--cert and --key must be set together")]
    HalfIdentity,
    #[error("--user needs a password: use NAME:PASSWORD, --password or ETCDCTL_PASSWORD")]
    NoPassword,
    #[error("--password needs --user")]
    NoUser,
    #[error("--{SKIP_VERIFY} must be true or false")]
    NotBoolean,
}

/// How `reeve rebuild` connects to the other members. By default it uses the member's own certificates and no user name or
/// password.
#[derive(Clone, Default)]
pub struct ClientOptions {
    cacert: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
    login: Option<(String, String)>,
    skips_verification: bool,
}

impl ClientOptions {
    /// Parses the client flags and removes them from `arguments`. A flag overrides its `ETCDCTL_` variable.
    ///
    /// # Errors
    /// A flag has no value, or requires another flag that is not set.
    pub fn extract(
        arguments: &mut Vec<String>,
        environment: &BTreeMap<String, String>,
    ) -> Result<Self, ClientOptionError> {
        let mut values = BTreeMap::new();
        for flag in FLAGS {
            let variable = format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_"));
            values.extend(
                environment
                    .get(&variable)
                    .map(|value| (flag, value.clone())),
            );
        }
        let mut words = std::mem::take(arguments).into_iter();
        while let Some(word) = words.next() {
            let (name, value) = word
                .split_once('=')
                .map_or((&*word, None), |(name, value)| (name, Some(value)));
            let name = name.strip_prefix("--").or_else(|| name.strip_prefix('-'));
            let Some(flag) = FLAGS.into_iter().find(|flag| Some(*flag) == name) else {
                arguments.push(word);
                continue;
            };
            let value = match value {
                Some(value) => value.to_owned(),
                None if flag == SKIP_VERIFY => "true".to_owned(),
                None => words.next().ok_or(ClientOptionError::NoValue { flag })?,
            };
            values.insert(flag, value);
        }
        Self::from_values(values)
    }

    fn from_values(mut values: BTreeMap<&str, String>) -> Result<Self, ClientOptionError> {
        let mut take = |flag: &str| values.remove(flag).filter(|value| !value.is_empty());
        let identity = match (take("cert"), take("key")) {
            (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
            (None, None) => None,
            _ => return Err(ClientOptionError::HalfIdentity),
        };
        let login = match (take("user"), take("password")) {
            (Some(user), Some(password)) => Some((user, password)),
            (Some(user), None) => {
                let (name, password) = user.split_once(':').ok_or(ClientOptionError::NoPassword)?;
                Some((name.to_owned(), password.to_owned()))
            }
            (None, Some(_)) => return Err(ClientOptionError::NoUser),
            (None, None) => None,
        };
        let skips_verification =
            take(SKIP_VERIFY).map_or(Ok(false), |value| crate::config::parse_bool(&value));
        Ok(ClientOptions {
            cacert: take("cacert").map(PathBuf::from),
            identity,
            login,
            skips_verification: skips_verification.map_err(|_| ClientOptionError::NotBoolean)?,
        })
    }

    /// The connection settings. Certificates that the options do not set are taken from the member's configuration.
    pub(super) fn connection(&self, config: &Config) -> Connection {
        let own = &config.client_transport_security;
        let set = |path: &PathBuf| Some(path.clone()).filter(|path| !path.as_os_str().is_empty());
        let cacert = (self.cacert.clone())
            .or_else(|| set(&own.trusted_ca_file))
            .or_else(|| set(&config.peer_transport_security.trusted_ca_file));
        let identity = (self.identity.clone())
            .or_else(|| set(&own.client_cert_file).zip(set(&own.client_key_file)))
            .or_else(|| set(&own.cert_file).zip(set(&own.key_file)));
        // `--auto-tls` certificates cannot be verified, so skip verification, unless a password would be sent. That requires an
        // explicit `--insecure-skip-tls-verify`.
        let is_unverifiable =
            own.auto_tls && own.is_empty() && self.cacert.is_none() && self.login.is_none();
        Connection {
            cacert,
            identity,
            login: self.login.clone(),
            skips_verification: self.skips_verification || is_unverifiable,
            ..plain_connection()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extract(
        line: &str,
        environment: &[(&str, &str)],
    ) -> Result<(ClientOptions, String), ClientOptionError> {
        let mut words = line.split_whitespace().map(str::to_owned).collect();
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let options = ClientOptions::extract(&mut words, &environment.iter().map(owned).collect())?;
        Ok((options, words.join(" ")))
    }

    #[test]
    fn client_flags_are_separated_from_server_flags() {
        let line = "--name key --user root:a=b:c --cert-file=s -cacert=ca --insecure-skip-tls-verify --key-file k";
        let (options, rest) = extract(line, &[("ETCDCTL_CACERT", "other")]).unwrap();
        assert_eq!(rest, "--name key --cert-file=s --key-file k");
        assert_eq!(options.login, Some(("root".into(), "a=b:c".into())));
        assert!(options.cacert == Some("ca".into()) && options.skips_verification);
        for incomplete in ["--user", "--user=root", "--password=x", "--cert=c"] {
            assert!(extract(incomplete, &[]).is_err(), "{incomplete}");
        }
    }

    #[test]
    fn a_password_is_not_sent_to_an_unverified_server_by_default() {
        let mut config = Config::default();
        config.client_transport_security.auto_tls = true;
        let skips = |line| {
            extract(line, &[])
                .unwrap()
                .0
                .connection(&config)
                .skips_verification
        };
        assert!(skips("") && !skips("--user=root:x"));
        assert!(skips("--user=root:x --insecure-skip-tls-verify"));
    }
}
