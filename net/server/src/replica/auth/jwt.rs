//! JSON Web Tokens (RFC 7519). Any member with the key can verify a token, so tokens are not stored.
//!
//! The header and claims are etcd's, so each server accepts the other's tokens. The additional claim `password_id`, which etcd
//! ignores, lets a change of the password revoke the token.

use super::credentials::{CallerIdentity, PasswordId};
use super::jwt_keys::{JwtError, KeyFiles, Keys};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use reeve_engine::auth::Secret;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The token lifetime unless the `ttl` option is set.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);

/// Signs and verifies JWTs.
#[derive(Debug)]
pub(crate) struct JwtTokens {
    keys: Arc<Keys>,
    lifetime: Duration,
    /// The encoded header, which is the first part of each token.
    header: String,
}

impl JwtTokens {
    /// Loads the keys that the options name.
    pub(crate) fn open(options: &[(String, String)]) -> Result<Self, JwtError> {
        let option = |name: &str| {
            let mut all = options.iter();
            let found = all.find(|(known, _)| known == name);
            found
                .map(|(_, value)| value.as_str())
                .filter(|value| !value.is_empty())
        };
        let known = ["sign-method", "pub-key", "priv-key", "ttl"];
        for (name, _) in options {
            if !known.contains(&name.as_str()) {
                crate::warn!("unknown JWT options", "keys" => name.clone());
            }
        }
        let lifetime = match option("ttl") {
            None => DEFAULT_LIFETIME,
            Some(text) => reeve_platform::duration::parse_duration(text)
                .map_err(|why| JwtError::Option(format!("ttl {text:?}: {why}")))?,
        };
        let method = option("sign-method").unwrap_or_default();
        let keys = Keys::open(KeyFiles {
            method: method.to_owned(),
            public: option("pub-key").map(PathBuf::from),
            private: option("priv-key").map(PathBuf::from),
        })?;
        let header = json!({"alg": method, "typ": "JWT"});
        Ok(JwtTokens {
            keys,
            lifetime,
            header: BASE64.encode(header.to_string()),
        })
    }

    /// The number of times that the keys have been reloaded.
    pub(crate) fn key_generation(&self) -> u64 {
        self.keys.changes()
    }

    /// Signs a token for a user at an auth revision.
    pub(crate) fn sign(
        &self,
        user: &str,
        revision: u64,
        password: PasswordId,
        now: SystemTime,
    ) -> Result<Secret<String>, String> {
        let expires_at = now + self.lifetime;
        let expires_at = expires_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let claims = json!({
            "exp": expires_at.as_secs(),
            "password_id": format!("{:016x}", password.0),
            "revision": revision,
            "username": user,
        });
        let message = format!("{}.{}", self.header, BASE64.encode(claims.to_string()));
        let signature = self.keys.signatures().sign(message.as_bytes());
        let signature = signature.map_err(|error| format!("auth: {error}"))?;
        Ok(Secret(format!("{message}.{}", BASE64.encode(signature))))
    }

    /// Verifies a token and returns its user; `None` if the token is invalid or has expired.
    pub(crate) fn identify(&self, token: &str, now: SystemTime) -> Option<CallerIdentity> {
        let (message, signature) = token.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let header = parse(header)?;
        let signatures = self.keys.signatures();
        if header.get("alg")?.as_str()? != signatures.method() {
            return None;
        }
        let signature = BASE64.decode(signature).ok()?;
        if !signatures.verify(message.as_bytes(), &signature) {
            return None;
        }
        let claims = parse(claims)?;
        let timestamp = |name| match claims.get(name) {
            None => Some(None),
            Some(seconds) => timestamp(seconds).map(Some),
        };
        let (expires_at, not_before) = (timestamp("exp")?, timestamp("nbf")?);
        if expires_at.is_some_and(|expires_at| now >= expires_at)
            || not_before.is_some_and(|not_before| now < not_before)
        {
            return None;
        }
        let password = claims.get("password_id").and_then(Value::as_str);
        let password = password.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        Some(CallerIdentity {
            user: claims.get("username")?.as_str()?.as_bytes().to_vec(),
            revision: integer(claims.get("revision")?)?,
            expires_at,
            password: password.map(PasswordId),
        })
    }
}

fn parse(part: &str) -> Option<Value> {
    serde_json::from_slice(&BASE64.decode(part).ok()?).ok()
}

/// Reads a JSON number as an integer, discarding any fraction.
fn integer(number: &Value) -> Option<u64> {
    let rounded = || {
        let number = number.as_f64()?;
        let fits = (0.0..9e15).contains(&number);
        fits.then_some(number as u64)
    };
    number.as_u64().or_else(rounded)
}

fn timestamp(seconds: &Value) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_secs(integer(seconds)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    fn tokens(options: &[(&str, &str)]) -> Result<JwtTokens, JwtError> {
        let owned = options
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        JwtTokens::open(&owned.collect::<Vec<_>>())
    }

    fn with_secret(method: &str, ttl: &str) -> JwtTokens {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"a secret of the cluster, and not a short one")
            .unwrap();
        let path = file.path().to_str().unwrap();
        tokens(&[("sign-method", method), ("priv-key", path), ("ttl", ttl)]).unwrap()
    }

    #[test]
    fn a_token_identifies_its_user_until_it_expires() {
        let now = SystemTime::now();
        let tokens = with_secret("HS256", "10m");
        let token = tokens.sign("ann", 7, PasswordId(u64::MAX), now).unwrap().0;
        let known = tokens.identify(&token, now).unwrap();
        assert_eq!((known.user.as_slice(), known.revision), (&b"ann"[..], 7));
        assert_eq!(known.password, Some(PasswordId(u64::MAX)));
        let after = |seconds| tokens.identify(&token, now + Duration::from_secs(seconds));
        assert!(after(598).is_some() && after(601).is_none());
    }

    #[test]
    fn forged_tokens_are_rejected() {
        let now = SystemTime::now();
        let tokens = with_secret("HS256", "10m");
        let token = tokens.sign("ann", 7, PasswordId(u64::MAX), now).unwrap().0;
        let parts: Vec<&str> = token.split('.').collect();
        let claims = BASE64.encode(json!({"username": "root", "revision": 7}).to_string());
        let unsigned = BASE64.encode(json!({"alg": "none"}).to_string());
        for forged in [
            format!("{}.{claims}.{}", parts[0], parts[2]),
            format!("{unsigned}.{}.", parts[1]),
            format!("{unsigned}.{}.{}", parts[1], parts[2]),
            format!("{}.{}", parts[0], parts[1]),
            format!("{token}x"),
            String::new(),
            "..".to_owned(),
        ] {
            assert_eq!(tokens.identify(&forged, now), None, "{forged}");
        }
        // A token signed with the same key but another algorithm is rejected.
        let other = with_secret("HS512", "10m");
        assert_eq!(other.identify(&token, now), None);
    }

    #[test]
    fn numbers_may_be_written_with_a_fraction() {
        // Go writes large numbers with a fraction or an exponent.
        let tokens = with_secret("HS256", "10m");
        let claims = BASE64.encode(r#"{"exp":4102444800,"revision":3.0,"username":"ann"}"#);
        let header = BASE64.encode(r#"{"alg":"HS256","typ":"JWT"}"#);
        let message = format!("{header}.{claims}");
        let signature = tokens.keys.signatures().sign(message.as_bytes()).unwrap();
        let token = format!("{message}.{}", BASE64.encode(signature));
        assert_eq!(
            tokens.identify(&token, SystemTime::now()).unwrap().revision,
            3
        );
    }

    #[test]
    fn invalid_options_are_reported() {
        let error_of = |options: &[(&str, &str)]| tokens(options).err().unwrap().to_string();
        assert_eq!(error_of(&[]), "auth: invalid auth signature method");
        assert_eq!(
            error_of(&[("sign-method", "none")]),
            "auth: invalid auth signature method"
        );
        assert_eq!(
            error_of(&[("sign-method", "RS256")]),
            "auth: missing key data"
        );
        assert!(
            error_of(&[("sign-method", "HS256"), ("priv-key", "/nowhere")]).contains("/nowhere")
        );
        assert!(error_of(&[("sign-method", "HS256"), ("ttl", "long")]).contains("ttl"));
    }
}
